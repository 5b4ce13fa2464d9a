//! Tests of the plan of a restore while servers of an earlier version are in the cluster.

use model::{ConfigEntry, DataId, EntryKind, Registration};
use state::{DeleteConfigEntry, Outcome, PutConfigEntry, PutDataId, Store};

use super::*;

/// Returns a state whose entry of exports was deleted, and snapshots from before and after that.
fn withdrawn(level: Level) -> (Arc<View>, [Snapshot; 2]) {
    let (kind, name) = (EntryKind::ExportedServices, "default".to_owned());
    let fields = serde_json::json!({"Services": [{"Name": "db", "Consumers": [{"Peer": "west"}]}]});
    let entry = ConfigEntry::from_fields(kind, &name, &fields).unwrap();
    let node = serde_json::json!({"Node": "n1", "Datacenter": "dc1", "Address": "127.0.0.1"});
    let id = PutDataId { datacenter: "dc1".to_owned(), id: DataId(1), ..PutDataId::default() };
    let commands = [
        Command::Checkpoint(level),
        Command::PutDataId(id),
        Command::Register(serde_json::from_value::<Registration>(node).unwrap()),
        Command::PutConfigEntry(PutConfigEntry { entry, cas: None }),
    ];
    let mut store = Store::new();
    for (index, command) in (1..).zip(commands) {
        assert_eq!(store.apply(index, &command.encode()), Outcome::Bool(true));
    }
    let before = store.snapshot();
    store.apply(
        9,
        &Command::DeleteConfigEntry(DeleteConfigEntry { kind, name, cas: None }).encode(),
    );
    store.publish();
    (store.reader().view(), [before, store.snapshot()])
}

fn planner(revives: bool, revived: &[&str]) -> Planner {
    let revived = revived.iter().map(|it| (*it).to_owned()).collect();
    Planner {
        options: RestoreOptions { revives, ..RestoreOptions::default() },
        selection: RestoreSelection { revived, is_dry_run: false },
        token: Token::default(),
        settings: AclSettings::off(),
        agent_tokens: Arc::default(),
        remote_tokens: Vec::new(),
        servers: Vec::new(),
    }
}

#[test]
fn below_its_level_a_restore_that_would_undo_a_restriction_is_refused() {
    const EXPORTS: &str = "config-entry/exported-services/default";
    let (live, [before, _]) = withdrawn(Level::RETAINED_EDITS);
    let (plan, report) = planner(false, &[]).plan(&live, &before, &[]).unwrap();
    assert_eq!((plan.level(), report.revoked_count), (Level::RETAINED_EDITS, 1));

    let (live, [before, after]) = withdrawn(Level::FENCING_OFFSET);
    let refused = |planner: Planner| planner.plan(&live, &before, &[]).unwrap_err().to_string();
    assert!(refused(planner(false, &[])).contains(EXPORTS));
    assert!(refused(planner(false, &[EXPORTS])).contains("single objects"));
    for (revives, snapshot) in [(true, &before), (false, &after)] {
        let (plan, report) = planner(revives, &[]).plan(&live, snapshot, &[]).unwrap();
        assert_eq!((plan.level(), report.revived), (Level::REVOCATIONS, revives));
    }
}
