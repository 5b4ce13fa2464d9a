//! WebAssembly plugins (`builtin/wasm`).

use model::Json;
use model::entry::Protocol;
use model::protection::wasm::{Wasm, WasmDownload, WasmPlugin, WasmProtocol, WasmRequest};
use model::protection::{Extension, ExtensionKind};

use crate::authorization::service_cluster;
use crate::envoy::{any_text, extension};
use crate::snapshot::Snapshot;

const TIMEOUT_DEFAULT: &str = "1s";
/// Default number of retries of a download. Envoy's single one can come before the proxy has its
/// certificate, and the plugin would then never load.
const RETRIES_DEFAULT: u32 = 5;

/// Reads an extension; `None` for other extensions.
fn of(extension: &Extension) -> Option<Wasm> {
    matches!(extension.kind, ExtensionKind::Wasm(_))
        .then(|| Wasm::read(&extension.arguments).ok())?
}

/// Returns the service from which Envoy downloads the code of an extension.
pub(crate) fn source(extension: &Extension) -> Option<String> {
    Some(of(extension)?.download()?.http_uri.service.name.clone())
}

/// Returns the filter of a plugin for this traffic; `None` for other extensions.
pub(crate) fn filter(
    snapshot: &Snapshot<'_>,
    added: &Extension,
    protocol: WasmProtocol,
) -> Option<Json> {
    let wasm = of(added).filter(|it| it.protocol == protocol)?;
    let WasmPlugin {
        name,
        root_id,
        vm_config,
        configuration,
        capability_restriction_configuration,
    } = &wasm.plugin_config;
    let text = |text: &str| (!text.is_empty()).then(|| any_text(text));
    let code = wasm.download().map_or_else(
        || json!({"local": {"filename": vm_config.code.local.filename}}),
        |it| json!({"remote": download(snapshot, it)}),
    );
    let environment = &vm_config.environment_variables;
    let capabilities = capability_restriction_configuration.allowed_capabilities.keys();
    let capabilities = Json::from_iter(capabilities.map(|name| (name.clone(), json!({}))));
    let is_restricted = !capability_restriction_configuration.allowed_capabilities.is_empty();
    let restriction = is_restricted.then(|| json!({"allowed_capabilities": capabilities}));
    let plugin = json!({
        "name": name,
        "root_id": root_id,
        "vm_config": {
            "vm_id": vm_config.vm_id,
            "runtime": format!("envoy.wasm.runtime.{}", vm_config.runtime()),
            "code": code,
            "configuration": text(&vm_config.configuration),
            "environment_variables":
                {"host_env_keys": environment.host_env_keys, "key_values": environment.key_values},
        },
        "configuration": text(configuration),
        "capability_restriction_config": restriction,
        "failure_policy": if added.is_required { "FAIL_CLOSED" } else { "FAIL_OPEN" },
    });
    let message = match protocol {
        WasmProtocol::Http => "envoy.extensions.filters.http.wasm.v3.Wasm",
        WasmProtocol::Tcp => "envoy.extensions.filters.network.wasm.v3.Wasm",
    };
    Some(extension("wasm", message, json!({"config": plugin})))
}

fn download(snapshot: &Snapshot<'_>, download: &WasmDownload) -> Json {
    let WasmDownload { http_uri: WasmRequest { service, uri, timeout }, sha256, retry_policy } =
        download;
    // Envoy converts this part from JSON, in which seconds are the only unit.
    let seconds =
        |text: &str| model::parse_duration(text).ok().map(|it| format!("{:.3}s", it.as_secs_f64()));
    let intervals = &retry_policy.retry_back_off;
    let backoff = intervals.base_interval.as_deref().map(|base| {
        let max = intervals.max_interval.as_deref().and_then(seconds);
        json!({"base_interval": seconds(base), "max_interval": max})
    });
    let retries = Some(retry_policy.num_retries).filter(|it| *it > 0).unwrap_or(RETRIES_DEFAULT);
    json!({
        "http_uri": {
            "uri": uri,
            "cluster": service_cluster(snapshot, &service.name, Protocol::Http),
            "timeout": seconds(timeout.as_deref().unwrap_or(TIMEOUT_DEFAULT)),
        },
        "sha256": sha256,
        "retry_policy": {"retry_back_off": backoff, "num_retries": retries},
    })
}

#[cfg(test)]
mod tests {
    use model::ServiceKind;

    use super::*;
    use crate::envoy::list;
    use crate::tests::Mesh;
    use crate::{InputKey, Kind, required_inputs};

    fn arguments(protocol: &str, code: &Json) -> Json {
        let plugin = json!({"VmConfig": {"Code": code}, "Configuration": "text"});
        json!({"Protocol": protocol, "ListenerType": "inbound", "PluginConfig": plugin})
    }

    /// Returns the filters of the listener for callers.
    fn filters(mesh: &Mesh) -> Vec<Json> {
        let listener = &mesh.documents(Kind::Listener)["public_listener:0.0.0.0:8443"];
        let filters = list(&listener["filter_chains"][0], "filters");
        let of_requests = list(&filters[0]["typed_config"], "http_filters");
        if of_requests.is_empty() { filters } else { of_requests }.to_vec()
    }

    #[test]
    fn a_plugin_runs_after_the_intentions_for_its_protocol() {
        let file = json!({"Local": {"Filename": "/a.wasm"}});
        for (own, protocol, expected) in [
            ("http", "http", "intentions-http caller_metadata wasm router"),
            (
                "grpc",
                "http",
                "intentions-http caller_metadata wasm grpc_http1_bridge grpc_stats grpc_stats_outside router",
            ),
            ("http", "tcp", "intentions-http router"),
            ("tcp", "tcp", "intentions-tcp wasm tcp"),
            ("tcp", "http", "intentions-tcp tcp"),
        ] {
            let settings = json!({"Config": {"protocol": own}});
            let mut mesh = Mesh::new(ServiceKind::ConnectProxy, settings);
            mesh.extend("builtin/wasm", false, &arguments(protocol, &file));
            let filters = filters(&mesh);
            let names = Vec::from_iter(filters.iter().filter_map(|it| it["name"].as_str()));
            assert_eq!(names.join(" "), expected);
        }
    }

    #[test]
    fn code_is_downloaded_through_the_mesh() {
        let request =
            json!({"Service": {"Name": "files"}, "URI": "https://files/a", "Timeout": "1m"});
        let code = json!({"Remote": {"HttpURI": request, "SHA256": "00"}});
        let mut mesh = Mesh::new(ServiceKind::ConnectProxy, json!({}));
        mesh.extend("builtin/wasm", true, &arguments("http", &code));
        let wanted = required_inputs(&mesh.proxy, &mesh.inputs).basic;
        assert!(
            wanted.iter().any(|key| matches!(key, InputKey::Chain(it) if it.service == "files"))
        );
        let plugin = &filters(&mesh)[2]["typed_config"]["config"];
        assert_eq!(plugin["vm_config"]["code"]["remote"]["http_uri"]["timeout"], "60.000s");
        assert_eq!(
            [&plugin["failure_policy"], &plugin["configuration"]["value"]],
            ["FAIL_CLOSED", "text"]
        );
    }

    #[test]
    fn incomplete_arguments_are_named() {
        let request = json!({"Service": {"Name": "files"}, "URI": "https://files/a"});
        for (code, reason) in [
            (json!({}), "either Local.Filename or Remote"),
            (json!({"Remote": {"HttpURI": request}}), "needs SHA256"),
            (json!({"Local": {"File": "/a"}}), "unknown field"),
        ] {
            let error = Wasm::read(&arguments("http", &code)).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
