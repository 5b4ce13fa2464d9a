//! Tests of the names, permissions and renames of teams.

use model::{AclPolicy, AclToken, Intention};
use operator_api::MeshService;
use operator_api::teams::TeamState;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::access::{METHOD, owner_mark, policies, policy_changes, token_changes};
use super::rename::missing_denials;
use super::*;
use crate::node_access::AclChange;

/// Namespaces with few letters, so that they share beginnings and have hyphens everywhere.
const NAMESPACE: &str = "(a{28}|a{56})?[ab]([ab-]{0,4}[ab])?";
const NAME: &str = "(a{20}|a{50})?[ab]([ab._-]{0,4}[ab])?|sidecar-proxy|a\\.clusterset";

/// Returns a roster with the team `shop`, for which `api` is listed. `db` is reserved for machines.
pub(crate) fn roster(state: TeamState, uid: &str) -> Roster {
    let listed = json!([{"name": "api", "serviceAccounts": ["shop/api"]}, {"name": "db"}]);
    let listed: Vec<MeshService> = serde_json::from_value(listed).expect("services");
    let teams = [("shop".to_owned(), Team { uid: Some(uid.to_owned()), state })].into();
    Roster { is_declared: true, teams, listed }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn no_two_services_share_a_name(all in prop::collection::btree_set((NAMESPACE, NAME), 12)) {
        let names = Vec::from_iter(all.iter().map(|(team, name)| (team, qualify(team, name))));
        for (team, name) in &names {
            prop_assert!(owns(team, name) && is_qualified(name) && name.len() <= 63, "{name}");
            prop_assert!(!model::reserved::is_service_name(name));
            prop_assert_eq!(names.iter().filter(|it| it.1 == *name).count(), 1);
            for (other, _) in names.iter().filter(|it| it.0 != *team) {
                let proxy = format!("{name}-sidecar-proxy");
                prop_assert!(!proxy.starts_with(&service_prefix(other)), "{name} {other}");
                prop_assert!(!key_prefix(team).starts_with(&key_prefix(other)));
            }
        }
    }

    #[test]
    fn a_namespace_cannot_imitate_a_digest(long in "a{33,63}") {
        let prefix = service_prefix(&long);
        let label = prefix["team-".len()..].trim_matches('-');
        prop_assert_ne!(&service_prefix(label), &prefix);
    }
}

#[test]
fn names_are_stable_and_differ_from_ordinary_ones() {
    assert_eq!([qualify("c", "a-b"), qualify("b-c", "A")], ["team-c--a-b", "team-b-c--a"]);
    assert_eq!(qualify("a--b", "c.d"), "team--ab90827a2e56361a8fd77208d8--cd--713ff6c49e25");
    assert!(!owns("payments", "payments-db") && !is_qualified("team-payments-db"));
    assert_eq!(key_prefix("vault"), "concord/teams/vault/");
}

#[test]
fn references_are_relative_to_the_team() {
    let roster = roster(TeamState::Active, "1");
    for (reference, expected) in [
        ("db", Some("team-shop--db")),
        ("bank/db", Some("team-bank--db")),
        ("team-bank--db", Some("team-bank--db")),
        ("/db", Some("db")),
        ("api", Some("api")),
        ("bank/api", Some("team-bank--api")),
        ("*", Some("*")),
        ("bank/*", None),
        ("a/b/c", None),
        ("/", None),
    ] {
        assert_eq!(roster.resolve("shop", reference).ok().as_deref(), expected, "{reference}");
    }
}

#[test]
fn only_its_team_can_claim_a_qualified_name() {
    let roster = roster(TeamState::Withdrawn, "1");
    assert_eq!(roster.claim("shop", "db").as_deref(), Some("team-shop--db"));
    assert_eq!(roster.claim("other", "db").as_deref(), Some("db"));
    for (namespace, name) in
        [("shop", "team-bank--db"), ("other", "TEAM-shop--db"), ("other", "team-other--db")]
    {
        assert_eq!(roster.claim(namespace, name), None);
        assert_eq!(Roster::default().claim(namespace, name).as_deref(), Some(name));
    }
}

#[test]
fn permissions_pause_with_the_grant_and_end_with_the_namespace() {
    let active = roster(TeamState::Active, "1");
    let mut list = Vec::from_iter(policies(&active, "dc1").into_values());
    list.extend(policies(&active, "dc2").into_values().chain([AclPolicy::default()]));
    let token = |id: &str, datacenter| {
        let text = format!("{} {}", owner_mark(datacenter, "1"), owner_mark("dc1", "2"));
        json!({"AccessorID": id, "Description": text, "ServiceIdentities": [{"ServiceName": "a"}]})
    };
    let login = json!({"AuthMethod": METHOD, "Policies": [{"ID": "1"}]});
    let tokens = json!([token("own", "dc1"), token("remote", "dc2"), login, {}]);
    let tokens: Vec<AclToken> = serde_json::from_value(tokens).expect("tokens");
    let changes =
        |it: &Roster| (policy_changes(it, "dc1", &list), token_changes(it, "dc1", &tokens));
    assert_eq!(changes(&active), (Vec::new(), Vec::new()));

    let (policies, changed) = changes(&roster(TeamState::Withdrawn, "1"));
    let is_emptied =
        |it: &&AclChange<AclPolicy>| matches!(it, AclChange::Update(it) if it.rules.is_empty());
    assert_eq!(policies.iter().filter(is_emptied).count(), 4);
    assert!(matches!(&changed[..], [AclChange::Update(it)] if it.service_identities.is_empty()));

    let (policies, changed) = changes(&roster(TeamState::Active, "2"));
    assert!(matches!(policies[3..5], [AclChange::Delete(_), AclChange::Create(_)]));
    assert_eq!(changed, [AclChange::Delete("own".to_owned())]);
}

#[test]
fn a_rename_needs_each_denial_between_old_and_new_names() {
    let renames =
        [("a", "x"), ("b", "y")].map(|(old, new)| (old.to_owned(), new.to_owned())).into();
    let missing = |all: &[Value]| {
        let all: Vec<Intention> = serde_json::from_value(all.into()).expect("intentions");
        Vec::from_iter(missing_denials(&all, &renames))
    };
    let rule = |from: &str, to: &str, action: &str| json!({"SourceName": from, "DestinationName": to, "Action": action});
    assert_eq!(missing(&[rule("A", "b", "deny")]), ["A => y", "x => b", "x => y"]);
    assert!(missing(&[rule("a", "b", "allow"), rule("*", "*", "deny")]).is_empty());
    assert!(missing(&[rule("*", "b", "deny"), rule("*", "y", "deny")]).is_empty());
    let mut dry_run = rule("*", "y", "deny");
    dry_run["DryRun"] = json!(true);
    for weaker in [dry_run, rule("*", "y", "allow"), rule("*", "y", "")] {
        assert_eq!(missing(&[rule("*", "b", "deny"), weaker]), ["* => y"]);
    }
}
