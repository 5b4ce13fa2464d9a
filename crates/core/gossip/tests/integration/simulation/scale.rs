//! Large pools: 200 nodes by default, or as many as `SIM_NODES` and `SIM_ACQUAINTED` specify.

use super::world::World;
use super::{gather, seconds, seeds};
use gossip::{Admission, Status, Time, Timing};
use std::collections::BTreeMap;
use std::time::Duration;

/// Default number of nodes.
const NODES: usize = 200;

/// Returns the maximum time until all members know about a failure: the suspicion timeout, which
/// depends on the size of the pool, and the time for gossip, including retransmissions of lost
/// packets.
fn notice_max(nodes: usize) -> Duration {
    let digits = (nodes as f64).log10().max(1.0);
    Duration::from_secs_f64(6.0 * 4.0 * digits + 10.0)
}

fn nodes(variable: &str) -> usize {
    std::env::var(variable).ok().and_then(|count| count.parse().ok()).unwrap_or(NODES)
}

/// Returns the indexes of the nodes to kill.
fn victims(nodes: usize) -> [usize; 5] {
    [1, 2, 3, 4, 5].map(|at| at * nodes / 7)
}

/// Kills five nodes, checks that all others detect it and that no other node has failed since
/// `since`, then restarts the five at new addresses through a remaining member.
fn five_die_and_return(world: &mut World, seed: u64, since: Time) {
    let nodes = world.nodes.len();
    let dead = victims(nodes).map(|node| world.nodes[node].name.clone());
    victims(nodes).into_iter().for_each(|node| world.kill(node));
    let took = world.run_until(notice_max(nodes), "deaths known", |w| {
        dead.iter().all(|name| w.all_see(name, Status::Failed))
    });
    println!("seed {seed}: {nodes} nodes: five deaths known to all after {took:?}");
    let others = |(_, victim): &(String, String)| !dead.contains(victim);
    assert!(!world.failures(since).iter().any(others), "seed {seed}: only the dead have failed");

    let through = world.nodes[0].addr;
    for name in &dead {
        let back = world.start(name);
        world.with(back, |core, now| core.join(now, through));
    }
    let took = world.run_until(seconds(60), "all back", |w| w.all_see_alive(nodes));
    println!("seed {seed}: {nodes} nodes: five moved nodes known to all after {took:?}");
}

#[test]
fn a_large_pool_detects_failures_moves_and_partitions_without_false_suspicions() {
    let nodes = nodes("SIM_NODES");
    for seed in seeds(1) {
        // Use the timing of production agents.
        let mut world = World::new(seed, Timing::lan(), 0.2);
        world.admission = Admission::Datacenter("dc1".to_owned());
        let mut world = gather(world, seed, nodes);
        let since = world.now;
        world.run(seconds(20));
        assert_eq!(world.failures(since), [], "seed {seed}: nobody has failed");

        five_die_and_return(&mut world, seed, since);
    }
}

/// Joining nodes one by one costs time and memory for each pair of nodes. Nodes that know each
/// other from the start share this state, so that ten thousand of them fit into one machine.
#[test]
fn a_pool_with_known_members_propagates_changes() {
    let nodes = nodes("SIM_ACQUAINTED");
    for seed in seeds(1) {
        let mut world = World::new(seed, Timing::lan(), 0.01);
        world.assemble(nodes, &victims(nodes));
        let (since, sent) = (world.now, world.datagrams);
        world.run(seconds(10));
        let rate = (world.datagrams - sent) as f64 / 10.0 / nodes as f64;
        println!("seed {seed}: {nodes} nodes: idle {rate:.2} datagrams/s/node");
        assert_eq!(world.failures(since), [], "seed {seed}: nobody has failed");

        let tags = BTreeMap::from([("round".to_owned(), "1".to_owned())]);
        world.with(nodes / 2, |core, now| core.set_tags(now, &tags)).expect("short tags");
        let changed = world.nodes[nodes / 2].name.clone();
        let knows = |w: &World, i| {
            w.view(i, &changed).is_some_and(|member| member.tags.get("round") == Some("1"))
        };
        let took = world
            .run_until(seconds(20), "tags known", |w| w.running().into_iter().all(|i| knows(w, i)));
        println!("seed {seed}: {nodes} nodes: new tags known to all after {took:?}");

        five_die_and_return(&mut world, seed, since);
    }
}
