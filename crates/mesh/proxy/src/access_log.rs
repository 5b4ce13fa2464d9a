//! Access log: a line for each finished connection, in the format that the same settings give with
//! Envoy.

use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use model::{ACCESS_LOG_FIELDS, AccessLogKind, AccessLogs};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use stored_file::LogFile;

/// `AccessLogs` in the settings of a proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessLogSettings {
    target: Target,
    format: Format,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Target {
    /// Nothing is written.
    #[default]
    None,
    Stdout,
    Stderr,
    File(String),
}

/// Commands such as `%DURATION%` are replaced by values.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Format {
    Text(String),
    Json(Vec<(String, String)>),
}

impl Default for Format {
    fn default() -> Self {
        Self::Json(
            ACCESS_LOG_FIELDS
                .iter()
                .map(|(name, command)| ((*name).to_owned(), (*command).to_owned()))
                .collect(),
        )
    }
}

impl AccessLogSettings {
    /// Reads the settings from `proxy-defaults`.
    ///
    /// # Errors
    /// Fails when the format is not JSON.
    pub fn read(settings: &AccessLogs) -> serde_json::Result<Self> {
        if !settings.enabled || settings.disable_listener_logs {
            return Ok(Self::default());
        }
        let target = match settings.kind.known() {
            Some(AccessLogKind::File) => Target::File(settings.path.clone()),
            Some(AccessLogKind::Stderr) => Target::Stderr,
            Some(AccessLogKind::Stdout) | None => Target::Stdout,
        };
        let format = match (settings.text_format.as_str(), settings.json_format.as_str()) {
            ("", "") => Format::default(),
            ("", format) => {
                let fields: Map<String, Value> = serde_json::from_str(format)?;
                let field = |(name, command): (String, Value)| {
                    (name, command.as_str().unwrap_or_default().to_owned())
                };
                Format::Json(fields.into_iter().map(field).collect())
            }
            (format, _) => Format::Text(format.trim_end_matches('\n').to_owned()),
        };
        Ok(Self { target, format })
    }
}

/// A finished connection.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub started: SystemTime,
    pub duration: Duration,
    /// Address of the caller.
    pub remote: String,
    /// SPIFFE ID of the caller, if it is a proxy.
    pub caller: String,
    pub server_name: String,
    /// Address of the destination, if it was reached.
    pub upstream: String,
    /// Name of the destination, as in metrics.
    pub cluster: String,
    pub received: u64,
    pub sent: u64,
    /// Why the connection was refused or ended early; empty if the applications have ended it.
    pub details: String,
}

impl Entry {
    /// Returns the value of a command; `null` if a connection has none.
    fn value(&self, command: &str) -> Value {
        let text = |text: &str| if text.is_empty() { Value::Null } else { text.into() };
        match command {
            "START_TIME" => humantime::format_rfc3339_millis(self.started).to_string().into(),
            "DURATION" => u64::try_from(self.duration.as_millis()).unwrap_or(u64::MAX).into(),
            "BYTES_RECEIVED" => self.received.into(),
            "BYTES_SENT" => self.sent.into(),
            "DOWNSTREAM_REMOTE_ADDRESS" => text(&self.remote),
            "DOWNSTREAM_PEER_URI_SAN" => text(&self.caller),
            "REQUESTED_SERVER_NAME" => text(&self.server_name),
            "UPSTREAM_HOST" => text(&self.upstream),
            "UPSTREAM_CLUSTER" => text(&self.cluster),
            "CONNECTION_TERMINATION_DETAILS" => text(&self.details),
            _ => Value::Null,
        }
    }

    /// Replaces the commands in a text. A lone command keeps its type.
    fn expand(&self, format: &str) -> Value {
        let parts: Vec<&str> = format.split('%').collect();
        if let ["", command, ""] = parts[..] {
            return self.value(command);
        }
        let part = |(at, part): (usize, &&str)| match self.value(part) {
            _ if at % 2 == 0 => (*part).to_owned(),
            Value::Null => "-".to_owned(),
            Value::String(text) => text,
            value => value.to_string(),
        };
        parts.iter().enumerate().map(part).collect::<String>().into()
    }

