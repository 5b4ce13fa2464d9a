//! Validation of the access logs of proxies.

use model::protection::has_lone_percent;
use model::{AccessLogs, Json, Open};

use crate::request::{RequestError, failure};

/// Validates the access logs in `proxy-defaults`.
pub(super) fn check_access_logs(logs: &AccessLogs) -> Result<(), RequestError> {
    match &logs.kind {
        Open::Other(kind) => {
            Err(failure!("AccessLogs.Type must be one of 'file', 'stderr', 'stdout', not '{kind}'"))
        }
        Open::Unset | Open::Known(_) => check_log_formats(logs),
    }
}

fn check_log_formats(logs: &AccessLogs) -> Result<(), RequestError> {
    let fields = match logs.json_format.as_str() {
        "" => serde_json::Map::new(),
        text => serde_json::from_str(text)
            .map_err(|error| failure!("AccessLogs.JSONFormat must be a JSON object: {error}"))?,
    };
    let mut formats = fields.values().filter_map(Json::as_str).chain([logs.text_format.as_str()]);
    match formats.find(|format| has_lone_percent(format)) {
        Some(format) => Err(failure!(
            "AccessLogs: {format:?} is not valid: % begins a variable of Envoy; write %% for a \
             percent sign"
        )),
        None => Ok(()),
    }
}
