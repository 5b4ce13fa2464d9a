//! Tests of indexes and fencing tokens in restores: only the tokens follow the clock.

use model::{
    ConfigEntry, DataId, EntryKind, KvChange, KvVerb, Registration, Session, SessionId, Timestamp,
};
use serde_json::json;
use state::{
    Command, Level, Outcome, PutConfigEntry, PutDataId, RestoreChange, RestorePlan, RestoreStep,
    Store,
};

const SESSION: &str = "11111111-2222-3333-4444-55555555555a";
const TICKS_PER_DAY: u64 = 86_400 * 100_000;

/// Store with the index of its log.
struct Cluster(Store, u64);

impl Cluster {
    /// Starts a cluster with a session, and with an external node, which needs a standby.
    fn start(level: Level, data: u64) -> Self {
        let mut cluster = Self(Store::new(), 0);
        let node = json!({"Node": "n1", "Address": "a", "Datacenter": "dc1",
            "NodeMeta": {"external-node": "true"}});
        let node: Registration = serde_json::from_value(node).expect("a registration");
        let id = SessionId::from(SESSION);
        let datacenter = "dc1".to_owned();
        for command in [
            Command::Checkpoint(level),
            Command::PutDataId(PutDataId { datacenter, id: DataId(data), ..PutDataId::default() }),
            Command::Register(node),
            Command::SessionCreate(Session { id, node: "n1".into(), ..Session::default() }),
        ] {
            assert_eq!(cluster.apply(&command), Outcome::Bool(true));
        }
        cluster
    }

    fn apply(&mut self, command: &Command) -> Outcome {
        self.1 += 1;
        let outcome = self.0.apply(self.1, &command.encode());
        self.0.publish();
        outcome
    }

    /// Lets other writes pass.
    fn skip(&mut self, writes: u64) {
        self.1 += writes;
        self.0.advance(self.1);
        self.0.publish();
    }

    /// Locks a new key, and returns the fencing token.
    fn lock(&mut self) -> u64 {
        let (key, session) = (self.0.index().to_string().as_str().into(), SESSION.into());
        let change = KvChange { verb: KvVerb::Lock, key, session, ..KvChange::default() };
        match self.apply(&Command::KvChange(change)) {
            Outcome::Locked { token } => token,
            other => panic!("{other:?}"),
        }
    }

    fn save(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.0.reader().view().snapshot().write_to(&mut bytes).expect("memory takes it");
        bytes
    }

    /// Restores a snapshot this many days after the start of 2025.
    fn restore(&mut self, snapshot: &[u8], day: u64) {
        let time = Timestamp((1_735_689_600 + day * 86_400) * 1_000_000_000);
        let plan = RestorePlan { time, ..RestorePlan::default() };
        let chunk = RestoreStep::Chunk { number: 0, bytes: snapshot.to_vec().into() };
        for step in [RestoreStep::Begin, chunk, RestoreStep::Replace(plan)] {
            let outcome = self.apply(&Command::Restore(RestoreChange { id: time.0, step }));
            assert_eq!(outcome, Outcome::Bool(true));
        }
    }
}

fn new_servers(snapshot: &[u8], day: u64) -> Cluster {
    let mut cluster = Cluster::start(Level::SUPPORTED, 100 + day);
    cluster.restore(snapshot, day);
    cluster
}

#[test]
fn indexes_continue_after_the_higher_one_and_tokens_follow_the_clock() {
    for (saved, live, next) in [(500, 0, 505), (0, 500, 507)] {
        let mut lost = Cluster::start(Level::SUPPORTED, 1);
        lost.skip(saved);
        let mut cluster = Cluster::start(Level::SUPPORTED, 2);
        cluster.skip(live);
        cluster.restore(&lost.save(), 700);
        assert_eq!(cluster.0.index(), next);
        assert_eq!(cluster.lock(), 700 * TICKS_PER_DAY + 1);
    }
}

#[test]
fn tokens_grow_each_time_that_new_servers_restore_the_same_snapshot() {
    let mut cluster = Cluster::start(Level::SUPPORTED, 1);
    let snapshot = cluster.save();
    for day in 700..703 {
        cluster.skip(1_000_000);
        let highest = cluster.lock();
        cluster = new_servers(&snapshot, day);
        assert!(cluster.lock() > highest);
        assert_eq!(cluster.0.index(), 8);
    }
}

#[test]
fn a_clock_that_went_back_yields_to_the_tokens_of_the_cluster_and_of_the_snapshot() {
    let old = Cluster::start(Level::SUPPORTED, 1).save();
    let mut cluster = new_servers(&old, 700);
    let highest = cluster.lock();
    assert!(new_servers(&cluster.save(), 1).lock() > highest);
    cluster.restore(&old, 1);
    assert!(cluster.lock() > highest);
    assert_eq!(cluster.0.index(), 12);
}

