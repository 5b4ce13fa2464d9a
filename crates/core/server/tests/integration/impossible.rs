//! Names that can never match and numbers that can never work: writes refuse them, and stored rows
//! keep them.

use model::{ConfigEntry, EntryKind, Keyword as _, Timestamp};
use serde_json::{Value, json};
use server::acl::{Caller, write};
use server::request::acl::AclWrite;
use server::request::{ErrorKind, MeshWrite, QueryChange, RequestError, Write};
use server::validity::invalid_rows;
use state::{Command, PutConfigEntry};

use crate::common::Fixture;
use crate::permitted_requests::{SESSION, caller, from};

/// Each place of a service name in a config entry, as `@`: kind, name and fields.
const SERVICE_NAMES: &str = r#"
    service-intentions  @   {"Sources": [{"Name": "a", "Action": "deny"}]}
    service-intentions  a   {"Sources": [{"Name": "@", "Action": "deny"}]}
    service-intentions  a   {"Sources": [{"Name": "@", "Peer": "p", "Action": "deny"}]}
    service-defaults    @   {}
    service-defaults    a   {"UpstreamConfig": {"Overrides": [{"Name": "@"}]}}
    service-resolver    @   {}
    service-resolver    a   {"Redirect": {"Service": "@"}}
    service-resolver    a   {"Failover": {"*": {"Service": "@"}}}
    service-resolver    a   {"Failover": {"*": {"Targets": [{"Service": "@"}]}}}
    service-router      @   {}
    service-router      a   {"Routes": [{"Destination": {"Service": "@"}}]}
    service-splitter    @   {"Splits": [{"Weight": 100}]}
    service-splitter    a   {"Splits": [{"Weight": 100, "Service": "@"}]}
    ingress-gateway     @   {}
    ingress-gateway     a   {"Listeners": [{"Port": 80, "Protocol": "http", "Services": [{"Name": "@"}]}]}
    terminating-gateway @   {}
    terminating-gateway a   {"Services": [{"Name": "@"}]}
    api-gateway         @   {"Listeners": [{"Name": "a", "Port": 80, "Protocol": "http"}]}
    http-route          a   {"Rules": [{"Services": [{"Name": "@"}]}]}
    http-route          a   {"Rules": [{"Filters": {"Mirrors": [{"Name": "@"}]}}]}
    tcp-route           a   {"Services": [{"Name": "@"}]}
    exported-services   default {"Services": [{"Name": "@", "Consumers": [{"Peer": "p"}]}]}"#;

