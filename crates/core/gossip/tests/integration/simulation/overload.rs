//! Behavior that keeps an overloaded pool from making its own load.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use gossip::wire::stream::FrameReader;
use gossip::{Admission, CoreConfig, GossipCore, Output, Status, Time, Timing};

use super::seconds;
use super::world::World;

fn new_node() -> GossipCore {
    let (name, advertise) = ("new".to_owned(), SocketAddr::from(([10, 200, 0, 1], 8301)));
    let config = CoreConfig {
        name,
        advertise,
        tags: BTreeMap::new(),
        timing: Timing::lan(),
        seed: 1,
        admission: Admission::Any,
    };
    GossipCore::new(&config, None, Time::ZERO).unwrap()
}

/// Returns a node that has joined a pool of this size. Nothing that it sends afterwards is
/// answered.
fn joined(members: usize) -> GossipCore {
    let (mut world, mut node) = (World::new(1, Timing::lan(), 0.0), new_node());
    world.assemble(members, &[]);
    let stream = node.join(Time::ZERO, world.nodes[0].addr);
    let frame = |bytes: &[u8]| FrameReader::new().push(bytes).unwrap().unwrap();
    let request = node.drain().into_iter().find_map(|output| match output {
        Output::Connect { bytes, .. } => Some(frame(&bytes)),
        _ => None,
    });
    let response = world.nodes[0].core.as_mut().unwrap().on_frame(
        Time::ZERO,
        ([127, 0, 0, 9], 8301).into(),
        request.unwrap(),
    );
    node.on_reply(Time::ZERO, stream, Ok(frame(&response.unwrap())));
    assert_eq!(node.members().len(), members + 1);
    node
}

#[test]
fn a_new_node_does_not_tell_a_large_pool_about_its_members() {
    let mut node = joined(200);
    let mut sent = 0;
    while let Some(at) = node.next_deadline().filter(|at| *at < Time::ZERO + seconds(5)) {
        node.on_timer(at);
        sent += node
            .drain()
            .iter()
            .map(|it| if let Output::Datagram { bytes, .. } = it { bytes.len() } else { 0 })
            .sum::<usize>();
    }
    assert!(sent < 10_000, "{sent} bytes");
}

#[test]
fn a_node_that_stalls_again_and_again_declares_nobody_failed() {
    let mut node = joined(3);
    for minute in 1..20 {
        node.on_timer(Time::ZERO + seconds(60 * minute));
    }
    assert!(node.members().iter().all(|member| member.status == Status::Alive));
    // It still detects failures once it runs normally.
    while let Some(at) = node.next_deadline().filter(|at| *at < Time::ZERO + seconds(60 * 25)) {
        node.on_timer(at);
    }
    assert_eq!(node.members().iter().filter(|member| member.status == Status::Failed).count(), 3);
}

#[test]
fn a_node_whose_timers_are_late_sends_less_and_waits_longer() {
    // Returns the datagrams in the first 20 s, and the time of the first failure.
    let run = |late_ms: u64| {
        let (mut node, mut sent) = (joined(30), 0);
        loop {
            let now = node.next_deadline().unwrap() + std::time::Duration::from_millis(late_ms);
            node.on_timer(now);
            let datagrams =
                node.drain().iter().filter(|it| matches!(it, Output::Datagram { .. })).count();
            sent += if now < Time::ZERO + seconds(20) { datagrams } else { 0 };
            if node.members().iter().any(|member| member.status == Status::Failed) {
                return (sent, now - Time::ZERO);
            }
        }
    };
    let (quiet, busy) = (run(1), run(300));
    assert!(busy.0 < quiet.0 * 2 / 3 && busy.1 > quiet.1 + seconds(5), "{quiet:?} {busy:?}");
}
