//! Versions and cipher suites of listeners, from the options that consul-k8s defines.

use model::entry::{ApiGateway, ApiListener, ListenerTls, TlsVersion};
use model::protection::entry_refusal;
use model::{ConfigEntry, Keyword as _, TextMap};

const MIN_VERSION: &str = "api-gateway.consul.hashicorp.com/tls_min_version";
const MAX_VERSION: &str = "api-gateway.consul.hashicorp.com/tls_max_version";
const CIPHER_SUITES: &str = "api-gateway.consul.hashicorp.com/tls_cipher_suites";

/// Removes the supported options from the map, and returns their settings.
pub(crate) fn take_options(options: &mut TextMap) -> Result<ListenerTls, String> {
    let (min_version, max_version) =
        (version(options, MIN_VERSION)?, version(options, MAX_VERSION)?);
    if max_version.is_some_and(|it| it != TlsVersion::Auto) && max_version < min_version {
        return Err(format!("{MAX_VERSION} is less than {MIN_VERSION}"));
    }
    let suites = options.remove(CIPHER_SUITES).unwrap_or_default();
    let suites = suites.split(',').map(str::trim).filter(|name| !name.is_empty());
    let cipher_suites = suites.map(str::to_owned).collect();
    let tls = ListenerTls { min_version, max_version, cipher_suites, ..ListenerTls::default() };
    // The servers would refuse the other listeners together with this one.
    let listeners = vec![ApiListener { tls: tls.clone(), ..ApiListener::default() }].into();
    let alone = ConfigEntry::new("", ApiGateway { listeners, ..ApiGateway::default() });
    entry_refusal(&alone).map_or(Ok(tls), Err)
}

fn version(options: &mut TextMap, key: &str) -> Result<Option<TlsVersion>, String> {
    let Some(name) = options.remove(key) else { return Ok(None) };
    let known = TlsVersion::ALL.iter().copied().find(|version| version.as_str() == name);
    known.map(Some).ok_or_else(|| format!("{key} is {name:?}; use a version such as TLSv1_2"))
}