/// Other settings: a possible value, an impossible one, and their place as above.
const SETTINGS: &str = r#"
    p|p |service-intentions a {"Sources": [{"Name": "b", "Peer": "@", "Action": "deny"}]}
    p|*|service-intentions a {"Sources": [{"Name": "b", "Peer": "@", "Action": "deny"}]}
    PROPFIND|GET, POST|service-intentions a {"Sources": [{"Name": "b", "Permissions": [{"Action": "deny", "HTTP": {"Methods": ["@"]}}]}]}
    :authority|x-user:|service-intentions a {"Sources": [{"Name": "b", "Permissions": [{"Action": "deny", "HTTP": {"Header": [{"Name": "@", "Present": true}]}}]}]}
    100, "Service": "c"}, {"Weight": 0|110, "Service": "c"}, {"Weight": -10|service-splitter a {"Splits": [{"Weight": @}]}
    http|http |service-defaults a {"Protocol": "@"}
    65535|65536|service-defaults a {"Destination": {"Addresses": ["a.example"], "Port": @}}
    10.0.0.1|10.0.0.0/8|service-defaults a {"Destination": {"Addresses": ["@"], "Port": 80}}
    100|101|service-defaults a {"UpstreamConfig": {"Defaults": {"PassiveHealthCheck": {"MaxEjectionPercent": @}}}}
    /a|a|service-defaults a {"RateLimits": {"InstanceLevel": {"Routes": [{"PathPrefix": "@", "RequestsPerSecond": 1}]}}}
    80|80000|proxy-defaults global {"Config": {"protocol": "http"}, "Expose": {"Paths": [{"Path": "/", "ListenerPort": 1, "LocalPathPort": @}]}}
    dc-2|DC2|service-resolver a {"Redirect": {"Datacenter": "@"}}
    dc_2|dc2,dc3|service-resolver a {"Failover": {"*": {"Datacenters": ["@"]}}}
    8|7|service-resolver a {"LoadBalancer": {"Policy": "ring_hash", "RingHashConfig": {"MinimumRingSize": 8, "MaximumRingSize": @}}}
    GET|*|service-router a {"Routes": [{"Match": {"HTTP": {"Methods": ["@"]}}}]}
    /a|/a?b|service-router a {"Routes": [{"Match": {"HTTP": {"PathExact": "@"}}}]}
    503|5|service-router a {"Routes": [{"Destination": {"RequestTimeout": "-1s", "RetryOnStatusCodes": [@]}}]}
    1|0|ingress-gateway a {"Listeners": [{"Port": @, "Protocol": "http", "Services": [{"Name": "*"}]}]}
    TLSv1_3|TLSv1_1|ingress-gateway a {"TLS": {"Enabled": true, "TLSMinVersion": "TLSv1_2", "TLSMaxVersion": "@"}}
    0|-1|http-route a {"Rules": [{"Services": [{"Name": "b", "Weight": @}]}]}
    g| g|tcp-route a {"Parents": [{"Kind": "api-gateway", "Name": "@"}]}
    p|p |exported-services default {"Services": [{"Name": "*", "Consumers": [{"Peer": "@"}]}]}
    p|p |sameness-group a {"Members": [{"Peer": "@"}]}
    https://a/b|a/b|jwt-provider a {"JSONWebKeySet": {"Remote": {"URI": "@"}}}
    0|-1|jwt-provider a {"JSONWebKeySet": {"Local": {"Filename": "a"}}, "ClockSkewSeconds": @}"#;

const IMPOSSIBLE_NAMES: [&str; 6] = [
    "billing ",
    " billing",
    "billing\u{a0}",
    "\u{feff}billing",
    "default/web",
    "default/default/web",
];

fn entry(place: &str, value: &str) -> ConfigEntry {
    let (kind, rest) = place.trim().split_once(' ').expect("a kind");
    let (name, fields) = rest.trim().split_once(' ').expect("a name");
    let kind = EntryKind::ALL.iter().find(|it| it.as_str() == kind).expect("a known kind");
    let fields: Value = serde_json::from_str(&fields.replace('@', value)).expect("JSON");
    ConfigEntry::from_fields(*kind, &name.replace('@', value), &fields).expect("an entry")
}

fn put(place: &str, value: &str) -> Write {
    MeshWrite::PutEntry { entry: entry(place, value), cas: None }.into()
}

fn fixture() -> Fixture {
    let mut fixture = Fixture::new();
    let defaults = put(r#"proxy-defaults global {"Config": {"protocol": "http"}}"#, "");
    fixture.write(&defaults).expect("written");
    fixture
}

/// Returns all writes that contain the name of a service.
fn writes_naming(name: &str) -> Vec<Write> {
    let mut writes = Vec::from_iter(SERVICE_NAMES.lines().skip(1).map(|place| put(place, name)));
    writes.extend(intentions_naming(name));
    let query = json!({"ID": SESSION, "Name": "q", "Service": {"Service": name}});
    writes.push(Write::PreparedQuery(Box::new(QueryChange::Create(from(query)))));
    writes
}

fn intentions_naming(name: &str) -> Vec<Write> {
    let writes = [(name, "a"), ("a", name)].map(|(source, destination)| {
        let mut it =
            json!({"SourceName": source, "DestinationName": destination, "Action": "deny"});
        let exact = MeshWrite::PutIntention(from(it.clone()));
        it["ID"] = SESSION.into();
        [exact.into(), MeshWrite::CreateIntention(from(it)).into()]
    });
    writes.into_iter().flatten().collect()
}

#[track_caller]
fn assert_refused<T>(result: Result<T, RequestError>, case: impl std::fmt::Debug) {
    let error = result.err().unwrap_or_else(|| panic!("accepted: {case:?}"));
    assert_eq!(error.kind, ErrorKind::BadRequest, "{case:?}: {error}");
}

#[test]
fn a_name_that_can_never_match_is_refused_in_each_place() {
    for write in IMPOSSIBLE_NAMES.into_iter().flat_map(writes_naming) {
        assert_refused(fixture().write(&write), &write);
    }
    for write in intentions_naming("prod/web") {
        assert_refused(fixture().write(&write), &write);
    }
    // Intentions have their own error for patterns.
    for write in writes_naming("web-*") {
        assert!(fixture().write(&write).is_err(), "{write:?}");
    }
}

#[test]
fn unusual_names_and_all_names_of_registered_services_are_accepted() {
    for write in ["web", "Wéb api", "default", "default-web"].into_iter().flat_map(writes_naming) {
        assert_eq!(fixture().write(&write), Ok(true), "{write:?}");
    }
    for name in ["billing ", "default/web", "prod/web"] {
        for write in writes_naming(name) {
            let mut fixture = fixture();
            let service = json!({"Node": "n1", "Address": "a", "Service": {"Service": name}});
            fixture.register(service).expect("registered");
            assert_eq!(fixture.write(&write), Ok(true), "{write:?}");
            assert_eq!(invalid_rows(&fixture.reader.view()).count(), 0);
        }
    }
}

#[test]
fn the_result_does_not_reveal_a_hidden_service() {
    let mut fixture = fixture();
    let service = json!({"Node": "n1", "Address": "a", "Service": {"Service": "prod/web"}});
    fixture.register(service).expect("registered");
    let write = &intentions_naming("prod/web")[0];
    assert_refused(fixture.prepare(&caller(["intention:write:a"]), write), write);
}

#[test]
fn a_setting_that_can_never_work_is_refused() {
    for line in SETTINGS.lines().skip(1) {
        let [possible, impossible, place] = line.trim().split('|').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        assert_eq!(fixture().write(&put(place, possible)), Ok(true), "{line}");
        assert_refused(fixture().write(&put(place, impossible)), line);
    }
}

#[test]
fn only_a_template_can_compute_its_datacenters() {
    let write = |kind: &str, datacenter: &str| {
        let service = json!({"Service": "a", "Failover": {"Datacenters": [datacenter]}});
        let query =
            json!({"ID": SESSION, "Name": "q", "Template": {"Type": kind}, "Service": service});
        fixture().write(&Write::PreparedQuery(Box::new(QueryChange::Create(from(query)))))
    };
    assert_eq!(write("name_prefix_match", "dc${name.suffix}"), Ok(true));
    assert_refused(write("name_prefix_match", "dc2 "), "template");
    assert_refused(write("", "dc${name.suffix}"), "query");
}

#[test]
fn access_cannot_be_limited_to_an_impossible_datacenter() {
    let (fixture, new_id) = (fixture(), || SESSION.to_owned());
    let context =
        write::Context { now: Timestamp(1), new_id: &new_id, reset_index: 0, datacenter: "dc1" };
    let admin =
        Caller::with_rules(&["acl = \"write\"".to_owned()], "", acl::Default::Deny).unwrap();
    for name in ["dc1", "DC1", "dc1 ", "dc1,dc2", "*"] {
        let mut writes = vec![AclWrite::Policy(from(json!({"Name": "a", "Datacenters": [name]})))];
        for mut owner in [
            json!({"ServiceIdentities": [{"ServiceName": "a", "Datacenters": [name]}]}),
            json!({"NodeIdentities": [{"NodeName": "a", "Datacenter": name}]}),
            json!({"TemplatedPolicies": [{"TemplateName": "builtin/dns", "Datacenters": [name]}]}),
        ] {
            writes.push(AclWrite::CreateToken { token: from(owner.clone()), ttl: 0 });
            owner["Name"] = "a".into();
            writes.push(AclWrite::Role(from(owner)));
        }
        for change in writes {
            let result = write::prepare(&fixture.reader.view(), &admin, &change, &context);
            if name == "dc1" {
                assert!(result.is_ok(), "{result:?}");
            } else {
                assert_refused(result, &change);
            }
        }
    }
}

#[test]
fn stored_rows_are_reported_do_not_block_other_changes_and_can_be_deleted() {
    let mut fixture = fixture();
    let sources = |names: &[&str]| {
        let all = Value::from_iter(names.iter().map(|it| json!({"Name": it, "Action": "deny"})));
        format!(r#"service-intentions db {{"Sources": {all}}}"#)
    };
    // Replication proposes such commands.
    for entry in [entry(&sources(&["default/web", "a "]), ""), entry("service-defaults @ {}", "b ")]
    {
        fixture.apply(&Command::PutConfigEntry(PutConfigEntry { entry, cas: None }).encode());
    }
    let reported = |fixture: &Fixture| {
        Vec::from_iter(invalid_rows(&fixture.reader.view()).map(|it| it.names.join("/")))
    };
    assert_eq!(reported(&fixture), ["service-defaults/b ", "service-intentions/db"]);
    let view = fixture.reader.view();
    assert!(invalid_rows(&view).all(|it| !it.is_visible_to(&caller(["operator:read"]))));

    assert_eq!(fixture.write(&put(&sources(&["web", "default/web"]), "")), Ok(true));
    assert_refused(fixture.write(&put(&sources(&["default/web", "c "]), "")), "a new name");
    let (source, destination) = ("default/web".to_owned(), "db".to_owned());
    let (kind, name) = (EntryKind::ServiceDefaults, "b ".to_owned());
    for write in [
        MeshWrite::DeleteExactIntention { source, destination },
        MeshWrite::DeleteEntry { kind, name, cas: None },
    ] {
        assert_eq!(fixture.write(&write.into()), Ok(true));
    }
    assert_eq!(reported(&fixture), [""; 0]);
    assert_eq!(fixture.reader.view().intentions_to("db").len(), 1);
}
