//! A restore in the same cluster keeps the edits that took access away, and undoes the others.

use serde_json::{Value, json};
use tests::eventually;
use tests::jwt::Signer;

use super::restores::{delete, own, remove, save, text, try_restore};
use super::{Guarded, LIMIT, MANAGEMENT};

const MESH: &str = "-hcl=connect { enabled = true }";

/// Restores a snapshot. Returns the sorted selectors of the objects that are listed as revoked.
#[track_caller]
fn restore(agent: &Guarded, query: &str, snapshot: &[u8]) -> Vec<String> {
    let response = try_restore(agent, MANAGEMENT, query, snapshot);
    assert_eq!(response.status, 200, "{}", response.text());
    let report: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let lists = ["Revoked", "RevokedSettings"].map(|it| report[it].as_array());
    let selector = |it: &Value| format!("{}/{}", text(it, "Kind"), text(it, "ID"));
    sorted(lists.into_iter().flatten().flatten().map(selector))
}

fn sorted(all: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut all = Vec::from_iter(all);
    all.sort();
    all
}

#[track_caller]
fn assert_refused(agent: &Guarded, query: &str, snapshot: &[u8], cause: &str) {
    let response = try_restore(agent, MANAGEMENT, query, snapshot);
    assert!(response.status == 400 && response.text().contains(cause), "{}", response.text());
}

/// Writes the fields of the entry `KIND/NAME`, or deletes it if they are `null`.
fn write(agent: &Guarded, entry: &str, fields: &Value) {
    if fields.is_null() {
        return remove(agent, &format!("config/{entry}"));
    }
    let (kind, name) = entry.split_once('/').expect("a kind and a name");
    let mut body = fields.clone();
    body["Kind"] = kind.into();
    if kind != "mesh" {
        body["Name"] = name.into();
    }
    agent.manage("PUT", "config", &body);
}

/// Returns an entry without its indexes and its status; `null` if it does not exist.
fn read(agent: &Guarded, entry: &str) -> Value {
    let response = agent.call("GET", &format!("config/{entry}"), MANAGEMENT, &Value::Null);
    if response.status == 404 {
        return Value::Null;
    }
    let mut found = response.json();
    let fields = found.as_object_mut().expect("an entry");
    fields.retain(|name, _| !name.ends_with("Index") && !["Status", "Hash"].contains(&&**name));
    found
}

fn method(name: &str, signers: &[&Signer]) -> Value {
    let keys = Vec::from_iter(signers.iter().map(|it| &it.public_key));
    let config = json!({"JWTValidationPubKeys": keys, "ClaimMappings": {"sub": "user"}});
    json!({"Name": name, "Type": "jwt", "Config": config})
}

fn log_in(agent: &Guarded, method: &str, signer: &Signer, user: &str) -> Option<String> {
    let jwt = signer.sign(&json!({"sub": user, "nbf": 1, "exp": 9_000_000_000_u64}));
    let body = json!({"AuthMethod": method, "BearerToken": jwt});
    let response = agent.call("POST", "acl/login", "", &body);
    (response.status == 200).then(|| text(&response.json(), "SecretID"))
}

