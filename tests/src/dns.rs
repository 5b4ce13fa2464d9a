//! DNS client for tests, with queries over UDP and TCP and responses as text, and a simple DNS
//! server.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::CNAME;
use hickory_proto::rr::{Name, RData, Record, RecordType};

use crate::LoopbackAddress;
use crate::dns_text::show;

/// Timeout for a response on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A query in text form: `web.service.consul SRV`, followed by any of `tcp`, `edns=SIZE` and
/// `count`. The latter shows only the number of records, for responses with a random selection.
#[derive(Clone, Debug)]
pub struct Question {
    name: Name,
    record_type: RecordType,
    edns: Option<u16>,
    is_tcp: bool,
    only_counts: bool,
}

impl Question {
    /// Parses the text form of a query.
    ///
    /// # Panics
    /// Panics when the text is invalid.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let mut words = text.split_whitespace();
        let name = words.next().and_then(|word| Name::from_ascii(word).ok());
        let record_type = words.next().and_then(|word| word.parse().ok());
        let (Some(mut name), Some(record_type)) = (name, record_type) else {
            panic!("{text:?} is no question")
        };
        name.set_fqdn(true);
        let mut question =
            Self { name, record_type, edns: None, is_tcp: false, only_counts: false };
        for word in words {
            match (word, word.strip_prefix("edns=").map(str::parse)) {
                ("tcp", _) => question.is_tcp = true,
                ("count", _) => question.only_counts = true,
                (_, Some(Ok(size))) => question.edns = Some(size),
                _ => panic!("{word:?} in {text:?} means nothing"),
            }
        }
        question
    }

    /// Returns the query as a DNS message.
    ///
    /// # Panics
    /// Never panics: the parts were checked before.
    #[must_use]
    pub fn packet(&self, id: u16) -> Vec<u8> {
        let mut message = Message::new(id, MessageType::Query, OpCode::Query);
        message.metadata.recursion_desired = true;
        message.add_query(Query::query(self.name.clone(), self.record_type));
        if let Some(size) = self.edns {
            let mut edns = Edns::new();
            edns.set_max_payload(size);
            message.set_edns(edns);
        }
        message.to_vec().expect("checked parts make a message")
    }

    /// Sends the query to a server and returns the response as text.
    ///
    /// # Errors
    /// Fails when there is no response or it is invalid.
    pub fn send_request(&self, server: SocketAddr) -> Result<String, String> {
        let packet = self.packet(7);
        let answer =
            if self.is_tcp { query_tcp(server, &packet) } else { query_udp(server, &packet) };
        let answer = answer.map_err(|error| format!("{}: {error}", self.name))?;
        let message =
            Message::from_vec(&answer).map_err(|error| format!("unreadable answer: {error}"))?;
        // The server's own address differs between runs.
        Ok(show(&message, self.only_counts).replace(&server.ip().to_string(), "SELF"))
    }
}

/// Sends a packet and returns the response. Returns `None` if the server does not respond but still
/// responds to many valid queries sent later.
///
/// # Errors
/// Fails when a valid query gets no response.
pub fn send_malformed(server: SocketAddr, packet: &[u8]) -> Result<Option<Vec<u8>>, String> {
    const GOOD: u16 = 0x7a7a;
    const ROUNDS: usize = 50;
    let run = || -> std::io::Result<Option<Vec<u8>>> {
        let socket = connect_udp(server)?;
        socket.send(packet)?;
        for _ in 0..ROUNDS {
            socket.send(&Question::parse("0a000001.addr.consul A").packet(GOOD))?;
            let mut buffer = [0; 4096];
            let length = socket.recv(&mut buffer)?;
            if buffer[..2] != GOOD.to_be_bytes() {
                return Ok(Some(buffer[..length].to_vec()));
            }
        }
        Ok(None)
    };
    run().map_err(|error| format!("no answer to a good question after {packet:?}: {error}"))
}

