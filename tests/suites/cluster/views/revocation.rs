//! Tokens that are revoked while a client agent is connected, and are next used during an outage.

use serde_json::json;
use tests::attacks::ROOT;
use tests::{Agent, eventually};

use super::{Datacenter, LIMIT, get};

/// Everything that a client agent answers by itself. A response that grants access has the text.
const PATHS: [(&str, &str); 5] = [
    ("query/web/execute?cached", "row-0"),
    ("health/service/web?cached", "row-0"),
    ("health/service/web?stale", "row-0"),
    ("agent/self", "Config"),
    ("agent/connect/ca/leaf/web", "PrivateKeyPEM"),
];
const RULES: &str = r#"service "web" { policy = "write" } node_prefix "" { policy = "read" }
    agent_prefix "" { policy = "read" }"#;
const HARMLESS: &str = r#"key "other" { policy = "read" }"#;

struct Holder {
    secret: String,
    token_path: String,
    policy_path: String,
}

impl Holder {
    fn create(datacenter: &Datacenter, name: &str) -> Self {
        let policy = datacenter.put("acl/policy", &json!({"Name": name, "Rules": RULES})).json();
        let token = datacenter.put("acl/token", &json!({"Policies": [{"Name": name}]})).json();
        let text = |value: &serde_json::Value| value.as_str().expect("an ID").to_owned();
        Self {
            secret: text(&token["SecretID"]),
            token_path: format!("acl/token/{}", text(&token["AccessorID"])),
            policy_path: format!("acl/policy/{}", text(&policy["ID"])),
        }
    }

    /// Returns the paths that grant access.
    fn granted(&self, agent: &Agent) -> Vec<&'static str> {
        let is_granted = |(path, text): &(&str, &str)| {
            get(agent, path, &self.secret).expect("a response").text().contains(text)
        };
        PATHS.into_iter().filter(is_granted).map(|(path, _)| path).collect()
    }
}

fn until_revocations(agent: &Agent, count: usize) {
    eventually("the agent notices a deletion", LIMIT, || {
        let text = get(agent, "agent/metrics?format=prometheus", ROOT)?.text();
        let line = text.lines().find(|it| it.starts_with("consul_client_view_revocations"));
        let found = line.and_then(|it| it.rsplit(' ').next()?.parse::<f64>().ok());
        if found >= Some(count as f64) { Ok(()) } else { Err(format!("{line:?}")) }
    });
}

#[test]
fn an_outage_revives_no_revoked_access_and_ends_no_other() {
    let mut datacenter = Datacenter::start(1, 1);
    datacenter.manage("POST", "query", br#"{"Name": "web", "Service": {"Service": "web"}}"#);
    let clients = ["extend-cache", "async-cache", "allow"].map(|policy| {
        let settings = format!(
            r#"acl {{ down_policy = "{policy}" }} performance {{ rpc_hold_timeout = "100ms" }}"#
        );
        (policy, datacenter.client(policy, &settings))
    });
    let holders = ["kept", "widened", "deleted", "emptied", "narrowed"]
        .map(|name| (name, Holder::create(&datacenter, name)));
    let markers = ["first", "second"].map(|name| Holder::create(&datacenter, name));
    let all = PATHS.map(|(path, _)| path);
    for (_, client) in &clients {
        for (_, holder) in &holders {
            assert_eq!(holder.granted(client), all);
        }
        for marker in &markers {
            assert_eq!(get(client, "catalog/services?stale", &marker.secret).unwrap().status, 200);
        }
    }

    let [_, (_, widened), (_, deleted), (_, emptied), (_, narrowed)] = &holders;
    let more = format!("{RULES} {HARMLESS}");
    datacenter.put(&widened.policy_path, &json!({"Name": "widened", "Rules": more}));
    datacenter.put(&narrowed.policy_path, &json!({"Name": "narrowed", "Rules": HARMLESS}));
    datacenter.manage("DELETE", &emptied.policy_path, b"");
    datacenter.manage("DELETE", &deleted.token_path, b"");
    // A request with one of these tokens would show the change to the agent. So later deletions
    // show when the agent has had time to notice it by itself.
    for (marker, count) in markers.iter().zip(1..) {
        datacenter.manage("DELETE", &marker.token_path, b"");
        clients.iter().for_each(|(_, client)| until_revocations(client, count));
    }
    datacenter.servers[0].kill();

    std::thread::scope(|scope| {
        for (policy, client) in &clients {
            for (name, holder) in &holders {
                let expected = if matches!(*name, "kept" | "widened") { &all[..] } else { &[] };
                scope
                    .spawn(move || assert_eq!(holder.granted(client), expected, "{name} {policy}"));
            }
        }
    });
}
