//! Nodes that lose their network, and get it back in one direction first.
//!
//! A failure that a server accepts ends the locks of the node and takes it out of discovery. So the
//! servers must report the node without a network, and no other.

use std::time::Duration;

use gossip::{Admission, Status, Time, Timing};

use super::world::{Link, World};
use super::{seconds, seeds};

const SERVERS: usize = 3;

/// Returns a pool whose first nodes have this admission rule.
fn pool(seed: u64, count: usize, servers: fn(String) -> Admission) -> World {
    let mut world = World::new(seed, Timing::lan(), 0.0);
    for number in 0..count {
        let admission = if number < SERVERS { servers } else { Admission::Datacenter };
        world.admission = admission("dc1".to_owned());
        world.start(&number.to_string());
        let first = world.nodes[0].addr;
        if number > 0 {
            world.with(number, |core, now| core.join(now, first));
        }
    }
    world.run_until(seconds(120), "all see all", |world| world.all_see_alive(count));
    world
}

/// Returns whether all servers except `node` see `node` in this state.
fn servers_see(world: &World, node: usize, status: Status) -> bool {
    let sees = |server| world.view(server, &node.to_string()).is_some_and(|it| it.status == status);
    (0..SERVERS).filter(|server| *server != node).all(sees)
}

/// Cuts a node off and lets it return. Returns the number of failures of bystanders that the other
/// servers have accepted.
fn false_failures(mut world: World, seed: u64, node: usize, first: Link) -> usize {
    world.nodes[node].link = Link::Down;
    world.run(seconds(15 + seed * 7 % 46));
    world.nodes[node].link = first;
    world.run(seconds(1 + seed * 3 % 20));
    if first != Link::Up {
        world.run_until(seconds(30), "failure", |it| servers_see(it, node, Status::Failed));
    }
    world.nodes[node].link = Link::Up;
    let count = world.nodes.len();
    world.run_until(seconds(180), "return", |world| world.all_see_alive(count));
    world.run(seconds(30));
    assert!(servers_see(&world, node, Status::Alive));
    let number = |name: &String| name.parse::<usize>().unwrap();
    let failures = world.failures(Time::ZERO);
    let failures = failures.iter().map(|(observer, failed)| (number(observer), number(failed)));
    failures
        .filter(|&(observer, failed)| observer < SERVERS && ![observer, failed].contains(&node))
        .count()
}

#[test]
fn a_returning_node_makes_no_bystander_fail() {
    for (count, runs) in [(4, 20), (6, 20), (16, 6), (40, 2)] {
        for seed in seeds(runs) {
            for first in [Link::Up, Link::SendOnly, Link::ReceiveOnly] {
                for node in [0, SERVERS] {
                    let found =
                        false_failures(pool(seed, count, Admission::Server), seed, node, first);
                    assert_eq!(found, 0, "seed {seed}: node {node} of {count}, {first:?}");
                }
            }
        }
    }
}

#[test]
fn bystanders_fail_if_nobody_verifies_failures() {
    let found =
        |seed| false_failures(pool(seed, 6, Admission::Datacenter), seed, SERVERS, Link::SendOnly);
    let runs = (1..=20).filter(|seed| found(*seed) > 0).count();
    println!("bystanders have failed in {runs} of 20 runs");
    assert!(runs > 0);
}

#[test]
fn verification_does_not_delay_real_failures() {
    let mean = |servers: fn(String) -> Admission| {
        let time = |seed| {
            let mut world = pool(seed, 6, servers);
            world.kill(SERVERS);
            world.run_until(seconds(60), "failure", |it| servers_see(it, SERVERS, Status::Failed))
        };
        (1..=50).map(time).sum::<Duration>() / 50
    };
    let (with, without) = (mean(Admission::Server), mean(Admission::Datacenter));
    println!("a failure is known after {with:?}, and without verification after {without:?}");
    assert!(with < without + Duration::from_millis(500));
}

#[test]
fn a_ping_finds_an_unknown_node_by_its_name_without_joining_it() {
    let mut world = pool(1, SERVERS, Admission::Server);
    let unknown = world.start("unknown");
    let pings = ["unknown", "former"].map(|name| (name.into(), world.nodes[unknown].addr));
    world.with(0, |core, now| core.ping_absent(now, &pings));
    world.run(seconds(60));
    assert_eq!(world.with(0, |core, _| core.take_responders()), ["unknown".into()].into());
    assert!(world.view(0, "unknown").is_none() && world.view(unknown, "0").is_none());
}

#[test]
fn a_ping_takes_no_members_from_the_broadcasts_of_another_pool() {
    let mut world = pool(1, SERVERS, Admission::Server);
    let [other, joining] = ["other", "joining"].map(|name| world.start(name));
    let address = world.nodes[other].addr;
    world.with(joining, |core, now| core.join(now, address));
    for _ in 0..100 {
        world.with(0, |core, now| core.ping_absent(now, &[("other".into(), address)]));
        world.run(Duration::from_millis(20));
    }
    assert!(world.view(other, "joining").is_some());
    assert!(world.view(0, "joining").is_none() && world.view(0, "other").is_none());
}
