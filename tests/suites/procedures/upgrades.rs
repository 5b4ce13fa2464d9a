//! The upgrade from the released version, and both ways back.

use std::time::Instant;

use crate::recovery::EMPTY_SERVERS;
use crate::site::{RESTART, Setup, Site};

/// Replaces the binary of some machines, and restarts their agents one at a time.
fn install(site: &mut Site, program: &str, machines: &str) {
    site.run(&format!(r#"machines="{machines}" && install_program {program} $machines"#));
    site.run(r#"in_turn "$machines" 'systemctl restart consul'"#);
}

#[test]
#[ignore = "needs root, and Consul in CONCORD_ORACLE"]
fn the_release_is_upgraded_and_rolled_back() {
    let earlier = crate::program_in("CONCORD_EARLIER", "consul");
    let mut site =
        Site::build(&Setup { tools: vec![("earlier-consul", earlier)], ..Setup::default() });
    site.change("Upgrading two servers", &[], |site| install(site, "consul", "10.0.0.2 10.0.0.3"));
    site.change("Rolling back, while a server runs the old version", &[], |site| {
        install(site, "earlier-consul", "10.0.0.2 10.0.0.3");
    });
    let saved = Instant::now();
    site.run("consul snapshot save backup.snap");
    site.change("Upgrading the servers", &[], |site| install(site, "consul", "$(leader_last)"));
    site.change("Upgrading the client agents", &[RESTART], |site| {
        install(site, "consul", "$BACKEND $CALLER");
    });
    site.change("Rolling back the client agents", &[RESTART], |site| {
        install(site, "earlier-consul", "$BACKEND $CALLER");
    });
    site.change("Rolling back, after the level was raised", &EMPTY_SERVERS, |site| {
        site.run("install_program earlier-consul $SERVERS");
        site.start_again(saved);
    });
    site.finish();
}
