//! Names outside the DNS zone: requests are forwarded to upstream servers, and the first useful
//! response is returned.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use backend::connection_limit::ConnectionLimiter;
use backend::listen::Callers;
use dns::{Data, Name, Owner, Record, Transport};
use hickory_proto::op::Message;
use hickory_proto::rr::RData;
use nix::sys::resource::{Resource, getrlimit};
use rand::seq::SliceRandom as _;
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::{TcpSocket, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::limits::{RECURSION_CLIENT_DIVISOR, RECURSION_FILES_DIVISOR, RECURSIONS_MAX};
use super::recursor_cache::RecursorCache;
use super::tcp::read_message;

const RCODE_SERVER_FAILURE: u8 = 2;
const RCODE_REFUSED: u8 = 5;
/// TC flag in the third byte of a message.
const TRUNCATED: u8 = 0x02;
const HEADER_BYTES: usize = 12;
/// Maximum size of a UDP response in bytes.
const RESPONSE_BYTES_MAX: usize = 65_535;

/// Upstream servers in order of preference.
#[derive(Clone, Debug)]
pub struct Recursors {
    servers: Vec<SocketAddr>,
    wait: Duration,
    is_random: bool,
    cache: Arc<RecursorCache>,
    /// Limits of the requests that wait for a response.
    waiting: Arc<Semaphore>,
    waiting_by_client: Arc<ConnectionLimiter>,
}

impl Recursors {
    /// Creates a list of upstream servers, each with the timeout `wait`.
    #[must_use]
    pub fn new(servers: Vec<SocketAddr>, wait: Duration) -> Self {
        let files = getrlimit(Resource::RLIMIT_NOFILE).ok();
        let files = files.and_then(|(soft, _)| usize::try_from(soft).ok()).unwrap_or(usize::MAX);
        Self::with_limit(servers, wait, RECURSIONS_MAX.min(files / RECURSION_FILES_DIVISOR))
    }

    fn with_limit(servers: Vec<SocketAddr>, wait: Duration, waiting_max: usize) -> Self {
        Self {
            servers,
            wait,
            is_random: false,
            cache: Arc::default(),
            waiting: Arc::new(Semaphore::new(waiting_max)),
            waiting_by_client: ConnectionLimiter::new(
                waiting_max.div_ceil(RECURSION_CLIENT_DIVISOR),
            ),
        }
    }

    /// Contacts the servers in random order instead of the configured one.
    #[must_use]
    pub fn in_random_order(mut self, is_random: bool) -> Self {
        self.is_random = is_random;
        self
    }

    /// Returns whether there are no recursors.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.servers.is_empty()
    }

    /// Returns a cached response or the first useful one of an upstream server, or `None` if no
    /// server has one or too many requests are waiting.
    pub async fn resolve(
        &self,
        packet: &[u8],
        transport: Transport,
        client: Option<IpAddr>,
    ) -> Option<Vec<u8>> {
        if self.is_empty() {
            return None;
        }
        let client = client.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let permits = (self.waiting_by_client.take(client), self.waiting.try_acquire());
        let (Some(_), Ok(_)) = &permits else {
            debug!("too many DNS requests wait for recursors; only cached names are answered");
            return self.cache.known(packet, transport, Instant::now());
        };
        self.cache
            .answer(packet, transport, Instant::now(), || self.query_servers(packet, transport))
            .await
    }

    /// Like [`Self::resolve`] over UDP, but repeats the request over TCP if the response is
    /// truncated. If that fails, it returns the truncated response.
    pub(super) async fn resolve_completely(
        &self,
        packet: &[u8],
        client: Option<IpAddr>,
    ) -> Option<Vec<u8>> {
        let response = self.resolve(packet, Transport::Udp, client).await?;
        if response.get(2)? & TRUNCATED == 0 {
            return Some(response);
        }
        self.resolve(packet, Transport::Tcp, client).await.or(Some(response))
    }

    /// Contacts the servers one after the other. An error or a refusal counts as no response.
    async fn query_servers(&self, packet: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let mut servers: Vec<&SocketAddr> = self.servers.iter().collect();
        if self.is_random {
            servers.shuffle(&mut rand::rng());
        }
        for server in servers {
            // Use a new request ID, so that a client or an observer of its request cannot forge a
            // response.
            let mut request = packet.to_vec();
            let id: u16 = rand::random();
            request.get_mut(..2)?.copy_from_slice(&id.to_be_bytes());
            let asked = async {
                match transport {
                    Transport::Udp => query_udp(*server, &request).await,
                    Transport::Tcp => query_tcp(*server, &request).await,
                }
            };
            match timeout(self.wait, asked).await {
                Ok(Ok(mut answer)) if is_final(&answer) => {
                    answer[..2].copy_from_slice(&packet[..2]);
                    answer[3] |= 0x80;
                    return Some(answer);
                }
                Ok(Ok(_)) => debug!(peer = %server, "a recursor did not resolve a name"),
                Ok(Err(error)) => tracing::error!(peer = %server, %error, "a recursor failed"),
                Err(_) => {
                    tracing::error!(peer = %server, timeout = ?self.wait, "a recursor did not answer");
                }
            }
        }
        None
    }
}

