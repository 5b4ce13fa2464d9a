//! Followers of a tree of keys on client agents: change streams and a replica. They run from before
//! the faults, and must become equal to the state while the faults last.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use backend::Backend;
use futures::StreamExt as _;
use http_api::StreamSource;
use model::{Key, KvChange, KvVerb, Timestamp};
use server::replication::{self, Changes, ReplicatedKind};
use server::request::{Action, Body, Consistency, Form, Query, ReadOptions, Response, Rows, Write};
use state::{Store, View};
use tokio::time::sleep;

use super::{probes, truth, world};

const TREE: &str = "tree/";
/// Delay between two writes, and after an error.
const DELAY: Duration = Duration::from_millis(400);

/// Flags by key. Each write has other flags.
type Tree = BTreeMap<Key, u64>;

thread_local! {
    static COPIES: RefCell<BTreeMap<&'static str, Tree>> = const { RefCell::new(BTreeMap::new()) };
    static IS_WRITING: Cell<bool> = const { Cell::new(true) };
}

/// Starts a writer and the followers, each on its own agent.
pub fn start() {
    let agent = probes::client_agent;
    tokio::spawn(write(agent(0)));
    tokio::spawn(stream("the stream", agent(1), Consistency::Default));
    tokio::spawn(stream("the stale stream", agent(2), Consistency::Stale));
    tokio::spawn(replicate(agent(3)));
}

/// Stops the writer after its current request.
pub fn stop_writing() {
    IS_WRITING.set(false);
}

fn change_copy(name: &'static str, change: impl FnOnce(&mut Tree)) {
    COPIES.with_borrow_mut(|copies| change(copies.entry(name).or_default()));
}

fn tree_of(view: &View) -> Tree {
    view.kv_under(&TREE.into()).map(|entry| (entry.key.clone(), entry.flags)).collect()
}

async fn write(agent: Backend) {
    while IS_WRITING.get() {
        let key = format!("{TREE}{}/{}", rand::random_range(0..3), rand::random_range(0..3));
        // A recursive deletion can also begin above the tree.
        let start = &key[..rand::random_range(TREE.len() - 1..=key.len())];
        let (verb, key) = match rand::random_range(0..8) {
            0 => (KvVerb::DeleteTree, start),
            1 => (KvVerb::Delete, &*key),
            _ => (KvVerb::Set, &*key),
        };
        let change =
            KvChange { verb, key: key.into(), flags: rand::random(), ..KvChange::default() };
        // The followers must agree with the state whatever the outcome is.
        drop(probes::call(&agent, Action::Write(Write::Kv(change))).await);
        sleep(DELAY).await;
    }
}

/// Follows a change stream, and resumes it after each end, as a browser does.
async fn stream(name: &'static str, backend: Backend, consistency: Consistency) {
    let source = StreamSource::anonymous(backend, consistency);
    let mut last_id = 0;
    loop {
        if last_id == 0 {
            change_copy(name, Tree::clear);
        }
        let mut frames = std::pin::pin!(source.clone().keys(TREE.into(), last_id));
        while let Some(frame) = frames.next().await {
            let text = String::from_utf8_lossy(&frame);
            let field = |name| text.lines().find_map(|line| line.strip_prefix::<&str>(name));
            let data: serde_json::Value =
                serde_json::from_str(field("data: ").unwrap_or("{}")).expect("JSON");
            let key = Key::from(data["Key"].as_str().unwrap_or_default());
            change_copy(name, |copy| match field("event: ") {
                Some("put") => _ = copy.insert(key, data["Flags"].as_u64().expect("flags")),
                Some("delete") => _ = copy.remove(&key),
                Some("reset") => copy.clear(),
                _ => {}
            });
            last_id = field("id: ").map_or(last_id, |id| id.parse().expect("an index"));
        }
        sleep(DELAY).await;
    }
}

/// Copies the tree into another store, with the requests and commands of `kv_replication`.
async fn replicate(agent: Backend) {
    let mut store = Store::new();
    let of = ReplicatedKind::Keys(TREE.into());
    let mut seen = 0;
    let mut after = replication::Progress::default();
    let mut index = 0;
    loop {
        let view = store.reader().view();
        change_copy("the replica", |copy| *copy = tree_of(&view));
        let wait_ms = rpc::limits::COPY_WAIT.as_millis() as u64;
        let options =
            ReadOptions { min_index: seen, wait_ms, form: Form::Rows, ..ReadOptions::default() };
        // Most changes need several responses.
        let query = Query::Changes(Changes {
            of: of.clone(),
            after,
            bytes_max: 1,
            from: None,
            deletions: None,
        });
        let Ok(Response::Read(meta, Body::Rows(Rows::SourceChanges(changes)))) =
            probes::call(&agent, Action::Read(options, query)).await
        else {
            seen = 0;
            sleep(DELAY).await;
            continue;
        };
        let steps = replication::steps(&view, &of, "dc1", &changes, Timestamp::default());
        for command in steps.into_iter().flatten() {
            index += 1;
            drop(store.apply(index, &command.encode()));
        }
        store.publish();
        (after, seen) = (changes.progress, if changes.is_all { meta.index } else { 0 });
    }
}

/// Records a violation unless each follower becomes equal to the newest state in time.
pub fn require_equal(when: &str, limit: Duration) {
    let mut differing = Vec::new();
    for _ in 0..=limit.as_secs() {
        let state = tree_of(&truth::newest_state());
        differing = COPIES.with_borrow(|copies| {
            copies.iter().filter(|(_, copy)| **copy != state).map(|(name, _)| *name).collect()
        });
        if differing.is_empty() {
            return;
        }
        truth::check_for(Duration::from_secs(1));
    }
    world::with(|it| it.record_violation(format!("{differing:?} differ from the state {when}")));
}
