//! Queries, key rotation and rejected nodes in virtual time.

use gossip::wire::serf::SerfMessage;
use gossip::{Admission, QueryRequest, QueryResponses, Status, Timing};

use super::world::World;
use super::{cluster, seconds, seeds};

fn key_question(verb: &str, key: &[u8]) -> QueryRequest {
    let payload = SerfMessage::KeyRequest { key: key.to_vec() }.encode();
    QueryRequest {
        name: format!("_serf_{verb}"),
        payload,
        relay_factor: 2,
        ..QueryRequest::default()
    }
}

/// Sends a query from the first node and waits for its end.
fn send_query(world: &mut World, question: QueryRequest) -> QueryResponses {
    let before = world.nodes[0].responses.len();
    world.with(0, |core, now| core.send_query(now, question)).expect("asked");
    world.run_until(seconds(30), "answers", |w| w.nodes[0].responses.len() > before);
    world.nodes[0].responses[before].1.clone()
}

fn succeeded(responses: &QueryResponses) -> usize {
    let fine = |payload: &&Vec<u8>| {
        matches!(SerfMessage::decode(payload), Ok(SerfMessage::KeyResponse { result: true, .. }))
    };
    responses.responses.values().filter(fine).count()
}

#[test]
fn all_nodes_respond_to_a_query_despite_packet_loss() {
    for seed in seeds(3) {
        let mut world = cluster(seed, 30, 0.1);
        let responses = send_query(
            &mut world,
            QueryRequest {
                name: "anything".to_owned(),
                relay_factor: 3,
                ..QueryRequest::default()
            },
        );
        println!("seed {seed}: {} of {} acks", responses.acks.len(), responses.asked);
        assert_eq!(responses.asked, 30);
        assert!(responses.acks.len() >= 28, "{responses:?}");
        let some = vec!["node-003".to_owned(), "node-007".to_owned()];
        world.loss = 0.0;
        let responses = send_query(
            &mut world,
            QueryRequest { name: "x".to_owned(), nodes: some.clone(), ..QueryRequest::default() },
        );
        assert_eq!(Vec::from_iter(responses.acks), some);
    }
}

#[test]
fn keys_are_rotated_while_a_node_is_down_and_it_comes_back() {
    for seed in seeds(2) {
        let (old, new) = (vec![1; 32], vec![2; 16]);
        let mut world = World::new(seed, Timing::lan(), 0.0);
        world.keys = vec![old.clone()];
        world.boot(8);
        world.run_until(seconds(60), "all see all", |w| w.all_see_alive(8));
        world.kill(5);
        world.run_until(seconds(30), "death known", |w| w.all_see("node-005", Status::Failed));
        for verb in ["install-key", "use-key"] {
            let responses = send_query(&mut world, key_question(verb, &new));
            assert_eq!((responses.asked, succeeded(&responses)), (7, 7), "{verb}: {responses:?}");
        }
        // A query is still gossiped after its last response, and would reach the returning node.
        world.run(seconds(10));
        // The node missed the change: it still encrypts with the old key, but can decrypt with the
        // new one.
        let first = world.nodes[0].addr;
        world.keys = vec![old.clone(), new.clone()];
        let back = world.start("node-005");
        world.with(back, |core, now| core.join(now, first));
        world.run_until(seconds(60), "back", |w| w.all_see_alive(8));
        assert_eq!(world.nodes[back].core.as_ref().expect("runs").keys(), world.keys);
        let responses = send_query(&mut world, key_question("remove-key", &old));
        assert_eq!(
            succeeded(&responses),
            7,
            "the one that encrypts with it refuses: {responses:?}"
        );
        assert_eq!(world.nodes[0].core.as_ref().expect("runs").keys(), vec![new]);
    }
}

#[test]
fn a_node_without_the_key_cannot_join() {
    for seed in seeds(2) {
        let mut world = World::new(seed, Timing::lan(), 0.0);
        world.keys = vec![vec![1; 32]];
        world.boot(3);
        world.run_until(seconds(60), "all see all", |w| w.all_see_alive(3));
        for keys in [vec![], vec![vec![9; 32]]] {
            world.keys = keys;
            let outsider = world.start("stranger");
            let first = world.nodes[0].addr;
            world.with(outsider, |core, now| core.join(now, first));
            world.run(seconds(20));
            assert!(world.view(0, "stranger").is_none(), "seed {seed}");
            assert!(world.view(outsider, "node-000").is_none(), "seed {seed}");
            world.kill(outsider);
        }
    }
}

#[test]
fn nodes_of_another_datacenter_or_with_a_duplicate_id_are_rejected() {
    let mut world = World::new(1, Timing::lan(), 0.0);
    world.admission = Admission::Datacenter("dc1".to_owned());
    world.boot(2);
    world.run_until(seconds(60), "all see all", |w| w.all_see_alive(2));
    let first = world.nodes[0].addr;
    let copy = world.start_tagged("copy", &[("id", "id of node-001"), ("dc", "dc1")]);
    let foreign = world.start_tagged("foreign", &[("id", "its own"), ("dc", "dc2")]);
    for node in [copy, foreign] {
        world.with(node, |core, now| core.join(now, first));
    }
    world.run(seconds(20));
    for name in ["copy", "foreign"] {
        assert!(world.view(0, name).is_none() && world.view(1, name).is_none(), "{name} got in");
    }

    // The ID becomes available when the node that had it is gone.
    world.kill(1);
    world.run_until(seconds(60), "death known", |w| {
        w.view(0, "node-001").is_some_and(|m| m.status == Status::Failed)
    });
    world.with(copy, |core, now| core.join(now, first));
    world.run_until(seconds(20), "taken in", |w| w.view(0, "copy").is_some());
}
