//! Access logs of proxies (`AccessLogs` in `proxy-defaults`).

use model::{ACCESS_LOG_FIELDS, Json};
use serde_json::json;

use crate::envoy::{extension, text};

/// Returns the loggers for these settings; none if access logs are off.
pub(crate) fn access_logs(settings: &Json) -> Json {
    if settings["Enabled"] != true {
        return json!([]);
    }
    let format = match (text(settings, "TextFormat"), text(settings, "JSONFormat")) {
        ("", "") => json!({"json_format": ACCESS_LOG_FIELDS.into_iter().collect::<std::collections::BTreeMap<_, _>>()}),
        ("", format) => json!({"json_format": serde_json::from_str::<Json>(format).unwrap_or_default()}),
        (format, _) => json!({"text_format": format!("{}\n", format.trim_end_matches('\n'))}),
    };
    let logger = match text(settings, "Type") {
        "file" => {
            let message = "envoy.extensions.access_loggers.file.v3.FileAccessLog";
            extension("file", message, json!({"path": text(settings, "Path"), "log_format": format}))
        }
        "stderr" => {
            let message = "envoy.extensions.access_loggers.stream.v3.StderrAccessLog";
            extension("stderr", message, json!({"log_format": format}))
        }
        _ => {
            let message = "envoy.extensions.access_loggers.stream.v3.StdoutAccessLog";
            extension("stdout", message, json!({"log_format": format}))
        }
    };
    json!([logger])
}
