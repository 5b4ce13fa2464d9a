//! Watch handlers: a program that receives the result on stdin, or a URL that receives it in a
//! request. Both have a timeout, and the end of their output is logged.

use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use client::dial::{CheckTls, TlsChoice};
use model::Status;
use serde_json::{Map, Value};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::{Change, HandlerError, InvalidWatch};
use crate::process_group::Group;
use crate::{HttpProbe, checks};

/// Timeout of a program, because the next change waits for it.
const PROGRAM_TIME_MAX: Duration = Duration::from_secs(600);
/// Default timeout of a request.
const REQUEST_TIME_DEFAULT: Duration = Duration::from_secs(10);
/// Maximum size of logged output in bytes.
const OUTPUT_MAX: usize = 4 * 1024;

/// Watch handler.
#[derive(Clone, Debug, PartialEq)]
pub enum Handler {
    /// Program with its arguments.
    Program(Vec<String>),
    /// HTTP request.
    Request {
        /// URL, method and headers. The body is the result of the watch.
        probe: Box<HttpProbe>,
        /// Timeout of the request.
        timeout: Duration,
    },
}

/// Returns the arguments that run a line in the shell.
#[must_use]
pub fn shell(line: &str) -> Vec<String> {
    let shell = std::env::var("SHELL")
        .ok()
        .filter(|shell| !shell.is_empty())
        .unwrap_or_else(|| "/bin/sh".to_owned());
    vec![shell, "-c".to_owned(), line.to_owned()]
}

/// Returns the command that will receive the result of the watch.
fn command(args: &[String], index: u64) -> Command {
    let (program, rest) =
        args.split_first().map_or(("", &[][..]), |(program, rest)| (program.as_str(), rest));
    let mut command = Command::new(program);
    command.args(rest).kill_on_drop(true);
    prepare(&mut command, index);
    command
}

/// Sets the environment and the input of a program that receives a result.
pub fn prepare(command: &mut Command, index: u64) {
    command.env("CONSUL_INDEX", index.to_string()).stdin(Stdio::piped());
}

/// Writes the result to the stdin of a program.
pub fn feed(child: &mut tokio::process::Child, rows: Bytes) {
    if let Some(mut input) = child.stdin.take() {
        tokio::spawn(async move {
            // Ignore programs that do not read their input.
            let _ = input.write_all(&rows).await;
        });
    }
}

/// Parses the handler in the parameters of a watch.
///
/// # Errors
/// If there is no handler, more than one, or an invalid one.
pub fn parse(parameters: &mut Map<String, Value>) -> Result<Handler, InvalidWatch> {
    let kind = parameters
        .remove("handler_type")
        .and_then(|kind| kind.as_str().map(str::to_owned))
        .unwrap_or_default();
    let script = parameters.remove("handler");
    let args = parameters.remove("args");
    let request = parameters.remove("http_handler_config");
    match (kind.as_str(), script, args, request) {
        ("http", None, None, Some(request)) => parse_request(&request),
        ("http", ..) => Err(InvalidWatch::MissingHttpConfig),
        ("" | "script", Some(Value::String(line)), None, None) => {
            Ok(Handler::Program(shell(&line)))
        }
        ("" | "script", None, Some(Value::Array(args)), None) => {
            let args: Option<Vec<String>> =
                args.iter().map(|arg| arg.as_str().map(str::to_owned)).collect();
            match args {
                Some(args) if !args.is_empty() => Ok(Handler::Program(args)),
                _ => Err(InvalidWatch::Arguments),
            }
        }
        ("" | "script", Some(_), Some(_), _) => Err(InvalidWatch::SeveralHandlers),
        ("" | "script", ..) => Err(InvalidWatch::MissingHandler),
        (other, ..) => Err(InvalidWatch::UnknownHandlerType(other.to_owned())),
    }
}

