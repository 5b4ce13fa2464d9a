//! Name conflicts: the members vote, and one of the two nodes leaves.

use super::world::World;
use super::{cluster, seconds, seeds};
use gossip::{PoolEvent, Status, Timing};
use std::net::SocketAddr;

/// Returns the address of the node to which this one lost its name.
fn lost_to(world: &World, node: usize) -> Option<SocketAddr> {
    world.nodes[node].events.iter().find_map(|(_, event)| match event {
        PoolEvent::NameLost { rival } => Some(*rival),
        _ => None,
    })
}

#[test]
fn a_new_node_with_the_name_of_a_member_must_leave() {
    for loss in [0.0, 0.2] {
        for seed in seeds(4) {
            let mut world = cluster(seed, 10, loss);
            world.allows_duplicate_names = true;
            let (since, owner) = (world.now, world.nodes[3].addr);
            let claimant = world.start_tagged("node-003", &[("id", "another id")]);
            let through = world.nodes[6].addr;
            world.with(claimant, |core, now| core.join(now, through));
            let took = world
                .run_until(seconds(90), "the claimant lost", |w| lost_to(w, claimant).is_some());
            println!("seed {seed}: loss {loss}: the claimant knows after {took:?}");
            assert_eq!(lost_to(&world, claimant), Some(owner));
            world.kill(claimant);
            world.run(seconds(90));
            assert_eq!(lost_to(&world, 3), None, "seed {seed}: the owner keeps its name");
            assert_eq!(world.failures(since), [], "seed {seed}");
            for node in world.running() {
                let seen = world.view(node, "node-003").expect("a member");
                assert_eq!((seen.addr, seen.status), (owner, Status::Alive), "seed {seed}");
            }
        }
    }
}

/// Merges two separate clusters that each have a node of the same name.
#[test]
fn the_larger_of_two_merged_clusters_keeps_the_name() {
    for seed in seeds(4) {
        let mut world = World::new(seed, Timing::lan(), 0.0);
        world.allows_duplicate_names = true;
        for (side, names) in
            [(0, ["a1", "a2", "a3", "a4", "a5", "same"].as_slice()), (1, &["b1", "b2", "same"])]
        {
            let first = world.nodes.len();
            for name in names {
                let node = world.start_tagged(name, &[("id", &format!("{name} of {side}"))]);
                world.nodes[node].side = side;
                if node > first {
                    let through = world.nodes[first].addr;
                    world.with(node, |core, now| core.join(now, through));
                }
            }
        }
        world.run(seconds(10));
        for node in 0..world.nodes.len() {
            world.nodes[node].side = 0;
        }
        let through = world.nodes[0].addr;
        world.with(6, |core, now| core.join(now, through));
        let took = world.run_until(seconds(180), "one of them lost", |w| lost_to(w, 8).is_some());
        println!("seed {seed}: the smaller cluster's node knows after {took:?}");
        assert_eq!(lost_to(&world, 5), None, "seed {seed}: the larger cluster's node stays");
    }
}
