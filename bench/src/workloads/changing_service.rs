//! A service whose changes can be recognized in DNS responses.
//!
//! Writes are numbered. Each gives the next instance an address that contains the number, and the
//! first writes create the instances.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use load::Connection;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::catalog::{in_parts, instance};

/// Type of the DNS records with IPv4 addresses.
pub(super) const A: u16 = 1;
/// Address of the first write.
const FIRST_ADDRESS: u32 = 10 << 24;
/// Time between two attempts to find a write in DNS.
const POLL: Duration = Duration::from_millis(200);

/// Service with one instance and one check on each node.
#[derive(Clone, Copy)]
pub(super) struct Service {
    pub instances: usize,
}

impl Service {
    pub fn name(self) -> String {
        format!("changing-{}", self.instances)
    }

    pub fn domain(self) -> String {
        format!("{}.service.consul", self.name())
    }

    /// Creates the instances.
    pub async fn register(self, server: SocketAddr) -> Result<()> {
        in_parts(server, self.instances, move |number| self.write(number)).await
    }

    /// Returns the path and the body of a write.
    pub fn write(self, number: usize) -> (String, Vec<u8>) {
        let mut body = instance(&self.name(), number % self.instances, "");
        body["Service"]["Address"] = address(number).into();
        ("/v1/catalog/register".to_owned(), body.to_string().into_bytes())
    }

    /// Returns the numbers of the writes in a DNS response over TCP, which has space for about
    /// 4,000 instances.
    pub async fn resolve(self, agent: SocketAddr) -> Result<Vec<usize>> {
        let question = load::question(&self.domain(), A);
        let length = u16::try_from(question.len())?.to_be_bytes();
        let mut stream = TcpStream::connect(agent).await?;
        stream.write_all(&[&length[..], &question[..]].concat()).await?;
        let mut response = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut response).await?;
        numbers(&response).filter(|it| !it.is_empty()).context("no addresses in the DNS response")
    }

    /// Waits until an agent's DNS shows a write. The caller sets the timeout.
    pub async fn wait_for(self, agent: SocketAddr, number: usize) {
        while !self.resolve(agent).await.is_ok_and(|numbers| numbers.contains(&number)) {
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Returns the address that a write sets.
pub(super) fn address(number: usize) -> String {
    Ipv4Addr::from(FIRST_ADDRESS + number as u32).to_string()
}

/// Sends a write, which must return status 200.
pub(super) async fn put(server: &mut Connection, (path, body): (String, Vec<u8>)) -> Result<()> {
    let response = server.request("PUT", &path, &body).await?;
    ensure!(response.status == 200, "PUT {path}: {}", String::from_utf8_lossy(&response.body));
    Ok(())
}

/// Decodes the answers of a DNS response. Returns `None` unless all are addresses of writes.
fn numbers(response: &[u8]) -> Option<Vec<usize>> {
    let (header, question) = response.split_first_chunk::<12>()?;
    let mut rest = skip_name(question)?.get(4..)?;
    let mut numbers = Vec::new();
    for _ in 0..u16::from_be_bytes([header[6], header[7]]) {
        let (record, next) = skip_name(rest)?.split_first_chunk::<14>()?;
        let [0, 1, .., 0, 4, a, b, c, d] = *record else { return None };
        numbers.push(u32::from_be_bytes([a, b, c, d]).checked_sub(FIRST_ADDRESS)? as usize);
        rest = next;
    }
    Some(numbers)
}

fn skip_name(mut bytes: &[u8]) -> Option<&[u8]> {
    loop {
        match *bytes.first()? {
            0 => return bytes.get(1..),
            0xc0.. => return bytes.get(2..),
            length => bytes = bytes.get(1 + usize::from(length)..)?,
        }
    }
}
