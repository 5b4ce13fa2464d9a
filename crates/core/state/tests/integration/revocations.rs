//! Tests of the record of revocations: its bound, its start in an upgrade, and its use in restores.

use model::{ANONYMOUS_ACCESSOR, AclToken, Timestamp, Token};
use state::limits::REVOKED_GRANTS_MAX;
use state::{AclCommand, Command, Level, Outcome, RestoreChange, RestorePlan, RestoreStep, Store};

/// Store with the index of its log.
struct Cluster(Store, u64);

impl Cluster {
    /// Starts a cluster whose ACL system was created at the time `created`.
    fn start(level: Level, created: u64) -> Self {
        let mut cluster = Self(Store::new(), 0);
        cluster.apply(&Command::Checkpoint(level));
        cluster.put_at(ANONYMOUS_ACCESSOR, created);
        cluster
    }

    fn apply(&mut self, command: &Command) {
        self.1 += 1;
        assert_eq!(self.0.apply(self.1, &command.encode()), Outcome::Bool(true));
        self.0.publish();
    }

    fn put_at(&mut self, name: &str, created: u64) {
        let token = AclToken {
            accessor_id: name.to_owned(),
            secret_id: Token::new(name),
            create_time: Timestamp(created),
            ..AclToken::default()
        };
        self.apply(&Command::Acl(AclCommand::PutToken(token.into())));
    }

    fn put(&mut self, name: &str) {
        self.put_at(name, 0);
    }

    fn delete(&mut self, name: &str) {
        self.apply(&Command::Acl(AclCommand::DeleteTokens(vec![name.to_owned()])));
    }

    fn save(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.0.reader().view().snapshot().write_to(&mut bytes).expect("memory takes it");
        bytes
    }

    fn restore(&mut self, snapshot: &[u8]) {
        let chunk = RestoreStep::Chunk { number: 0, bytes: snapshot.to_vec().into() };
        for step in [RestoreStep::Begin, chunk, RestoreStep::Replace(RestorePlan::default())] {
            self.apply(&Command::Restore(RestoreChange { id: 1, step }));
        }
    }

    fn has(&self, name: &str) -> bool {
        self.0.reader().view().acl_token(name).is_some()
    }

    fn was_deleted(&self, name: &str) -> bool {
        self.0.reader().view().was_token_deleted(&Token::new(name), false)
    }
}

#[test]
fn only_a_deletion_is_recorded_and_a_new_token_with_its_secret_ends_it() {
    let mut cluster = Cluster::start(Level::REVOCATIONS, 1);
    let empty = cluster.save();
    for name in ["deleted", "dropped", "again"] {
        cluster.put(name);
    }
    cluster.delete("deleted");
    cluster.delete("again");
    let without = cluster.save();
    cluster.put("again");
    for snapshot in [without, empty] {
        cluster.restore(&snapshot);
        let deleted = ["deleted", "dropped", "again", "unknown"].map(|it| cluster.was_deleted(it));
        assert_eq!(deleted, [true, false, false, false]);
    }
}

#[test]
fn a_full_record_forgets_the_oldest_deletions_but_revives_none() {
    let mut cluster = Cluster::start(Level::REVOCATIONS, 1);
    cluster.put("leaked");
    cluster.put("kept");
    let snapshot = cluster.save();
    cluster.delete("leaked");
    for number in 0..REVOKED_GRANTS_MAX {
        cluster.put(&number.to_string());
        cluster.delete(&number.to_string());
    }
    let recorded = (0..REVOKED_GRANTS_MAX).filter(|it| cluster.was_deleted(&it.to_string()));
    assert_eq!(recorded.min(), Some(REVOKED_GRANTS_MAX / 2 - 1));
    assert!(!cluster.was_deleted("leaked"));
    cluster.restore(&snapshot);
    assert_eq!([cluster.has("leaked"), cluster.has("kept")], [false, true]);
}

#[test]
fn a_deletion_before_the_upgrade_only_affects_snapshots_of_the_same_data() {
    let [mut cluster, mut other] = [1, 2].map(|it| Cluster::start(Level::LINEAGE, it));
    cluster.put("leaked");
    other.put("foreign");
    let snapshot = cluster.save();
    cluster.delete("leaked");
    assert!(!cluster.was_deleted("leaked"), "a replay must produce the same state");
    cluster.apply(&Command::Checkpoint(Level::REVOCATIONS));
    cluster.restore(&snapshot);
    assert!(!cluster.has("leaked") && !cluster.was_deleted("leaked"), "it may have been dropped");
    cluster.restore(&other.save());
    assert!(cluster.has("foreign"));
}

#[test]
fn a_snapshot_carries_the_record_into_new_servers() {
    let mut old = Cluster::start(Level::REVOCATIONS, 1);
    old.put("leaked");
    let earlier = old.save();
    old.delete("leaked");
    let mut new = Cluster::start(Level::REVOCATIONS, 2);
    new.restore(&old.save());
    new.restore(&earlier);
    assert!(!new.has("leaked"));
}