/// An upstream DNS server over UDP and TCP, which stops when the value is dropped.
pub struct Upstream {
    address: SocketAddr,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

/// Function that returns the records for a name and type as text (`name TTL TYPE data`), or `None`
/// for NXDOMAIN.
pub type Respond = fn(&str, &str) -> Option<Vec<String>>;

impl Upstream {
    /// Starts a server.
    ///
    /// # Panics
    /// Panics when no port is free.
    #[must_use]
    pub fn start(respond: Respond) -> Self {
        // On a shared address, the port could be in use for UDP.
        let tcp = TcpListener::bind(LoopbackAddress::free().port(0)).expect("a free port");
        let address = tcp.local_addr().expect("bound");
        let udp = UdpSocket::bind(address).expect("the same port for UDP");
        let stop = Arc::new(AtomicBool::new(false));
        let (stop_udp, stop_tcp) = (Arc::clone(&stop), Arc::clone(&stop));
        let datagrams = move || {
            let mut buffer = [0; 4096];
            while let Ok((length, from)) = udp.recv_from(&mut buffer) {
                if stop_udp.load(Ordering::Relaxed) {
                    return;
                }
                if let Some(answer) = upstream_answer(&buffer[..length], respond) {
                    let _ = udp.send_to(&answer, from);
                }
            }
        };
        let streams = move || {
            for stream in tcp.incoming().map_while(Result::ok) {
                if stop_tcp.load(Ordering::Relaxed) {
                    return;
                }
                let _ = answer_stream(stream, respond);
            }
        };
        Self {
            address,
            stop,
            threads: vec![std::thread::spawn(datagrams), std::thread::spawn(streams)],
        }
    }

    /// Returns its address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Upstream {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // Wakes both threads.
        let _ = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))
            .and_then(|socket| socket.send_to(&[0], self.address));
        let _ = TcpStream::connect(self.address);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

fn answer_stream(mut stream: TcpStream, respond: Respond) -> std::io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut request = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut request)?;
    let answer = upstream_answer(&request, respond).unwrap_or_default();
    let length = u16::try_from(answer.len()).map_err(std::io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), &answer[..]].concat())
}

fn upstream_answer(request: &[u8], respond: Respond) -> Option<Vec<u8>> {
    let request = Message::from_vec(request).ok()?;
    let query = request.queries.first()?;
    let mut answer = Message::response(request.metadata.id, OpCode::Query);
    answer.metadata.recursion_desired = true;
    answer.metadata.recursion_available = true;
    answer.add_query(query.clone());
    match respond(&query.name().to_string(), &query.query_type().to_string()) {
        Some(records) => {
            answer.add_answers(records.iter().filter_map(|text| read_record(text)));
        }
        None => answer.metadata.response_code = ResponseCode::NXDomain,
    }
    answer.to_vec().ok()
}

fn read_record(text: &str) -> Option<Record> {
    let words: Vec<&str> = text.split(' ').collect();
    let [name, ttl, record_type, data] = words[..] else { return None };
    let data = match record_type {
        "A" => RData::A(data.parse().ok()?),
        "AAAA" => RData::AAAA(data.parse().ok()?),
        "CNAME" => RData::CNAME(CNAME(Name::from_ascii(data).ok()?)),
        _ => return None,
    };
    Some(Record::from_rdata(Name::from_ascii(name).ok()?, ttl.parse().ok()?, data))
}

fn connect_udp(server: SocketAddr) -> std::io::Result<UdpSocket> {
    // All loopback addresses are local; the address of another machine is not.
    let own = if server.ip().is_loopback() { server.ip() } else { Ipv4Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((own, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

fn query_udp(server: SocketAddr, packet: &[u8]) -> std::io::Result<Vec<u8>> {
    let socket = connect_udp(server)?;
    socket.send(packet)?;
    let mut buffer = vec![0; 65_535];
    let length = socket.recv(&mut buffer)?;
    buffer.truncate(length);
    Ok(buffer)
}

fn query_tcp(server: SocketAddr, packet: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let length = u16::try_from(packet.len()).map_err(std::io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), packet].concat())?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut answer = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut answer)?;
    Ok(answer)
}
