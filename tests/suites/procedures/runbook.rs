//! The recipes of the runbook, one after another. Besides the witness, callers use the team's
//! service through DNS, HAProxy and nginx.

use std::collections::BTreeMap;

use tests::guides::{read, section, split_before};

use crate::site::{RUNBOOK, Setup, Site};

const MACHINES: [(u8, &str); 3] = [(9, "balancer"), (11, "shop-1"), (12, "shop-2")];
const RECIPES: [&str; 9] = [
    "Planned work",
    "Onboard a team",
    "Add a load balancer",
    "Patch the servers",
    "Patch machines with applications",
    "Restart client agents",
    "Add or replace a server",
    "Delete the tokens of a machine",
    "Replace a leaked token",
];

/// Runs a recipe as a change, and then the checks of the test.
fn recipe(site: &mut Site, heading: &str, check: impl FnOnce(&mut Site)) {
    site.change(heading, &[], |site| {
        site.admin.follow(RUNBOOK, heading, &[]);
        check(site);
    });
}

fn replace_server(site: &mut Site) {
    let commands = section(RUNBOOK, &["Add or replace a server"], &[]);
    site.add_server(4);
    site.witness.ignore("server-3");
    site.expect_restart_of_consul();
    site.admin.shell.follow_once(RUNBOOK, split_before(&commands, "OLD=").1);
    site.run("! grep -F '\"10.0.0.3\"' $MACHINES/10.0.0.{1,2,4,9,11,12}/etc/consul.d/consul.hcl");
    assert_eq!(site.run("voters"), "server-1 server-2 server-4");
}

/// The old server also has a management token, and a token that another machine uses.
fn delete_tokens(site: &mut Site) {
    site.run(
        "echo $CONSUL_HTTP_TOKEN $(new_token -policy-name=global-management -description=server-3) \
         $(ssh $BACKEND cat /etc/api.token) | ssh 10.0.0.3 'cat > /etc/consul.d/more.token'",
    );
    let own = site.run(
        "ssh 10.0.0.3 'jq -r .agent,.dns /var/lib/consul/acl-tokens.json; cat /etc/consul.d/snapshots.token' |
         xargs -I@ consul acl token read -self -token=@ -format=json | jq -r .AccessorID | sort",
    );
    assert_eq!(own.lines().count(), 3);
    site.admin.follow(RUNBOOK, "Delete the tokens of a machine", &[]);
    assert_eq!(site.run("cut -f 1 own-tokens | sort"), own);
    for id in own.lines() {
        site.run(&format!("! consul acl token read -id={id}"));
    }
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn the_recipes_lose_no_call_and_no_lock() {
    let followed = RECIPES.map(|heading| section(RUNBOOK, &[heading], &[]).len());
    assert_eq!(followed.iter().sum::<usize>(), read(RUNBOOK).into_visible().len(), "a new recipe");

    let template = crate::program_in("CONCORD_CLIENTS", "consul-template");
    let mut site =
        Site::build(&Setup { tools: vec![("consul-template", template)], ..Setup::default() });
    for (machine, name) in MACHINES {
        let host = site.admin.add_machine(machine, name);
        site.admin.start_client(machine, name);
        site.witness.observe(&host);
    }
    site.run(r#"prepare_shop && CLIENTS="$CLIENTS $SHOP $BALANCER""#);

    recipe(&mut site, "Onboard a team", |site| {
        site.run(r#"grep 'lacks permission' <(consul kv put -token="$token" other/key 2>&1)"#);
    });
    recipe(&mut site, "Add a load balancer", |site| {
        site.until("curl 10.0.0.9:8081 10.0.0.9:8082 --fail-early");
    });
    site.run(
        r#"add_unit $CALLER traffic "python3 $REPOSITORY/tests/suites/procedures/traffic.py""#,
    );

    // The job's lock only moves when its machine reboots or the job restarts.
    let job = site.until("holder shop/job");
    recipe(&mut site, "Patch the servers", |site| assert_eq!(site.run("holder shop/job"), job));
    recipe(&mut site, "Patch machines with applications", |_| ());
    let job = site.until("holder shop/job");
    site.expect_restart_of_consul();
    recipe(&mut site, "Restart client agents", |_| ());
    site.change("Add or replace a server", &[], replace_server);
    site.change("Delete the tokens of a machine", &[], delete_tokens);
    assert_eq!(site.run("holder shop/job"), job);

    recipe(&mut site, "Replace a leaked token", |site| {
        site.run(r#"! consul acl token read -self -token="$leaked""#);
        // Only an instance with a valid token can return from a failure.
        for machine in ["10.0.0.11", "10.0.0.12"] {
            let maint = format!("ssh {machine} consul maint -token-file=/etc/shop.token");
            site.run(&format!("{maint} -service=shop-web -enable"));
            site.run(&format!("{maint} -service=shop-web -disable"));
            site.run("wait_for_services shop-1");
        }
        site.until("holder shop/job");
    });

    let jobs = site.run("cat $MACHINES/*/var/log/shop-job.log");
    assert!(!jobs.contains("lock was lost"), "{jobs}");
    let traffic = site.run("cat $MACHINES/$CALLER/var/log/traffic.log");
    let mut counts = BTreeMap::<&str, (usize, Vec<&str>)>::new();
    for (kind, result) in traffic.lines().filter_map(|line| line.split_once(' ')) {
        let (total, failures) = counts.entry(kind).or_default();
        *total += 1;
        failures.extend(Some(result).filter(|it| *it != "ok"));
    }
    for (kind, (total, failures)) in &counts {
        println!("{kind}: {} of {total} failed {failures:?}", failures.len());
    }
    assert_eq!(counts.len(), 3);
    assert!(counts.values().all(|(_, failures)| failures.is_empty()));
    site.finish();
}
