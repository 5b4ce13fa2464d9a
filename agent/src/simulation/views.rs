//! Views of client agents during faults, changes of permissions and a restore. Each result must
//! equal a fresh query at its index, and all views must reach the final state.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use backend::Backend;
use model::{AclLink, AclPolicy, AclToken, Blob, KvChange, KvVerb, Token};
use serde_json::json;
use server::acl::Caller;
use server::endpoint;
use server::request::{
    Action, Body, Consistency, Form, Page, Query, ReadOptions, Request, Response, Rows, Write,
};
use server_runtime::server::Server;
use state::{AclCommand, Command, View, Watches};
use tokio::time::sleep;

use super::world::{self, CLIENTS, run_for};
use super::{faults, host, liveness, probes, servers, truth};

/// Secret and accessor of the token of the views, and the ID of its policy.
const READER: &str = "reader";
/// Rules between which that policy alternates. Everything else is allowed.
const RULES: [&str; 2] = ["", r#"node "n1" { policy = "deny" } key "rows/1" { policy = "deny" }"#];
/// Delay between two writes, and after an error.
const DELAY: Duration = Duration::from_millis(250);

/// JSON of a result, and whether ACLs hid rows.
type Outcome = (Vec<u8>, bool);

#[derive(Default)]
struct History {
    /// Results of fresh queries for each of the rules, by query and index.
    fresh: BTreeMap<(usize, u64), [Outcome; 2]>,
    /// Last result by query and agent.
    last: BTreeMap<(usize, usize), Outcome>,
    compared: usize,
    is_quiet: bool,
}

thread_local! {
    static HISTORY: RefCell<History> = RefCell::default();
}

fn queries() -> [(Query, Form); 2] {
    let (tags, near, meta) = Default::default();
    [
        (
            Query::ServiceHealth { service: "rows".into(), tags, passing: true, near, meta },
            Form::Rows,
        ),
        (Query::KvList { prefix: "rows/".into(), times: false }, Form::Json),
    ]
}

fn json_of(body: &Body) -> Vec<u8> {
    match body {
        Body::Json { json, .. } => json.to_vec(),
        Body::Rows(Rows::Health(rows)) => model::to_json(rows).expect("JSON"),
        Body::Rows(Rows::Kv(rows)) => model::to_json(rows).expect("JSON"),
        Body::Rows(other) => panic!("unexpected rows: {other:?}"),
    }
}

fn evaluate(view: &View, query: &Query, rules: &str) -> Outcome {
    let caller = Caller::with_rules(&[rules.to_owned()], "", acl::Default::Allow).expect("rules");
    let (rows, is_filtered) =
        endpoint::evaluate_page(view, &caller, query, None, &Page::default(), "dc1").expect("rows");
    (json_of(&Body::Rows(rows)), is_filtered)
}

/// Runs the tasks of a server: it records fresh results, and changes the policy while it leads.
pub async fn serve(server: Arc<Server>) {
    let record = async {
        loop {
            let view = server.raft().reader().view();
            let mut watches = Watches::default();
            for (number, (query, _)) in queries().iter().enumerate() {
                let source = endpoint::source(query, false).as_source();
                watches.extend(view.watches(source));
                let results = || RULES.map(|rules| evaluate(&view, query, rules));
                HISTORY.with_borrow_mut(|it| {
                    it.fresh.entry((number, view.index_of(source))).or_insert_with(results);
                });
            }
            watches.fired().await;
        }
    };
    let permit = async {
        while !HISTORY.with_borrow(|it| it.is_quiet) {
            let rules = RULES[rand::random_range(0..RULES.len())].to_owned();
            let policy =
                AclPolicy { id: READER.into(), name: READER.into(), rules, ..AclPolicy::default() };
            let policies = vec![AclLink { id: READER.into(), name: String::new() }];
            let token = AclToken {
                accessor_id: READER.into(),
                secret_id: Token::new(READER),
                policies,
                ..AclToken::default()
            };
            for command in
                [AclCommand::PutPolicy(Box::new(policy)), AclCommand::PutToken(Box::new(token))]
            {
                // Only the leader succeeds.
                drop(server.raft().propose(Command::Acl(command).encode().into()).await);
            }
            sleep(8 * DELAY).await;
        }
    };
    tokio::join!(record, permit, server.sweep_results());
}

async fn write(agent: Backend) {
    while !HISTORY.with_borrow(|it| it.is_quiet) {
        let row = rand::random_range(0..10);
        let node = format!("n{row}");
        let key = format!("rows/{row}").as_str().into();
        // The results are too large for a reset without a summary.
        let change = KvChange {
            key,
            value: Blob::new(vec![rand::random::<u8>(); 600]),
            ..KvChange::default()
        };
        let status = if rand::random_ratio(1, 5) { "critical" } else { "passing" };
        let instance = json!({"Node": node, "Address": "10.0.0.1", "Check": {"CheckID": "c", "Status": status},
            "Service": {"Service": "rows", "Port": rand::random_range(1..1000)}});
        let write = match rand::random_range(0..12) {
            0 => Write::Kv(KvChange { verb: KvVerb::Delete, ..change }),
            1 => Write::Deregister(serde_json::from_value(json!({"Node": node})).expect("valid")),
            2..7 => Write::Kv(KvChange { verb: KvVerb::Set, ..change }),
            _ => Write::Register(serde_json::from_value(instance).expect("valid")),
        };
        // The views must agree with the state whatever the outcome is.
        drop(probes::call(&agent, Action::Write(write)).await);
        sleep(DELAY).await;
    }
}

async fn watch(number: usize, agent: usize, consistency: Consistency) {
    let (backend, (query, form)) = (probes::client_agent(agent), queries()[number].clone());
    let mut options = ReadOptions {
        consistency,
        form,
        wait_ms: 5000,
        survives_outage: true,
        ..ReadOptions::default()
    };
    loop {
        let action = Action::Read(options.clone(), query.clone());
        let request = Request { datacenter: String::new(), token: Token::new(READER), action };
        if let Ok(Response::Read(meta, body)) = backend.call(request).await {
            options.min_index = if rand::random_ratio(1, 4) { 0 } else { meta.index };
            let outcome = (json_of(&body), meta.is_filtered);
            let is_wrong = HISTORY.with_borrow_mut(|it| {
                // Hidden keys do not move the index, but can change the header that reports them.
                let is_of_keys = matches!(query, Query::KvList { .. });
                let fits = |it: &Outcome| it.0 == outcome.0 && (is_of_keys || it.1 == outcome.1);
                let is_equal = it.fresh.get(&(number, meta.index)).map(|all| all.iter().any(fits));
                it.compared += usize::from(is_equal.is_some());
                it.last.insert((number, agent), outcome);
                is_equal == Some(false)
            });
            if is_wrong {
                let text = format!("the view of {query:?} is wrong at index {}", meta.index);
                world::with(|it| it.record_violation(text));
            }
        }
        sleep(DELAY * rand::random_range(0..6)).await;
    }
}

/// Records a violation unless all views become equal to the newest state with its permissions.
fn require_current(when: &str) {
    let is_current = |_| {
        run_for(Duration::from_secs(1));
        let view = truth::newest_state();
        let Some(policy) = view.acl_policy(READER) else { return false };
        let fresh = queries().map(|(query, _)| evaluate(&view, &query, &policy.rules));
        HISTORY.with_borrow(|it| {
            it.compared > 0 && it.last.iter().all(|((number, _), last)| *last == fresh[*number])
        })
    };
    if !(0..60).any(is_current) {
        world::with(|it| it.record_violation(format!("the views differ from the state {when}")));
    }
}

/// Runs one seed. The caller ends the world.
pub fn follow_changes(seed: u64, root: &Path) {
    servers::create(seed, 3, servers::Plan { has_views: true, ..servers::Plan::new(root, 3) });
    servers::all().for_each(servers::start);
    run_for(Duration::from_secs(3));
    world::switch_on(CLIENTS, std::future::pending());
    probes::start_agents();
    world::on_machine(CLIENTS, || {
        use Consistency::{Consistent, Default, Stale};
        tokio::spawn(write(probes::client_agent(0)));
        // The reads of one agent share a view, and overtake each other.
        for (agent, consistency) in [(1, Stale), (2, Default), (3, Consistent), (3, Stale)] {
            for number in 0..queries().len() {
                tokio::spawn(watch(number, agent, consistency));
            }
        }
    });
    run_for(Duration::from_secs(10));
    let backup = truth::newest_state().snapshot();
    let time = Duration::from_secs(20);
    faults::inject_faults(host::now() + time.as_nanos() as u64, faults::Extra::None);
    run_for(time);
    faults::heal();
    HISTORY.with_borrow_mut(|it| it.is_quiet = true);
    run_for(time);
    require_current("after the faults");
    liveness::restore(backup, 1);
    require_current("after a restore");
}
