//! Changes of tokens, policies and the mesh.

use std::time::Duration;

use tests::eventually;
use tests::witness::{Call, Check};

use crate::site::{API, DB, Excuse, RESTART, Setup, Site};

const ACL: &str = "docs/guides/acl.md";
/// Time in which a proxy that is refused closes, or notices that it may work again.
const PROXY_DELAY: Duration = Duration::from_secs(240);

impl Site {
    /// Runs a command that changes the outcome of a call, and waits for that outcome.
    pub fn set_call(&mut self, port: u16, call: Call, command: &str) {
        self.witness.expect_call(port, None);
        self.run(command);
        eventually(command, PROXY_DELAY, || match (call, self.witness.call(port)) {
            (Call::Denied, Err(_)) | (Call::Reaches(_), Ok(_)) => Ok(()),
            (_, outcome) => Err(format!("{outcome:?}")),
        });
        self.witness.expect_call(port, Some(call));
    }
}

/// Changes the default policy with a rolling restart.
fn default_policy(policy: &str, machines: &str) -> String {
    format!(
        r#"in_turn "{machines}" 'sed -i "/default_policy/s/=.*/= \"{policy}\"/" /etc/consul.d/consul.hcl &&
            systemctl restart consul'"#
    )
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn the_default_policy_changes() {
    let mut site = Site::build(&Setup::default());
    let is_open = Excuse(Check::Denied, ACL, "allow everything until all callers have tokens");
    site.change("The default policy goes from allow to deny", &[is_open, RESTART], |site| {
        site.expect_restart_of_consul();
        let all = "$SERVERS $CLIENTS $CALLER";
        site.set_call(DB, Call::Reaches("db"), &default_policy("allow", all));
        site.witness.expect_call(DB, None);
        site.run(&default_policy("deny", all));
        site.run(
            "for m in $SERVERS $CLIENTS $CALLER; do
            ssh $m consul services deregister -token=$CONSUL_HTTP_TOKEN -id=foreign; done; true",
        );
        site.witness.expect_call(DB, Some(Call::Denied));
    });
    site.finish();
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn tokens_and_services_change() {
    let mut site = Site::build(&Setup::default());
    site.change("A lost management token is replaced", &[], |site| {
        site.run(r#"index=$(grep -Po 'reset index: \K\d+' <(consul acl bootstrap 2>&1))"#);
        site.run(r#"ssh $(leader_last | sed 's/.* //') "echo $index > /var/lib/consul/acl-bootstrap-reset""#);
        site.run("consul acl bootstrap");
    });
    site.change("The default token of an agent is rotated", &[], |site| {
        let set = r#"secret=$(new_token -service-identity=plain) &&
            ssh $BACKEND consul acl set-agent-token -token=$CONSUL_HTTP_TOKEN default $secret"#;
        site.run(set);
        site.run(
            r#"ssh $BACKEND curl -X PUT localhost:8500/v1/agent/service/register \
            --data "'"'{"Name": "plain", "Check": {"TTL": "1h"}}'"'""#,
        );
        site.until("consul catalog services | grep plain");
        site.run(
            "old=$(consul acl token read -self -token=$secret -format=json | jq -r .AccessorID)",
        );
        site.run(&format!("{set} && consul acl token delete -id=$old"));
        site.run("ssh $BACKEND curl -X PUT localhost:8500/v1/agent/check/pass/service:plain");
        site.until("dig @127.0.0.1 -p 8600 plain.service.consul +short | grep $BACKEND");
    });
    site.change("A service file is added, and the agent restarts", &[], |site| {
        site.run("add_to_mesh $BACKEND accounts 9002");
        site.witness.await_writes(20);
        site.run("ssh $BACKEND systemctl restart consul");
    });
    site.change("A sidecar's token loses its permission, and gets it back", &[], |site| {
        site.run("id=$(consul acl token read -self -token=$(ssh $BACKEND cat /etc/api.token) -format=json | jq -r .AccessorID)");
        site.set_call(API, Call::Denied, "consul acl token update -id=$id -service-identity=other");
        site.set_call(API, Call::Reaches("api"), "consul acl token update -id=$id -service-identity=api");
    });
    site.finish();
}
