//! Gossip of all hollow agents.
//!
//! One [`GossipCore`], itself a member, keeps the member list for all of them. One port on the
//! loopback interface receives the traffic to all their addresses. In a real pool, each member
//! receives about as much as it sends. Each server therefore gets the broadcasts and push/pulls
//! that the core sends to any hollow agent, and one probe per interval.
//!
//! This runs on its own thread, so that busy workers do not delay the responses to probes.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use config::Config;
use gossip::wire::packet::decode_packet;
use gossip::wire::stream::{Frame, FrameReader, NodeReport, NodeState, PushPull, SEAL_HEAD};
use gossip::wire::swim::{Ack, Alive, FailureReport, Message, Ping};
use gossip::{
    Admission, CoreConfig, GossipCore, Keyring, Output, PoolEvent, Status, StreamId, Tags, Time,
    Timing, Versions,
};
use serf::{member_tags, user_event};
use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::sync::broadcast;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use crate::control::{Command, ServerMember};
use crate::layout::{DATACENTER, Layout, SERVERS, node_id, node_name, server_name};

/// Timeout of an exchange over TCP.
const STREAM_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts the thread, which ends when all senders of `commands` are dropped. `server_joins` agents
/// get their first member list from a server.
pub fn start(
    layout: &Layout,
    server_joins: usize,
    commands: &broadcast::Sender<Command>,
) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let pool = {
        let _entered = runtime.enter();
        HollowPool::new(layout, server_joins, commands.downgrade())?
    };
    let commands = commands.subscribe();
    std::thread::Builder::new()
        .name("gossip".to_owned())
        .spawn(move || runtime.block_on(Box::pin(pool.run(commands))))?;
    Ok(())
}

/// Result of a task that uses a stream.
enum StreamEvent {
    /// A server has opened a stream and sent a frame.
    Request(TcpStream, SocketAddr, Frame),
    /// A stream of the core has ended.
    Reply(StreamId, Result<Frame>),
}

struct HollowPool {
    layout: Layout,
    config: Config,
    /// The shared member list. Its messages are not encrypted yet.
    core: GossipCore,
    keyring: Keyring,
    started: Instant,
    udp: UdpSocket,
    tcp: TcpListener,
    streams: JoinSet<Option<StreamEvent>>,
    /// Latest announcements of the started agents, by name.
    agents: HashMap<String, Alive>,
    /// One of this many agents joins through a server.
    join_every: usize,
    servers: Vec<ServerMember>,
    /// Suspicions that start unless the probe with this sequence number is acknowledged.
    probes: BTreeMap<u32, FailureReport>,
    workers: broadcast::WeakSender<Command>,
}

impl HollowPool {
    fn new(
        layout: &Layout,
        server_joins: usize,
        workers: broadcast::WeakSender<Command>,
    ) -> Result<Self> {
        let tcp = bind_loopback(Type::STREAM, 0)?;
        tcp.listen(1024)?;
        let tcp = TcpListener::from_std(tcp.into())?;
        let port = tcp.local_addr()?.port();
        let config = layout.agent_config()?;
        let identity = CoreConfig {
            name: node_name(layout.agents),
            advertise: SocketAddr::new(layout.agent_ip(layout.agents), port),
            tags: member_tags::lan_tags(&config, &node_id(layout.agents)),
            timing: Timing::lan(),
            seed: rand::random(),
            admission: Admission::Datacenter(DATACENTER.to_owned()),
        };
        Ok(Self {
            layout: layout.clone(),
            config,
            core: GossipCore::new(&identity, None, Time::ZERO)?,
            keyring: Keyring::new(&[layout.gossip_key.to_vec()], rand::random())?,
            started: Instant::now(),
            udp: UdpSocket::from_std(bind_loopback(Type::DGRAM, port)?.into())?,
            tcp,
            streams: JoinSet::new(),
            agents: HashMap::new(),
            join_every: layout.agents.div_ceil(server_joins),
            servers: Vec::new(),
            probes: BTreeMap::new(),
            workers,
        })
    }

    fn now(&self) -> Time {
        self.started.elapsed().into()
    }

    fn is_server(&self, address: SocketAddr) -> bool {
        self.layout.join_addresses().contains(&address)
    }

