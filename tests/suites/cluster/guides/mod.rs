//! Runs the commands of the documentation; [`tests::guides`] describes how.

use std::path::Path;

use tests::guides::{Page, read, run, run_page};

/// Folder of the reference of the HTTP API.
const API_REFERENCE: &str = "docs/reference/api";

/// Pages that need third-party programs, so that the suites `mesh`, `clients`, `programs` and
/// `procedures` run them.
const IN_OTHER_SUITES: &[&str] = &[
    "docs/guides/canary.md",
    "docs/guides/consul-template.md",
    "docs/guides/nomad.md",
    "docs/operations/runbook.md",
];

/// Defines a test for each page with commands that run.
macro_rules! pages {
    ($($name:ident $path:literal)*) => {
        const PAGES: &[&str] = &[$($path),*];
        $(#[test]
        #[ignore = "needs curl, dig, jq and user namespaces"]
        fn $name() {
            run($path, &[]);
        })*
    };
}

pages! {
    readme "README.md"
    faq "docs/faq.md"
    acl "docs/guides/acl.md"
    agentless "docs/guides/agentless.md"
    datacenters "docs/guides/datacenters.md"
    dns "docs/guides/dns.md"
    events "docs/guides/events.md"
    health "docs/guides/health.md"
    kv "docs/guides/kv.md"
    lists "docs/guides/lists.md"
    maintenance "docs/guides/maintenance.md"
    mesh_vms "docs/guides/mesh-vms.md"
    peering "docs/guides/peering.md"
    queries "docs/guides/queries.md"
    services "docs/guides/services.md"
    sessions "docs/guides/sessions.md"
    transactions "docs/guides/transactions.md"
    audit "docs/operations/audit.md"
    gossip_encryption "docs/operations/gossip-encryption.md"
    history "docs/operations/history.md"
    migrating "docs/operations/migrating.md"
    production "docs/operations/production.md"
    recovery "docs/operations/recovery.md"
    snapshots "docs/operations/snapshots.md"
    telemetry "docs/operations/telemetry.md"
    tls "docs/operations/tls.md"
    getting_started "docs/tutorials/getting-started.md"
    three_machines "docs/tutorials/three-machines.md"
}

#[test]
#[ignore = "needs curl, dig, jq and user namespaces"]
fn api_reference() {
    for path in pages_in(API_REFERENCE) {
        run(&path, &[]);
    }
}

#[test]
fn every_command_runs_or_has_a_reason_not_to() {
    let mut paths = pages_in("docs");
    paths.push("README.md".to_owned());
    paths.retain(|path| {
        !path.starts_with(API_REFERENCE) && !IN_OTHER_SUITES.contains(&path.as_str())
    });
    paths.sort();
    let pages: Vec<(&str, Page)> = paths.iter().map(|path| (path.as_str(), read(path))).collect();
    for (path, page) in pages.iter().filter(|(_, page)| page.run + page.not_run.len() > 0) {
        println!(
            "{path}: {} blocks run, {} do not {:?}",
            page.run,
            page.not_run.len(),
            page.not_run
        );
    }
    let with_commands = pages.iter().filter(|(_, page)| page.run > 0);
    assert_eq!(
        with_commands.map(|(path, _)| *path).collect::<Vec<_>>(),
        PAGES,
        "add the page to `pages!`"
    );
}

#[test]
#[ignore = "needs curl, dig, jq and user namespaces"]
fn a_name_that_is_added_to_the_hosts_file_can_be_joined() {
    let text = r#"<!-- run:
        . "$REPOSITORY/tests/suites/cluster/guides/machines.sh"
        ssh 10.0.0.1 consul agent -data-dir=data &
        consul members
        ssh 10.0.0.1 'echo 10.0.0.1 added >> /etc/hosts'
        consul join added -->"#;
    run_page("hosts file", &Page::parse(text).expect("valid commands"), &[]);
}

#[test]
#[ignore = "needs curl, dig, jq and user namespaces"]
fn an_acl_bootstrap_during_the_first_election_succeeds() {
    let text = r#"<!-- run:
        agent() { consul agent -server -bootstrap-expect=2 -hcl='acl { enabled = true }' -node=n$1 -data-dir=n$1 -bind=127.0.0.$1 -client=127.0.0.$1; }
        bootstrap() { while consul acl bootstrap 2>&1 | tee -a responses | grep 'No cluster leader'; do :; done; }
        set +o pipefail
        for n in 1 2; do agent $n & done
        consul members && consul members -http-addr=127.0.0.2:8500
        for n in 1 2; do CONSUL_HTTP_ADDR=127.0.0.$n:8500 bootstrap & done
        consul join 127.0.0.2
        grep SecretID responses && grep 'no longer allowed' responses -->"#;
    run_page("ACL bootstrap", &Page::parse(text).expect("valid commands"), &[]);
}

/// Returns the pages below a folder. All paths are relative to the repository.
fn pages_in(dir: &str) -> Vec<String> {
    let mut pages = Vec::new();
    for entry in std::fs::read_dir(Path::new("..").join(dir)).expect("a folder") {
        let path = format!("{dir}/{}", entry.expect("a file").file_name().display());
        if Path::new("..").join(&path).is_dir() {
            pages.extend(pages_in(&path));
        } else if path.ends_with(".md") {
            pages.push(path);
        }
    }
    pages
}