/// Extracts the addresses and aliases from the response of another server.
pub(super) fn read_addresses(answer: &[u8]) -> Vec<Record> {
    let Ok(message) = Message::from_vec(answer) else { return Vec::new() };
    let records = message.answers.iter().filter_map(|record| {
        let data = match &record.data {
            RData::A(ip) => Data::A(ip.0),
            RData::AAAA(ip) => Data::Aaaa(ip.0),
            RData::CNAME(name) => Data::Cname(read_name(&name.0)?),
            _ => return None,
        };
        Some(Record { owner: Owner::Name(read_name(&record.name)?), ttl: record.ttl, data })
    });
    records.collect()
}

fn read_name(name: &hickory_proto::rr::Name) -> Option<Name> {
    Name::from_labels(name.iter()).ok()
}

async fn query_udp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let any: SocketAddr = match server {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(any).await?;
    Callers::Clients.admit(&socket)?;
    socket.connect(server).await?;
    socket.send(request).await?;
    loop {
        // The buffer only exists while it is filled, so that waiting requests stay small.
        let receive = || {
            let mut buffer = Vec::with_capacity(RESPONSE_BYTES_MAX);
            socket.try_recv_buf(&mut buffer).map(|length| buffer[..length].to_vec())
        };
        if socket.ready(Interest::READABLE | Interest::ERROR).await?.is_error() {
            return Err(socket.take_error()?.unwrap_or(io::ErrorKind::ConnectionRefused.into()));
        }
        match receive() {
            Ok(answer) if belongs(&answer, request) => return Ok(answer),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
}

async fn query_tcp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let socket = if server.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    Callers::Clients.admit(&socket)?;
    let mut stream = socket.connect(server).await?;
    let length = u16::try_from(request.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), request].concat()).await?;
    let answer = read_message(&mut stream).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    if belongs(&answer, request) {
        Ok(answer)
    } else {
        Err(io::Error::other("the answer is to something else"))
    }
}

/// Returns whether a message is the response to the request: same ID and question.
fn belongs(answer: &[u8], request: &[u8]) -> bool {
    let is_answer =
        answer.len() >= HEADER_BYTES && answer[2] & 0x80 != 0 && answer[..2] == request[..2];
    is_answer
        && question(answer)
            .is_none_or(|asked| Some(asked.to_ascii_lowercase()) == lower_question(request))
}

fn lower_question(request: &[u8]) -> Option<Vec<u8>> {
    question(request).map(<[u8]>::to_ascii_lowercase)
}

/// Returns the bytes of the first question: name, type and class. Names in questions are not
/// compressed.
fn question(message: &[u8]) -> Option<&[u8]> {
    if message.get(4..6)? == [0, 0] {
        return None;
    }
    let mut at = HEADER_BYTES;
    while *message.get(at)? != 0 {
        at += 1 + usize::from(message[at]);
    }
    message.get(HEADER_BYTES..at + 5)
}

fn is_final(answer: &[u8]) -> bool {
    answer
        .get(3)
        .is_some_and(|flags| ![RCODE_SERVER_FAILURE, RCODE_REFUSED].contains(&(flags & 0x0f)))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_truncated_response_is_completed_over_tcp() {
        let listener = crate::bind(&[(Ipv4Addr::LOCALHOST, 0).into()]).unwrap().remove(0);
        let recursors = Recursors::new(vec![listener.address], crate::tests::WAIT);
        let udp = UdpSocket::from_std(listener.udp).unwrap();
        let tcp = tokio::net::TcpListener::from_std(listener.tcp).unwrap();
        tokio::spawn(async move {
            let mut header = [0; HEADER_BYTES];
            let (_, client) = udp.recv_from(&mut header).await.unwrap();
            header[2] = 0x80 | TRUNCATED;
            udp.send_to(&header, client).await.unwrap();
            let (mut stream, _) = tcp.accept().await.unwrap();
            let mut message = read_message(&mut stream).await.unwrap().unwrap();
            message[2] = 0x80;
            stream.write_all(&[&[0, HEADER_BYTES as u8], &message[..]].concat()).await.unwrap();
        });
        let response = recursors.resolve_completely(&[0; HEADER_BYTES], None).await.unwrap();
        assert_eq!(response[2], 0x80);
    }

    #[tokio::test]
    async fn a_silent_recursor_gets_a_limited_number_of_requests_of_each_client() {
        let silent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let servers = vec![silent.local_addr().unwrap()];
        let recursors = Recursors::with_limit(servers, Duration::from_secs(600), 4);
        let mut waiting = Vec::new();
        let mut outcomes = Vec::new();
        for (name, client) in (0..).zip([1, 1, 1, 2, 2, 3]) {
            let recursors = &recursors;
            let client = Some(IpAddr::from([10, 0, 0, client]));
            let packet = [name; HEADER_BYTES];
            let mut request =
                Box::pin(async move { recursors.resolve(&packet, Transport::Udp, client).await });
            outcomes.push((&mut request).now_or_never().is_none());
            waiting.push(request);
        }
        assert_eq!(outcomes, [true, true, false, true, true, false]);
    }
}