    async fn run(mut self, mut commands: broadcast::Receiver<Command>) {
        for server in self.layout.join_addresses() {
            self.core.join(Time::ZERO, server);
        }
        let mut buffer = vec![0; 65_535];
        let mut next_probe = Instant::now();
        loop {
            self.flush();
            let deadline = self.core.next_deadline().unwrap_or_default().as_duration();
            tokio::select! {
                biased;
                Ok((length, from)) = self.udp.recv_from(&mut buffer) => {
                    let plain = self.keyring.open(&[], &buffer[..length]).unwrap_or_default();
                    decode_packet(&plain).0.into_iter().for_each(|it| self.on_message(from, it));
                }
                Ok((mut stream, from)) = self.tcp.accept() => {
                    self.streams.spawn(async move {
                        let frame = read_frame(&mut stream).await.ok()?;
                        Some(StreamEvent::Request(stream, from, frame))
                    });
                }
                Some(ended) = self.streams.join_next() => if let Ok(Some(event)) = ended {
                    self.on_stream(event);
                },
                command = commands.recv() => match command {
                    Ok(Command::StartAgents(count)) => (self.agents.len()..count).for_each(|it| self.join(it)),
                    Err(broadcast::error::RecvError::Closed) => return,
                    _ => {}
                },
                () = sleep_until(self.started + deadline) => self.core.on_timer(self.now()),
                () = sleep_until(next_probe) => {
                    self.probe_servers();
                    next_probe = Instant::now() + self.config.gossip_lan.probe_interval;
                }
            }
        }
    }

    fn join(&mut self, agent: usize) {
        let tags = member_tags::lan_tags(&self.config, &node_id(agent));
        let alive = Alive {
            incarnation: 1,
            node: node_name(agent),
            addr: SocketAddr::new(self.layout.agent_ip(agent), self.core.local().addr.port()),
            meta: Tags::from(&tags).as_bytes().to_vec(),
            versions: Versions::OURS,
        };
        if agent.is_multiple_of(self.join_every) {
            let nodes = vec![NodeReport { alive: alive.clone(), state: NodeState::Alive }];
            let state = PushPull { join: true, nodes, user_state: Vec::new() };
            let request = self.keyring.seal_frame(&state.encode());
            let from = alive.addr.ip();
            let server = self.layout.join_addresses()[agent / self.join_every % SERVERS];
            self.streams.spawn(async move {
                // The shared list already has the members in the response.
                drop(exchange(from, server, &request).await);
                None
            });
        }
        self.announce(alive);
    }

    /// Sends the `alive` message of an agent to the servers and the shared list.
    fn announce(&mut self, alive: Alive) {
        let message = Message::Alive(alive.clone());
        self.send_to_servers(&message.encode());
        self.deliver(alive.addr, &message);
        self.agents.insert(alive.node.clone(), alive);
    }

    /// Refutes a suspicion of a hollow agent. Returns false for other members.
    fn refute(&mut self, node: &str, incarnation: u32) -> bool {
        let Some(alive) = self.agents.get(node) else { return false };
        self.announce(Alive {
            incarnation: alive.incarnation.max(incarnation + 1),
            ..alive.clone()
        });
        true
    }

    fn on_message(&mut self, from: SocketAddr, message: Message) {
        match message {
            Message::Ping(ping) => self.send(from, &ack(ping.seq).encode()),
            Message::IndirectPing(ping) if !self.is_server(ping.target) => {
                self.send(from, &ack(ping.seq).encode());
            }
            Message::Ack(ack) if self.probes.remove(&ack.seq).is_some() => {}
            Message::Suspect(report) | Message::Dead(report)
                if self.refute(&report.node, report.incarnation) => {}
            other => self.deliver(from, &other),
        }
    }

    fn on_stream(&mut self, event: StreamEvent) {
        match event {
            StreamEvent::Reply(stream, reply) => {
                let reply = reply.and_then(|frame| self.open(frame)).map_err(|it| it.to_string());
                self.core.on_reply(self.now(), stream, reply);
            }
            StreamEvent::Request(mut stream, from, frame) => {
                let response = match self.open(frame) {
                    Ok(Frame::Message(Message::Ping(ping))) => Some(ack(ping.seq).encode()),
                    Ok(frame) => self.core.on_frame(self.now(), from, frame),
                    Err(_) => None,
                };
                let Some(response) = response.map(|it| self.keyring.seal_frame(&it)) else {
                    return;
                };
                self.streams.spawn(async move {
                    // The server may have been killed.
                    drop(stream.write_all(&response).await);
                    None
                });
            }
        }
    }

    /// Decrypts a frame, and refutes its suspicions.
    fn open(&mut self, frame: Frame) -> Result<Frame> {
        let Frame::Sealed(bytes) = frame else { bail!("the frame is not encrypted") };
        let (head, body) = bytes.split_at(SEAL_HEAD);
        let frame = Frame::decode(&self.keyring.open(head, body)?)?;
        if let Frame::PushPull(state) = &frame {
            for report in state.nodes.iter().filter(|it| it.state != NodeState::Alive) {
                self.refute(&report.alive.node, report.alive.incarnation);
            }
        }
        Ok(frame)
    }