fn parse_request(request: &Value) -> Result<Handler, InvalidWatch> {
    let request = match request {
        // HCL files may contain a list with one block.
        Value::Array(blocks) if blocks.len() == 1 => &blocks[0],
        other => other,
    };
    let text = |key: &str| request[key].as_str().unwrap_or_default().to_owned();
    let url = text("path");
    if url.is_empty() {
        return Err(InvalidWatch::MissingPath);
    }
    let timeout = match text("timeout").as_str() {
        "" => REQUEST_TIME_DEFAULT,
        text => {
            model::parse_duration(text).map_err(|error| InvalidWatch::Timeout(error.to_string()))?
        }
    };
    let header = match &request["header"] {
        Value::Null => Map::new(),
        Value::Object(header) => header.clone(),
        _ => return Err(InvalidWatch::Header),
    };
    let values = |value: &Value| -> Vec<String> {
        let items = value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice);
        items.iter().filter_map(|item| item.as_str().map(str::to_owned)).collect()
    };
    let method = Some(text("method"))
        .filter(|method| !method.is_empty())
        .unwrap_or_else(|| "POST".to_owned());
    let probe = HttpProbe {
        url,
        method,
        header: header.iter().map(|(name, value)| (name.clone(), values(value))).collect(),
        tls: TlsChoice {
            skip_verify: request["tls_skip_verify"].as_bool().unwrap_or_default(),
            ..TlsChoice::default()
        },
        follow_redirects: true,
        ..HttpProbe::default()
    };
    Ok(Handler::Request { probe: Box::new(probe), timeout })
}

impl Handler {
    /// Runs the handler. Returns its output for the log.
    ///
    /// # Errors
    /// If it cannot be started or fails.
    pub async fn invoke(&self, change: &Change, tls: &CheckTls) -> Result<String, HandlerError> {
        match self {
            Self::Program(args) => {
                let mut command = command(args, change.index);
                let mut printed = checks::script::capture(&mut command)?;
                command.process_group(0);
                let mut child = command.spawn()?;
                // The command holds the write ends of the pipe.
                drop(command);
                feed(&mut child, change.body.clone());
                let mut group = Group::of(&child);
                let mut captured = checks::Tail::new(OUTPUT_MAX);
                // Processes that the handler has started may still print.
                let ended = async {
                    checks::script::drain(&mut printed, &mut captured).await?;
                    child.wait().await
                };
                let ended = tokio::time::timeout(PROGRAM_TIME_MAX, ended).await;
                let ended = ended.map_err(|_| HandlerError::Timeout)??;
                group.release();
                let captured =
                    checks::Secrets::of_arguments(args).remove_from(captured.into_text());
                match ended.code() {
                    Some(0) => Ok(captured),
                    Some(code) => Err(HandlerError::Exit(code, captured)),
                    None => Err(HandlerError::Signal(captured)),
                }
            }
            Self::Request { probe, timeout } => {
                let rows = String::from_utf8_lossy(&change.body).into_owned();
                let mut probe = HttpProbe { body: rows, ..(**probe).clone() };
                let mut set = |name: &str, value: String| {
                    probe.header.entry(name.to_owned()).or_insert_with(|| vec![value]);
                };
                set("Content-Type", "application/json".to_owned());
                set("X-Consul-Index", change.index.to_string());
                let outcome = checks::http_request(&probe, tls, *timeout, OUTPUT_MAX).await;
                let output = without_path(&outcome.output, &probe.url);
                if outcome.status == Status::Passing {
                    Ok(output)
                } else {
                    Err(HandlerError::Request(output))
                }
            }
        }
    }
}

/// Hides the path of a URL in an output, because the path of a webhook is often its credential.
fn without_path(output: &str, url: &str) -> String {
    let location = model::UrlParts::of(url).map_or(url, |it| it.location);
    match location.split_once('/') {
        Some((host, path)) if !path.is_empty() => {
            output.replace(location, &format!("{host}/{}", checks::HIDDEN))
        }
        _ => output.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn handlers_are_read_and_refused() {
        let parsed = |value: Value| parse(&mut value.as_object().cloned().unwrap_or_default());
        assert_eq!(
            parsed(json!({"args": ["a", "b"]})),
            Ok(Handler::Program(vec!["a".into(), "b".into()]))
        );
        assert!(
            matches!(parsed(json!({"handler": "x"})), Ok(Handler::Program(args)) if args[1..] == ["-c", "x"])
        );
        let request = parsed(
            json!({"handler_type": "http", "http_handler_config": {"path": "http://a/", "timeout": "3s"}}),
        );
        assert!(
            matches!(request, Ok(Handler::Request { timeout, .. }) if timeout == Duration::from_secs(3))
        );
        for (parameters, part) in [
            (json!({}), "Must define a watch handler"),
            (json!({"handler": "x", "args": ["y"]}), "Only one watch handler"),
            (json!({"handler_type": "http"}), "requires 'http_handler_config'"),
            (json!({"handler_type": "http", "http_handler_config": {}}), "Requires 'path'"),
            (json!({"handler_type": "pigeon"}), "not recognized"),
        ] {
            assert!(
                parsed(parameters).is_err_and(|error| error.to_string().contains(part)),
                "{part}"
            );
        }
    }
}
