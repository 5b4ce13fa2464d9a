//! Shows that each check of the witness can fail, by doing the harm that it looks for.

use std::collections::BTreeSet;
use std::time::Duration;

use tests::witness::Check;

use crate::site::{Setup, Site};

/// Does harm, and asserts that these checks notice it. Then repairs it.
fn assert_noticed(site: &mut Site, harm: &str, repair: &str, checks: &[Check]) {
    let patience = std::mem::replace(&mut site.witness.patience, Duration::from_secs(8));
    let report = site.observe(&[], |site| drop(site.run(harm)));
    println!("{harm}: {report}");
    let failed = BTreeSet::from_iter(report.faults.iter().map(|(check, _)| *check));
    assert!(checks.iter().all(|check| failed.contains(check)), "{checks:?} in {report}");
    site.witness.patience = patience;
    site.run(repair);
    let report = site.witness.report(&Vec::from_iter(failed));
    assert!(report.faults.is_empty(), "after the repair: {report}");
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn each_check_can_fail() {
    let mut site = Site::build(&Setup::default());
    site.run(r#"local_api() { ssh $1 curl -X PUT -H "'X-Consul-Token: $CONSUL_HTTP_TOKEN'" localhost:8500/v1/$2; }"#);
    site.run(r#"witness=$(consul acl policy read -name=witness -format=json | jq -r .Rules)"#);
    site.run("set_rules() { consul acl policy update -name=witness -rules=\"$1\"; }");
    // By then, the first instance of each machine is removed again.
    site.witness.await_writes(150);
    let first = site.witness.acknowledged()[0];
    let (delete, put) = (
        format!("consul kv delete witness/data/{first}"),
        format!("consul kv put witness/data/{first} {first}"),
    );
    let session =
        "$(consul kv get -detailed witness/locks/backend | awk '/^Session/ { print $2 }')";
    let destroy = format!("local_api $CALLER session/destroy/{session} && sleep 3");
    let cases: [(&str, &str, &[Check]); 7] = [
        (&delete, &put, &[Check::Writes]),
        (
            "ssh $BACKEND consul services register -token=$CONSUL_HTTP_TOKEN -name=witness-job -id=witness-job-backend-0",
            "ssh $BACKEND consul services deregister -token=$CONSUL_HTTP_TOKEN -id=witness-job-backend-0",
            &[Check::Registrations],
        ),
        (
            "local_api $CALLER agent/service/maintenance/witness-web-0?enable=true && sleep 3",
            "local_api $CALLER agent/service/maintenance/witness-web-0?enable=false",
            &[Check::Health, Check::Dns, Check::Watches],
        ),
        (&destroy, "true", &[Check::Locks]),
        (
            r#"set_rules "$witness"' key_prefix "secret/" { policy = "read" }'"#,
            r#"set_rules "$witness""#,
            &[Check::Denied],
        ),
        (
            "consul intention create -allow web db && sleep 3",
            "consul intention delete web db && sleep 3",
            &[Check::Denied],
        ),
        // The diagnosis does not look at the permissions of applications.
        (
            r#"set_rules "${witness/write/read}" && sleep 40"#,
            r#"set_rules "$witness""#,
            &[Check::Allowed, Check::Requests, Check::Diagnosis],
        ),
    ];
    for (harm, repair, checks) in cases {
        assert_noticed(&mut site, harm, repair, checks);
    }
}
