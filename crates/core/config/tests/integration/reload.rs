//! Changes of the configuration that need a restart.

use config::schema::Support;
use config::{Host, Inputs, Interface, MergedValues, load};

fn server(settings: &str) -> MergedValues {
    let host = Host {
        name: "testhost".to_owned(),
        interfaces: vec![Interface::new("lo", "127.0.0.1".parse().unwrap())],
        default_interface: "lo".to_owned(),
    };
    let base = r#"server = true, data_dir = "data", bind_addr = "127.0.0.1""#;
    let inputs = Inputs { fragments: vec![base.into(), settings.into()], ..Inputs::default() };
    load(&inputs, &host).unwrap().settings
}

fn awaiting_restart(old: &str, new: &str) -> Vec<&'static str> {
    server(old).awaiting_restart(&server(new)).map(|setting| setting.key).collect()
}

/// The operator removes these settings from running servers.
#[test]
fn settings_that_form_or_recover_a_cluster_are_removed_without_a_restart() {
    for (settings, keys) in [
        ("bootstrap_expect = 3", &["bootstrap_expect"][..]),
        (
            r#"recover_raft { id = "1", peers = ["a@127.0.0.1:8300"] }"#,
            &["recover_raft.id", "recover_raft.peers"],
        ),
    ] {
        assert_eq!(awaiting_restart("", settings), keys);
        assert_eq!(awaiting_restart(settings, ""), [""; 0]);
    }
    assert_eq!(awaiting_restart(r#"domain = "a", log_level = "debug""#, ""), ["domain"]);
}

/// A new setting of these kinds must either be reloadable, or make a reload fail.
#[test]
fn no_change_to_the_protection_of_an_agent_passes_as_applied() {
    let kinds = ["acl", "addresses.", "allowed", "audit.", "authorization.", "encrypt_"];
    let more = ["cluster_checks.", "script", "unix_sockets.", "verify_"];
    for setting in config::schema::settings().filter(|it| it.support == Support::Works) {
        let is_of_kind = kinds.iter().chain(&more).any(|it| setting.key.contains(it));
        let is_covered = setting.reloadable || setting.protects_access;
        assert!(is_covered || !is_of_kind, "{}", setting.key);
    }
}
