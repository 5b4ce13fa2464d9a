//! DNS requests over UDP.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use tokio::net::UdpSocket;

use crate::Client;

/// Timeout after which a response counts as lost.
const ANSWER_WAIT: Duration = Duration::from_secs(5);

/// Client that repeats one DNS request.
pub struct Dns {
    socket: UdpSocket,
    question: Vec<u8>,
    response: Vec<u8>,
}

impl Dns {
    /// Creates a client with its own socket.
    ///
    /// # Errors
    /// If the socket cannot be opened.
    pub async fn open(server: SocketAddr, name: &str, kind: u16) -> Result<Self> {
        let local = if server.is_ipv4() { "127.0.0.1:0" } else { "[::1]:0" };
        let socket = UdpSocket::bind(local).await?;
        socket.connect(server).await?;
        Ok(Self { socket, question: question(name, kind), response: vec![0; 65_535] })
    }

    /// Sends the request and returns the response.
    ///
    /// # Errors
    /// If there is no response, or it has no records.
    pub async fn records(&mut self) -> Result<&[u8]> {
        let response = self.exchange(0).await?;
        ensure!(response[6..8] != [0, 0], "the response has no records");
        Ok(response)
    }

    /// Sends the request for an unknown name and returns the response.
    ///
    /// # Errors
    /// If the response is not `NXDOMAIN`.
    pub async fn name_error(&mut self) -> Result<&[u8]> {
        self.exchange(3).await
    }

    async fn exchange(&mut self, code: u8) -> Result<&[u8]> {
        self.socket.send(&self.question).await?;
        let length =
            tokio::time::timeout(ANSWER_WAIT, self.socket.recv(&mut self.response)).await??;
        let response = &self.response[..length];
        if length < 12 || response[3] & 15 != code {
            bail!("not a response with code {code}: {:02x?}", &response[..length.min(32)]);
        }
        Ok(response)
    }
}

impl Client for Dns {
    async fn call(&mut self) -> Result<()> {
        self.records().await.map(drop)
    }
}

/// Encodes a request with EDNS and a buffer size of 4,096 bytes. `kind` is the number of the record
/// type.
pub fn question(name: &str, kind: u16) -> Vec<u8> {
    let mut packet = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 1];
    for label in name.split('.').filter(|label| !label.is_empty()) {
        packet.push(label.len() as u8);
        packet.extend_from_slice(label.as_bytes());
    }
    packet.push(0);
    packet.extend_from_slice(&kind.to_be_bytes());
    packet.extend_from_slice(&[0, 1]);
    packet.extend_from_slice(&[0, 0, 41, 0x10, 0, 0, 0, 0, 0, 0, 0]);
    packet
}
