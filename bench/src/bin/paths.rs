//! Runs one of the most frequent code paths a given number of times, for
//! `cargo xtask instructions`, which counts the processor instructions. Without arguments, prints
//! the names of the paths.

use std::future::Future as _;
use std::hint::black_box;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use acl::{Authorizer, Level, Resource, Rules, Syntax};
use anyhow::{Context as _, Result, bail};
use gossip::wire::packet::{decode_packet, encode_compound};
use gossip::wire::swim::{Message, Ping};
use model::{Blob, Key, KvChange, KvVerb, NodeName, Registration, TextMap, Timestamp, Token};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use serde_json::json;
use server::Shared;
use server::acl::{AclSettings, Guard};
use server::blocking::{Requester, read};
use server::request::{Body, Form, Query, ReadOptions, Rows};
use state::{Command, Store};

/// Number of instances of the queried service.
const INSTANCES: u64 = 50;

/// Name of a path, and a function that prepares it and returns the code to run.
type Path = (&'static str, fn() -> Result<Box<dyn FnMut()>>);

const PATHS: &[Path] = &[
    ("write a key", write_key),
    ("read a key", read_key),
    ("health after a change", health_after_change),
    ("health without a change", health_unchanged),
    ("DNS answer", dns_answer),
    ("gossip packet", gossip_packet),
    ("access rule", access_rule),
];

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, times] = arguments.as_slice() else {
        for (name, _) in PATHS {
            println!("{name}");
        }
        return Ok(());
    };
    let times: u32 = times.parse().with_context(|| format!("{times}: not a number"))?;
    let Some((_, prepare)) = PATHS.iter().find(|(path, _)| path == name) else {
        bail!("no path {name:?}")
    };
    let mut act = prepare()?;
    for _ in 0..times {
        act();
    }
    Ok(())
}

/// A store with a key and the service `web`, with each instance on its own node.
struct Fixture {
    store: Store,
    shared: Shared,
    guard: Guard,
    index: u64,
}

impl Fixture {
    fn new() -> Result<Self> {
        let mut fixture = Self {
            store: Store::new(),
            shared: Shared::new("dc1"),
            guard: Guard::new(AclSettings::off()),
            index: 0,
        };
        for number in 0..INSTANCES {
            fixture.apply(&register(number, "passing")?.encode());
        }
        fixture.apply(&put(0).encode());
        Ok(fixture)
    }

    fn apply(&mut self, command: &[u8]) {
        self.index += 1;
        black_box(self.store.apply(self.index, command));
        self.store.publish();
    }

    /// Reads without blocking.
    fn read(&self, query: &Query, form: Form) -> Body {
        let token = Token::default();
        let requester = Requester { guard: &self.guard, token: &token, now: Timestamp::default };
        let options = ReadOptions { form, ..ReadOptions::default() };
        let reader = self.store.reader();
        let reading =
            read(&reader, &self.shared, requester, &options, query.clone(), 0, |_: Duration| {
                std::future::pending()
            });
        match pin!(reading).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(reading)) => reading.body,
            Poll::Ready(Err(error)) => unreachable!("the question is right: {error:?}"),
            Poll::Pending => unreachable!("nothing to wait for"),
        }
    }
}

fn register(number: u64, status: &str) -> Result<Command> {
    let registration: Registration = serde_json::from_value(json!({
        "Node": format!("node-{number}"),
        "Address": format!("10.0.0.{number}"),
        "Service": {"ID": format!("web-{number}"), "Service": "web", "Port": 8080, "Tags": ["v1", "primary"]},
        "Check": {"CheckID": format!("web-{number}"), "Name": "web", "ServiceID": format!("web-{number}"), "Status": status},
    }))?;
    Ok(Command::Register(registration))
}

fn put(number: u64) -> Command {
    let key = Key::new(format!("app/settings/{}", number % 100).into_bytes());
    Command::KvChange(KvChange {
        verb: KvVerb::Set,
        key,
        value: Blob::new(vec![b'v'; 256]),
        ..KvChange::default()
    })
}

fn health() -> Query {
    let (near, meta) = (NodeName::default(), TextMap::new());
    Query::ServiceHealth { service: "web".into(), tags: Vec::new(), passing: true, near, meta }
}

fn write_key() -> Result<Box<dyn FnMut()>> {
    let mut fixture = Fixture::new()?;
    Ok(Box::new(move || fixture.apply(&put(fixture.index).encode())))
}

fn read_key() -> Result<Box<dyn FnMut()>> {
    let fixture = Fixture::new()?;
    let query = Query::KvGet { key: Key::new(b"app/settings/0"), times: false };
    Ok(Box::new(move || drop(black_box(fixture.read(&query, Form::Json)))))
}

fn health_after_change() -> Result<Box<dyn FnMut()>> {
    let mut fixture = Fixture::new()?;
    let commands = [register(0, "critical")?.encode(), register(0, "passing")?.encode()];
    let query = health();
    Ok(Box::new(move || {
        let command = &commands[fixture.index as usize % 2];
        fixture.apply(command);
        black_box(fixture.read(&query, Form::Json));
    }))
}

fn health_unchanged() -> Result<Box<dyn FnMut()>> {
    let fixture = Fixture::new()?;
    let query = health();
    Ok(Box::new(move || drop(black_box(fixture.read(&query, Form::Json)))))
}

fn dns_answer() -> Result<Box<dyn FnMut()>> {
    let fixture = Fixture::new()?;
    let (query, settings) = (health(), dns::DnsSettings::default());
    // Created only once, because the rows do not change.
    let (mut random, mut choices) = (SmallRng::seed_from_u64(1), None);
    let mut packet = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in ["web", "service", "consul", ""] {
        packet.push(label.len() as u8);
        packet.extend_from_slice(label.as_bytes());
    }
    packet.extend_from_slice(&[0, 1, 0, 1]);
    Ok(Box::new(move || {
        let Ok(question) = dns::Question::read(&packet) else { unreachable!("a question") };
        let (client, transport) = (None, dns::Transport::Udp);
        let context = dns::Context {
            question: &question,
            settings: &settings,
            client,
            transport,
            unix_seconds: 0,
        };
        let dns::Plan::Lookup(lookup) = dns::plan(context) else {
            unreachable!("the name of a service")
        };
        let Body::Rows(Rows::Health(rows)) = fixture.read(&query, Form::Rows) else {
            unreachable!("rows")
        };
        let choices = choices
            .get_or_insert_with(|| dns::Choices::of_service(context, &lookup.datacenter, &rows));
        black_box(dns::pack(context, &choices.some(context, &mut random)));
    }))
}

fn gossip_packet() -> Result<Box<dyn FnMut()>> {
    let pings = (0..10).map(|seq| Message::Ping(Ping { seq, node: "node-1".to_owned() }).encode());
    let packet = encode_compound(&pings.collect::<Vec<_>>());
    Ok(Box::new(move || drop(black_box(decode_packet(&packet)))))
}

fn access_rule() -> Result<Box<dyn FnMut()>> {
    let rule = |number: u32| format!("service \"web-{number}\" {{ policy = \"write\" }}\n");
    let text: String = (0..100)
        .map(rule)
        .chain(["service_prefix \"\" { policy = \"read\" }".to_owned()])
        .collect();
    let rules = Rules::parse(&text, Syntax::Current).map_err(|error| anyhow::anyhow!("{error}"))?;
    let authorizer = Authorizer::new([&rules], acl::Default::Deny);
    Ok(Box::new(move || {
        black_box(authorizer.allows(Resource::Service, "web-50", Level::Write));
    }))
}