    fn line(&self, format: &Format) -> String {
        match format {
            Format::Text(format) => match self.expand(format) {
                Value::String(text) => text,
                Value::Null => "-".to_owned(),
                value => value.to_string(),
            },
            Format::Json(fields) => {
                let fields =
                    fields.iter().map(|(name, format)| (name.clone(), self.expand(format)));
                Value::Object(fields.collect()).to_string()
            }
        }
    }
}

/// An open access log. Cloning shares it.
#[derive(Clone, Debug, Default)]
pub struct AccessLog {
    settings: AccessLogSettings,
    file: Option<Arc<Mutex<LogFile>>>,
}

impl AccessLog {
    /// Opens the log. A file that cannot be opened is reported in the log of the proxy.
    #[must_use]
    pub fn open(settings: &AccessLogSettings) -> Self {
        let open = |path: &str| match LogFile::open(path.as_ref(), 0o640) {
            Ok(file) => Some(Arc::new(Mutex::new(file))),
            Err(error) => {
                tracing::error!(target: "agent::proxy", path, %error, "cannot write the access log");
                None
            }
        };
        let file = if let Target::File(path) = &settings.target { open(path) } else { None };
        Self { settings: settings.clone(), file }
    }

    /// Writes a connection. `entry` is only called if there is a log.
    pub(crate) fn write(&self, entry: impl FnOnce() -> Entry) {
        let line = || format!("{}\n", entry().line(&self.settings.format));
        // A log that cannot be written must not end connections.
        let _ = match &self.settings.target {
            Target::None => Ok(()),
            Target::Stdout => std::io::stdout().write_all(line().as_bytes()),
            Target::Stderr => std::io::stderr().write_all(line().as_bytes()),
            Target::File(_) => {
                self.file.as_ref().map_or(Ok(()), |file| file.lock().append(line().as_bytes()))
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use model::Json;
    use serde_json::json;

    use super::*;

    fn read(settings: Json) -> serde_json::Result<AccessLogSettings> {
        AccessLogSettings::read(&serde_json::from_value(settings).expect("valid fields"))
    }

    fn entry() -> Entry {
        Entry {
            started: SystemTime::UNIX_EPOCH,
            duration: Duration::from_millis(1500),
            remote: "10.0.0.1:4000".to_owned(),
            caller: "spiffe://x.consul/ns/default/dc/dc1/svc/web".to_owned(),
            server_name: String::new(),
            upstream: "127.0.0.1:80".to_owned(),
            cluster: "local_app".to_owned(),
            received: 7,
            sent: 9,
            details: String::new(),
        }
    }

    #[test]
    fn the_same_settings_give_the_same_lines_as_with_envoy() {
        let line = |settings: Json| entry().line(&read(settings).expect("settings").format);
        let text =
            json!({"Enabled": true, "TextFormat": "%DURATION% ms %BYTES_SENT% %REQ(:METHOD)%"});
        assert_eq!(line(text), "1500 ms 9 -");
        let fields = json!({"Enabled": true, "JSONFormat": "{\"took\": \"%DURATION%\", \"from\": \"a %DOWNSTREAM_REMOTE_ADDRESS%\"}"});
        assert_eq!(line(fields), "{\"took\":1500,\"from\":\"a 10.0.0.1:4000\"}");
        let all: Json = serde_json::from_str(&line(json!({"Enabled": true}))).expect("JSON");
        assert_eq!((&all["bytes_received"], &all["method"]), (&json!(7), &Json::Null));
        assert_eq!(all["start_time"], "1970-01-01T00:00:00.000Z");
    }

    #[test]
    fn a_log_is_off_unless_enabled() {
        let off = read(json!({"Type": "file", "Path": "/x"})).expect("settings");
        assert_eq!(off, AccessLogSettings::default());
        AccessLog::open(&off).write(|| panic!("nobody reads it"));
        assert!(read(json!({"Enabled": true, "JSONFormat": "x"})).is_err());
    }
}