#[test]
fn a_dropped_user_and_a_replaced_key_stay_out_until_each_is_revived() {
    let agent = Guarded::start();
    let [leaked, fresh] = [(); 2].map(|()| Signer::new());
    let rule = |method: &str, selector: &str| json!({"AuthMethod": method, "Selector": selector, "BindType": "service", "BindName": "web"});
    let [staff, _, widened] = ["staff", "keyed", "widened"].map(|name| {
        agent.manage("PUT", "acl/auth-method", &method(name, &[&leaked]));
        text(&agent.manage("PUT", "acl/binding-rule", &rule(name, r#"value.user != "eve""#)), "ID")
    });
    let deleted = log_in(&agent, "staff", &leaked, "ann").expect("a token");
    let snapshot = save(&agent);
    delete(&agent, &deleted);
    agent.manage(
        "PUT",
        &format!("acl/binding-rule/{staff}"),
        &rule("staff", r#"value.user == "ann""#),
    );
    agent.manage("PUT", "acl/auth-method/keyed", &method("keyed", &[&fresh]));
    agent.manage("PUT", &format!("acl/binding-rule/{widened}"), &rule("widened", ""));
    agent.manage("PUT", "acl/auth-method/widened", &method("widened", &[&leaked, &fresh]));
    let logins = || {
        [
            ("staff", &leaked, "ann"),
            ("staff", &leaked, "bob"),
            ("keyed", &leaked, "ann"),
            ("keyed", &fresh, "ann"),
            ("widened", &leaked, "eve"),
            ("widened", &fresh, "ann"),
        ]
        .map(|(method, signer, user)| log_in(&agent, method, signer, user).is_some())
    };

    for _ in 0..2 {
        let listed = restore(&agent, "", &snapshot);
        assert_eq!(logins(), [true, false, false, true, false, false]);
        assert_eq!(listed[..2], ["auth-method/keyed".to_owned(), format!("binding-rule/{staff}")]);
        assert_eq!(listed.len(), 3);
    }
    let dir = tempfile::tempdir().expect("a folder");
    let file = dir.path().join("backup.snap");
    std::fs::write(&file, &snapshot).expect("written");
    let (token, only) =
        (format!("-token={MANAGEMENT}"), format!("-revive-only=binding-rule/{staff}"));
    let run = |flag: &str| {
        agent.0.output_of(&["snapshot", "restore", &token, flag, &only, &file.to_string_lossy()])
    };
    agent.manage("PUT", "kv/later", &json!(1));
    let output = run("-dry-run");
    assert!(["Dry run", &staff, "keyed"].iter().all(|it| output.contains(it)), "{output}");
    assert_eq!(std::fs::read_dir(dir.path()).expect("a folder").count(), 1, "it saves no copy");
    assert_refused(&agent, "&revive-only=auth-method/staff", &snapshot, "is not among");
    assert_refused(&agent, "&revive-only=auth-method/keyed&revive", &snapshot, "either");
    assert_eq!((logins()[1], &agent.get("kv/later")[0]["Key"]), (false, &json!("later")));

    let output = run("-no-backup");
    assert!(output.contains("(2) stays revoked"), "{output}");
    assert_eq!(logins(), [true, true, false, true, false, false]);
    assert_eq!(own(&agent, &deleted).status, 403);
    assert_eq!(restore(&agent, "&revive", &snapshot).len(), 2);
    assert_eq!(logins(), [true, true, true, false, false, false]);
}

#[test]
fn a_token_is_only_revived_together_with_its_auth_method() {
    let (agent, signer) = (Guarded::start(), Signer::new());
    agent.manage("PUT", "acl/auth-method", &method("staff", &[&signer]));
    let rule = json!({"AuthMethod": "staff", "BindType": "service", "BindName": "web"});
    agent.manage("PUT", "acl/binding-rule", &rule);
    let tokens = ["ann", "bob"].map(|it| log_in(&agent, "staff", &signer, it).expect("a token"));
    let only =
        format!("&revive-only=token/{}", text(&own(&agent, &tokens[0]).json(), "AccessorID"));
    let snapshot = save(&agent);
    remove(&agent, "acl/auth-method/staff");

    assert_refused(&agent, &only, &snapshot, "cannot be revived alone");
    assert_eq!(
        restore(&agent, &format!("{only}&revive-only=auth-method/staff"), &snapshot).len(),
        2
    );
    assert_eq!(tokens.each_ref().map(|it| own(&agent, it).status), [200, 403]);
    assert_eq!(restore(&agent, "", &snapshot).len(), 2, "the revived ones are no longer revoked");
}

#[test]
fn logins_keep_later_denials_and_lose_renamed_roles() {
    let (agent, signer) = (Guarded::start(), Signer::new());
    let put = |path: &str, body: Value| agent.manage("PUT", path, &body);
    let bind = |kind: &str, name: &str| {
        put("acl/binding-rule", json!({"AuthMethod": "staff", "BindType": kind, "BindName": name}))
    };
    let rules = |key: &str, access: &str| format!("key_prefix {key:?} {{ policy = {access:?} }}");
    put("acl/auth-method", method("staff", &[&signer]));
    for key in ["a", "ab", "z"] {
        put(&format!("kv/{key}"), json!(1));
        put("acl/policy", json!({"Name": key, "Rules": rules(key, "read")}));
    }
    let role = text(&put("acl/role", json!({"Name": "of-ann", "Policies": [{"Name": "z"}]})), "ID");
    bind("policy", "a");
    bind("role", "of-${value.user}");
    let reused = put("acl/token", json!({"Policies": [{"Name": "a"}, {"Name": "z"}]}));
    let secret = text(&reused, "SecretID");
    let snapshot = save(&agent);
    put("acl/policy", json!({"Name": "barred", "Rules": rules("ab", "deny")}));
    bind("policy", "barred");
    put(&format!("acl/role/{role}"), json!({"Name": "retired", "Policies": [{"Name": "z"}]}));
    delete(&agent, &secret);
    put("acl/token", json!({"SecretID": secret, "Policies": [{"Name": "a"}]}));

    let listed = restore(&agent, "", &snapshot);
    let reads = |token: &str| {
        ["kv/a", "kv/ab", "kv/z"].map(|it| agent.call("GET", it, token, &Value::Null).status)
    };
    assert_eq!(reads(&log_in(&agent, "staff", &signer, "ann").expect("a token")), [200, 403, 403]);
    assert_eq!(reads(&secret), [200, 200, 403]);
    let kinds = Vec::from_iter(listed.iter().filter_map(|it| it.split('/').next()));
    assert_eq!(kinds, ["binding-rule", "policy", "role", "token"]);
}

/// Entry with its fields in the snapshot and afterwards, and whether the later ones stay.
type Case = (&'static str, Value, Value, bool);

fn mesh_cases() -> Vec<Case> {
    let provider =
        |issuer: &str| json!({"Issuer": issuer, "JSONWebKeySet": {"Local": {"Filename": "keys"}}});
    let allow = |name: &str| json!({"Name": name, "Action": "allow"});
    let guarded = |source: &str, provider: &str| json!({"Sources": [allow(source)], "JWT": {"Providers": [{"Name": provider}]}});
    let open = json!({"Sources": [allow("web")]});
    let (http, permissive) = (json!({"Protocol": "http"}), json!({"MutualTLSMode": "permissive"}));
    let exports = |peers: &[&str]| json!({"Services": [{"Name": "db", "Consumers": Value::from_iter(peers.iter().map(|it| json!({"Peer": it})))}]});
    let exposed = json!({"Expose": {"Paths": [{"Path": "/metrics", "LocalPathPort": 80, "ListenerPort": 2000}]}});
    let lua = json!({"Protocol": "http", "EnvoyExtensions": [{"Name": "builtin/lua", "Arguments": {"ProxyType": "connect-proxy", "Listener": "inbound", "Script": "-- x"}}]});
    let outside = |hosts: Value| json!({"Destination": {"Addresses": hosts, "Port": 443}});
    let group = |peers: &[&str]| json!({"Members": Value::from_iter(peers.iter().map(|it| json!({"Peer": it})))});
    let strict = json!({"AllowEnablingPermissiveMutualTLS": true, "TLS": {"Incoming": {"TLSMinVersion": "TLSv1_3"}}});
    let suspended = json!({"Sources": [{"Name": "web", "Action": "allow", "DryRun": true}]});
    vec![
        ("mesh/mesh", json!({"AllowEnablingPermissiveMutualTLS": true}), strict, true),
        ("proxy-defaults/global", permissive.clone(), json!({"MutualTLSMode": "strict"}), true),
        ("service-defaults/strict", Value::Null, json!({"MutualTLSMode": "strict"}), true),
        ("service-defaults/deleted", permissive.clone(), Value::Null, true),
        ("service-defaults/opened", json!({"MutualTLSMode": "strict"}), permissive, false),
        ("service-defaults/hidden", exposed, json!({}), true),
        ("service-defaults/scripted", http.clone(), lua.clone(), true),
        ("service-defaults/unscripted", lua, http.clone(), false),
        ("service-defaults/plain", http.clone(), Value::Null, false),
        (
            "service-defaults/outside",
            outside(json!(["a.example", "b.example"])),
            outside(json!(["a.example"])),
            true,
        ),
        (
            "service-resolver/plain",
            json!({"ConnectTimeout": "1s"}),
            json!({"ConnectTimeout": "2s"}),
            false,
        ),
        ("sameness-group/left", group(&["east", "west"]), group(&["east"]), true),
        ("sameness-group/joined", group(&["east"]), group(&["east", "west"]), false),
        ("exported-services/default", exports(&["east", "west"]), exports(&["east"]), true),
        ("jwt-provider/replaced", provider("old"), provider("new"), true),
        ("jwt-provider/deleted", provider("old"), Value::Null, true),
        ("jwt-provider/unused", Value::Null, provider("new"), false),
        // The requirement needs the new provider and the new protocol.
        ("jwt-provider/needed", Value::Null, provider("new"), true),
        ("service-defaults/guarded", Value::Null, http.clone(), true),
        ("service-intentions/guarded", open.clone(), guarded("web", "needed"), true),
        ("service-defaults/new", http.clone(), http.clone(), false),
        ("service-intentions/new", Value::Null, guarded("web", "replaced"), true),
        ("service-defaults/unguarded", http.clone(), http, false),
        ("service-intentions/unguarded", guarded("web", "replaced"), open.clone(), false),
        ("service-intentions/suspended", open, suspended, true),
    ]
}

fn gateway_cases() -> Vec<Case> {
    let http = json!({"Protocol": "http"});
    let names = |all: &[&str]| Value::from_iter(all.iter().map(|it| json!({"Name": it})));
    let ingress = |all: &[&str]| json!({"Listeners": [{"Port": 80, "Protocol": "http", "Services": names(all)}]});
    let linked = |all: &[&str]| json!({"Services": names(all)});
    let jwt = json!({"JWT": {"Providers": [{"Name": "login"}]}});
    let gateway = |policy: &Value| json!({"Listeners": [{"Name": "main", "Port": 80, "Protocol": "http", "Override": policy}]});
    let parents = json!([{"Kind": "api-gateway", "Name": "edge"}]);
    let route = |path: &str, filters: &Value| json!({"Parents": parents, "Rules": [{"Matches": [{"Path": {"Match": "prefix", "Value": path}}], "Filters": filters, "Services": names(&["a"])}]});
    let (none, slow) = (json!({}), json!({"TimeoutFilter": {"RequestTimeout": "9s"}}));
    let tcp = |name: &str| json!({"Parents": parents, "Services": names(&[name])});
    let files = |key: &str| json!({"Certificate": "cert.pem", "PrivateKey": key});
    let provider = json!({"JSONWebKeySet": {"Local": {"Filename": "keys"}}});
    vec![
        (
            "proxy-defaults/global",
            json!({"Config": {"protocol": "http"}}),
            json!({"Config": {"protocol": "http", "local_connect_timeout_ms": 1}}),
            false,
        ),
        ("service-defaults/a", http.clone(), http, false),
        ("jwt-provider/login", provider.clone(), provider, false),
        ("ingress-gateway/fewer", ingress(&["a", "b"]), ingress(&["a"]), true),
        ("ingress-gateway/more", ingress(&["a"]), ingress(&["a", "b"]), false),
        ("ingress-gateway/deleted", ingress(&["a"]), Value::Null, true),
        ("terminating-gateway/fewer-out", linked(&["x", "y"]), linked(&["x"]), true),
        ("terminating-gateway/new", Value::Null, linked(&["z"]), false),
        ("api-gateway/edge", gateway(&Value::Null), gateway(&jwt), true),
        ("api-gateway/opened", gateway(&jwt), gateway(&Value::Null), false),
        ("http-route/guarded", route("/", &none), route("/", &jwt), true),
        ("http-route/shorter", route("/", &none), route("/public", &none), true),
        ("http-route/deleted", route("/old", &none), Value::Null, true),
        ("http-route/new-guard", Value::Null, route("/admin", &jwt), true),
        ("http-route/new", Value::Null, route("/new", &none), false),
        ("http-route/tuned", route("/", &none), route("/", &slow), false),
        ("tcp-route/moved", tcp("x"), tcp("y"), true),
        ("file-system-certificate/replaced", files("old.pem"), files("new.pem"), true),
    ]
}

fn check_entries(cases: &[Case]) {
    let agent = Guarded::with_flags(&[MESH]);
    let all = || Vec::from_iter(cases.iter().map(|(entry, ..)| read(&agent, entry)));
    cases.iter().for_each(|(entry, old, ..)| write(&agent, entry, old));
    let (snapshot, before) = (save(&agent), all());
    cases.iter().for_each(|(entry, _, new, _)| write(&agent, entry, new));
    let (undo, after) = (save(&agent), all());
    let expected = sorted(cases.iter().filter(|it| it.3).map(|(entry, ..)| match *entry {
        "service-intentions/suspended" => "intention/web => suspended".to_owned(),
        entry => format!("config-entry/{entry}"),
    }));

    for _ in 0..2 {
        let listed = restore(&agent, "", &snapshot);
        for (at, (entry, .., stays)) in cases.iter().enumerate() {
            assert_eq!(read(&agent, entry), if *stays { &after } else { &before }[at], "{entry}");
        }
        assert_eq!(listed, expected);
    }
    restore(&agent, "&revive", &snapshot);
    assert_eq!(all(), before);
    // Entries that only a restore has dropped or brought back are no later edits.
    assert_eq!(restore(&agent, "", &undo), [""; 0]);
    assert_eq!(all(), after);
    assert_eq!(restore(&agent, "", &snapshot), expected);

    let other = Guarded::with_flags(&[MESH]);
    cases.iter().for_each(|(entry, _, new, _)| write(&other, entry, new));
    assert_eq!(restore(&other, "", &snapshot), [""; 0], "edits do not pass to another cluster");
    assert_eq!(Vec::from_iter(cases.iter().map(|(entry, ..)| read(&other, entry))), before);
}

#[test]
fn narrowed_entries_of_the_mesh_stay_and_others_go_back() {
    check_entries(&mesh_cases());
}

#[test]
fn narrowed_gateways_and_routes_stay_and_others_go_back() {
    check_entries(&gateway_cases());
}

#[test]
fn chains_and_requirements_still_work_with_the_entries_that_stay() {
    let agent = Guarded::with_flags(&[MESH]);
    let put = |entry: &str, fields: Value| write(&agent, entry, &fields);
    let guarded = |source: &str| json!({"Sources": [{"Name": source, "Action": "allow"}], "JWT": {"Providers": [{"Name": "login"}]}});
    put("mesh/mesh", json!({"AllowEnablingPermissiveMutualTLS": true}));
    put("jwt-provider/login", json!({"JSONWebKeySet": {"Local": {"Filename": "keys"}}}));
    put("service-defaults/db", json!({"Protocol": "http", "MutualTLSMode": "permissive"}));
    for name in ["web", "api"] {
        put(&format!("service-defaults/{name}"), json!({"Protocol": "http"}));
    }
    put("service-splitter/web", json!({"Splits": [{"Weight": 100, "Service": "db"}]}));
    put("service-intentions/api", guarded("old"));
    let snapshot = save(&agent);
    put("service-splitter/web", Value::Null);
    put("service-defaults/db", json!({"Protocol": "tcp"}));
    put("service-intentions/api", guarded("new"));

    let (defaults, splitter) =
        ("config-entry/service-defaults/db", "config-entry/service-splitter/web");
    let listed = restore(&agent, "", &snapshot);
    assert_eq!(
        listed,
        [defaults, "config-entry/service-intentions/api", splitter, "intention/old => api"]
    );
    assert_eq!(agent.get("discovery-chain/web")["Chain"]["Protocol"], "http");
    assert_eq!(read(&agent, "service-intentions/api")["JWT"], guarded("")["JWT"]);

    assert_refused(&agent, &format!("&revive-only={splitter}"), &snapshot, "does not fit");
    restore(&agent, &format!("&revive-only={splitter}&revive-only={defaults}"), &snapshot);
    assert!(agent.get("discovery-chain/web").to_string().contains("db.default"));
}

#[test]
fn a_rotated_root_a_replaced_peering_token_and_a_withdrawn_query_stay() {
    let agent = Guarded::with_flags(&[MESH]);
    let root = || agent.get("connect/ca/roots")["ActiveRootID"].clone();
    let request = json!({"PeerName": "west", "ServerExternalAddresses": ["127.0.0.1:1"]});
    eventually("the CA", LIMIT, || {
        let response = agent.call("POST", "peering/token", MANAGEMENT, &request);
        (response.status == 200).then_some(()).ok_or_else(|| response.text())
    });
    let query = |name: &str, token: &str| json!({"Name": name, "Token": token, "Service": {"Service": "db"}});
    let [edited, deleted, plain] = [("edited", MANAGEMENT), ("deleted", MANAGEMENT), ("plain", "")]
        .map(|(name, token)| text(&agent.manage("POST", "query", &query(name, token)), "ID"));
    let (snapshot, old) = (save(&agent), root());
    let config =
        json!({"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}});
    agent.manage("PUT", "connect/ca/configuration", &config);
    agent.manage("POST", "peering/token", &request);
    agent.manage("PUT", &format!("query/{edited}"), &query("edited", ""));
    [&deleted, &plain].into_iter().for_each(|id| remove(&agent, &format!("query/{id}")));
    let new = root();
    assert_ne!(new, old);

    let listed = restore(&agent, "", &snapshot);
    assert_eq!(root(), new);
    let kinds = Vec::from_iter(listed.iter().filter_map(|it| it.split('/').next()));
    assert_eq!(kinds, ["ca", "peering", "prepared-query", "prepared-query"]);
    let queries = agent.get("query");
    let queries = queries.as_array().expect("a list").iter();
    assert_eq!(
        sorted(queries.map(|it| text(it, "Name") + &text(it, "Token"))),
        ["edited", "plain"]
    );
    assert!(agent.get("agent/connect/ca/leaf/web")["CertPEM"].is_string());
    assert_eq!(restore(&agent, &format!("&revive-only={}", listed[0]), &snapshot), listed[1..]);
    assert_eq!(root(), old);
}