    /// Suspects the servers that have missed their probe, and probes each from another agent.
    fn probe_servers(&mut self) {
        for report in std::mem::take(&mut self.probes).into_values() {
            let suspicion = Message::Suspect(report);
            self.send_to_servers(&suspicion.encode());
            self.deliver(self.core.local().addr, &suspicion);
        }
        for node in (0..SERVERS).map(server_name) {
            let member = self.core.member(&node).filter(|it| it.status == Status::Alive);
            let Some(&gossip::Member { addr, incarnation, .. }) = member else { continue };
            let seq = rand::random();
            self.send(addr, &Message::Ping(Ping { seq, node: node.clone() }).encode());
            let from = node_name(rand::random_range(0..self.layout.agents));
            self.probes.insert(seq, FailureReport { incarnation, node, from });
        }
    }

    /// Executes the outputs of the core.
    fn flush(&mut self) {
        for output in self.core.drain() {
            match output {
                Output::Datagram { to, bytes } if self.is_server(to) => self.send(to, &bytes),
                Output::Datagram { to, bytes } => match decode_packet(&bytes).0.first() {
                    Some(Message::Ping(ping)) => self.deliver(to, &ack(ping.seq)),
                    Some(Message::IndirectPing(_)) => {}
                    _ => self.send_to_servers(&bytes),
                },
                Output::Connect { stream, to, bytes, .. } => self.connect(stream, to, &bytes),
                Output::Event(PoolEvent::UserEvent(event))
                    if event.name == user_event::RESTORED =>
                {
                    self.notify_workers(Command::Restored);
                }
                Output::Event(_) => self.publish_servers(),
                _ => {}
            }
        }
    }

    fn connect(&mut self, stream: StreamId, to: SocketAddr, plain: &[u8]) {
        let request = Arc::new(self.keyring.seal_frame(plain));
        let from = self.core.local().addr.ip();
        for server in self.layout.join_addresses() {
            if server == to || !self.is_server(to) {
                let request = request.clone();
                self.streams.spawn(async move {
                    Some(StreamEvent::Reply(stream, exchange(from, server, &request).await))
                });
            }
        }
    }

    fn publish_servers(&mut self) {
        let members = (0..SERVERS).filter_map(|server| self.core.member(&server_name(server)));
        let servers: Vec<_> = members
            .map(|member| ServerMember {
                name: member.name.to_string(),
                address: member.addr,
                tags: member.tags.as_bytes().to_vec(),
                is_alive: member.status == Status::Alive,
            })
            .collect();
        if servers != self.servers {
            self.servers.clone_from(&servers);
            self.notify_workers(Command::Servers(servers));
        }
    }

    fn notify_workers(&self, command: Command) {
        // The workers are only missing at the end of the run.
        drop(self.workers.upgrade().map(|workers| workers.send(command)));
    }

    /// Passes a message to the shared list.
    fn deliver(&mut self, from: SocketAddr, message: &Message) {
        let handled = self.core.on_datagram(self.now(), from, &message.encode());
        handled.expect("an encoded message can be decoded");
    }

    fn send(&mut self, to: SocketAddr, plain: &[u8]) {
        // Gossip tolerates the loss of datagrams.
        drop(self.udp.try_send_to(&self.keyring.seal_datagram(plain), to));
    }

    fn send_to_servers(&mut self, plain: &[u8]) {
        self.layout.join_addresses().into_iter().for_each(|server| self.send(server, plain));
    }
}

fn ack(seq: u32) -> Message {
    Message::Ack(Ack { seq, payload: Vec::new() })
}

/// Binds a port on all addresses of the loopback interface.
fn bind_loopback(kind: Type, port: u16) -> Result<Socket> {
    ensure!(cfg!(target_os = "linux"), "hollow agents need Linux");
    let socket = Socket::new(Domain::IPV4, kind, None)?;
    #[cfg(target_os = "linux")]
    socket.bind_device(Some(b"lo"))?;
    socket.set_nonblocking(true)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into())?;
    Ok(socket)
}

async fn exchange(from: IpAddr, to: SocketAddr, request: &[u8]) -> Result<Frame> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::new(from, 0))?;
    let mut stream = socket.connect(to).await?;
    stream.write_all(request).await?;
    read_frame(&mut stream).await
}

async fn read_frame(stream: &mut TcpStream) -> Result<Frame> {
    let mut reader = FrameReader::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        let length = timeout(STREAM_TIMEOUT, stream.read(&mut buffer)).await??;
        ensure!(length > 0, "the stream ended within a frame");
        if let Some(frame) = reader.push(&buffer[..length])? {
            return Ok(frame);
        }
    }
}