#[test]
fn old_logs_jump_as_before_and_such_a_cluster_keeps_its_indexes() {
    let old = Cluster::start(Level::KEY_HISTORY_TIMES, 1).save();
    let mut cluster = Cluster::start(Level::KEY_HISTORY_TIMES, 2);
    cluster.restore(&old, 700);
    let jumped = 700 * TICKS_PER_DAY;
    assert_eq!((cluster.0.index(), cluster.lock()), (jumped, jumped + 1));
    cluster.apply(&Command::Checkpoint(Level::SUPPORTED));
    assert_eq!(cluster.lock(), jumped + 3);
    let later = cluster.save();
    cluster.restore(&old, 701);
    assert_eq!((cluster.0.index(), cluster.lock()), (jumped + 6, 701 * TICKS_PER_DAY + 1));
    let mut recovered = new_servers(&later, 702);
    assert_eq!((recovered.0.index(), recovered.lock()), (jumped + 4, 702 * TICKS_PER_DAY + 1));
}

#[test]
fn a_server_that_receives_a_raft_snapshot_issues_the_same_tokens() {
    let mut leader = new_servers(&Cluster::start(Level::SUPPORTED, 1).save(), 700);
    let mut bytes = Vec::new();
    leader.0.snapshot().write_to(&mut bytes).expect("memory takes it");
    let mut follower = Cluster(Store::new(), leader.1);
    follower.0.restore(bytes.as_slice()).expect("it is whole");
    assert_eq!(follower.lock(), leader.lock());
}

#[test]
fn a_repeated_drill_stays_in_standby_although_no_index_was_skipped() {
    let production = Cluster::start(Level::SUPPORTED, 1).save();
    let mut drill = new_servers(&production, 700);
    assert_eq!(drill.0.index(), drill.1);
    drill.restore(&production, 701);
    assert!(drill.0.reader().view().standby().is_some());
}

#[test]
fn a_denial_in_new_servers_outlasts_an_older_snapshot_with_a_higher_index() {
    let mut lost = Cluster::start(Level::SUPPORTED, 1);
    let token = model::AclToken {
        accessor_id: model::ANONYMOUS_ACCESSOR.to_owned(),
        create_time: Timestamp(1),
        ..model::AclToken::default()
    };
    lost.apply(&Command::Acl(state::AclCommand::PutToken(token.into())));
    let first = lost.save();
    lost.skip(1000);
    let mut cluster = new_servers(&first, 700);
    let (kind, sources) =
        (EntryKind::ServiceIntentions, json!({"Sources": [{"Name": "web", "Action": "deny"}]}));
    let entry = ConfigEntry::from_fields(kind, "db", &sources).expect("an entry");
    cluster.apply(&Command::PutConfigEntry(PutConfigEntry { entry, cas: None }));
    cluster.restore(&lost.save(), 701);
    assert!(cluster.0.reader().view().config_entry(kind, "db").is_some());
    assert_eq!(cluster.0.index(), 1006);
}

#[test]
fn compare_and_set_accepts_the_index_of_a_read_after_a_restore() {
    let change = |verb, key: &str, index| {
        let value = model::Blob::new(format!("{index}").into_bytes());
        Command::KvChange(KvChange { verb, key: key.into(), index, value, ..KvChange::default() })
    };
    // Older servers apply the same commands until the level is raised.
    for (level, is_accepted) in [(Level::SUPPORTED, true), (Level::KEY_HISTORY_TIMES, false)] {
        let mut cluster = Cluster::start(level, 1);
        for key in ["a", "b", "c"] {
            cluster.apply(&change(KvVerb::Set, key, 0));
        }
        let (modified, snapshot) = (cluster.0.index(), cluster.save());
        cluster.restore(&snapshot, 1);
        let read = cluster.0.reader().view().index_of(state::Source::Key(&"a".into()));
        for (verb, key, index, expected) in [
            (KvVerb::Cas, "a", read - 1, false),
            (KvVerb::Cas, "a", read, is_accepted),
            (KvVerb::Cas, "a", read, false),
            (KvVerb::DeleteCas, "a", read, false),
            (KvVerb::DeleteCas, "b", read, is_accepted),
            (KvVerb::Cas, "b", read, false),
            (KvVerb::Cas, "c", modified, true),
        ] {
            let outcome = cluster.apply(&change(verb, key, index));
            assert_eq!(outcome, Outcome::Bool(expected), "{level:?} {verb:?} {key} {index}");
        }
    }
}
