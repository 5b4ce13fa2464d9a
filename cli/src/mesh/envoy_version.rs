//! Version of the Envoy that gets a bootstrap configuration. Envoy does not start with a field that
//! it lacks.

use std::process::{Command, Stdio};

use xds::EnvoyVersion;

/// Returns the version in the flag `-envoy-version`. Consul accepts any text there.
pub(super) fn stated(text: &str) -> Option<EnvoyVersion> {
    let version = EnvoyVersion::parse(text);
    if version.is_none() && !text.is_empty() {
        eprintln!("warning: ignoring -envoy-version {text:?}, which is not of the form 1.40.2");
    }
    version
}

/// Returns the version that a program prints; `None` if it prints none.
pub(super) fn detected(binary: &str) -> Option<EnvoyVersion> {
    let mut command = Command::new(binary);
    command.env_remove("CONSUL_HTTP_TOKEN").env_remove("CONSUL_HTTP_AUTH");
    let output = command.arg("--version").stdin(Stdio::null()).output().ok()?;
    // The line is `envoy  version: COMMIT/1.40.2/Clean/RELEASE/BoringSSL`.
    let text = String::from_utf8_lossy(&output.stdout);
    EnvoyVersion::parse(text.split_once("version: ")?.1.split('/').nth(1)?)
}
