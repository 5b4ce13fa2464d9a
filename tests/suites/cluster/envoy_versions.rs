//! `consul connect envoy` writes a bootstrap configuration that its Envoy accepts.

use std::os::unix::fs::PermissionsExt as _;

use tests::{Agent, Program};

/// Fields of Envoy 1.26 and 1.31, which are fatal in older versions.
const FIELDS: [&str; 2] = ["loadshed_points", "bypass_overload_manager"];

/// Stand-in for Envoy 1.30, which prints its configuration.
const ENVOY: &str = r#"#!/bin/sh
if [ "$1" = --version ]; then
    printf '\n%s  version: 6d9bb7d9/1.30.2/Clean/RELEASE/BoringSSL\n\n' "$0"
else
    cat "$2"
fi
"#;

#[test]
fn a_gateway_only_gets_the_fields_of_its_envoy() {
    let agent = Agent::server(&Program::ours(), &["-node=n1", "-hcl=ports { grpc = 8502 }"]);
    agent.wait_until_registered("n1");
    let dir = tempfile::tempdir().unwrap();
    let envoy = dir.path().join("envoy");
    std::fs::write(&envoy, ENVOY).unwrap();
    std::fs::set_permissions(&envoy, std::fs::Permissions::from_mode(0o755)).unwrap();
    let binary = format!("-envoy-binary={}", envoy.display());
    let address = format!("-address={}", agent.address().port(8443));
    for (flags, expected) in [
        (&["-bootstrap", "-envoy-version=1.25.11"][..], [false, false]),
        (&["-bootstrap", "-envoy-version=1.30.0"], [true, false]),
        (&["-bootstrap", "-envoy-version=1.31.0"], [true, true]),
        (&["-bootstrap"], [false, false]),
        (&["-bootstrap", "-envoy-version=latest"], [false, false]),
        (&["-bootstrap", "-memory-limit=100000000"], [true, true]),
        (&["-bootstrap", "-memory-limit=100000000", "-envoy-version=1.30"], [true, false]),
        (&["-bootstrap", &binary], [true, false]),
        (&[&binary], [true, false]),
        (&[&binary, "-envoy-version=1.40.2"], [true, false]),
        (&[&binary, "-ignore-envoy-compatibility"], [false, false]),
    ] {
        let gateway = ["connect", "envoy", "-gateway=ingress", "-register", &address];
        let bootstrap = agent.output_of(&[&gateway, flags].concat());
        assert_eq!(FIELDS.map(|field| bootstrap.contains(field)), expected, "{flags:?}");
        assert!(bootstrap.contains("max_heap_size_bytes"), "{flags:?}");
    }
}
