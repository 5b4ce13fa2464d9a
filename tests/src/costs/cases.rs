//! All routes and RPC requests, and the cases for each of them.

use std::fmt;
use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;
use std::time::Duration;

use serde_json::Value;

use super::probe::shape_of;
use super::scenario::root;
use super::shape::{Shape, Site, Sizes};
use crate::Agent;
use crate::attacks::{ROOT, wire};

const OPENAPI: &str = include_str!("../../../crates/runtime/http-api/openapi.json");

/// Routes whose responses take long or never end, of which only the status is read.
const ENDLESS: [&str; 3] = ["/agent/monitor", "/metrics/stream", "/pprof/"];

/// Sizes that most limits just allow, and sizes beyond them.
const SIZES: [Sizes; 2] = [Sizes { text: 1000, list: 1000 }, Sizes { text: 9000, list: 4200 }];

/// Route or RPC request.
pub struct Target {
    /// Method and path; `None` for RPC.
    route: Option<(String, String)>,
    shape: Shape,
    sites: Vec<Site>,
}

impl Target {
    fn new(route: Option<(String, String)>, shape: Shape) -> Self {
        let mut sites = Vec::new();
        shape.sites(&Site::default(), &mut sites);
        Self { route, shape, sites }
    }
}

/// Returns all routes and RPC requests.
///
/// # Panics
/// Panics when the OpenAPI description is invalid.
#[must_use]
pub fn targets() -> Vec<Target> {
    let root: Value = serde_json::from_str(OPENAPI).expect("JSON");
    let calls = shape_of::<server::request::Action>(&[], &[]).alternatives();
    let mut all: Vec<_> = calls.into_iter().map(|shape| Target::new(None, shape)).collect();
    for (path, methods) in root["paths"].as_object().expect("paths") {
        for (method, operation) in methods.as_object().expect("methods") {
            let parameter = |given: &Value| {
                let name = given["$ref"].as_str().or(given["name"].as_str())?.rsplit('/').next()?;
                let repeats = given["in"] != "path" && matches!(name, "tag" | "node-meta" | "name");
                Some((
                    name.to_owned(),
                    if repeats { Shape::List(Shape::Text.into()) } else { Shape::Text },
                ))
            };
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let url = Shape::Struct(parameters.filter_map(parameter).collect(), false);
            let body = match operation.pointer("/requestBody/content/application~1json/schema") {
                Some(schema) => Shape::of_schema(&root, schema, &[]),
                None if operation["requestBody"].is_object() => Shape::Text,
                None => Shape::Fixed("".into()),
            };
            let route = (method.to_uppercase(), path.clone());
            let shapes = Shape::Tuple(vec![url, body]).alternatives().into_iter();
            all.extend(shapes.map(|shape| Target::new(Some(route.clone()), shape)));
        }
    }
    all
}

/// Request with one or two large parts.
pub struct Case<'a> {
    target: &'a Target,
    large: Vec<&'a Site>,
    sizes: Sizes,
}

/// Returns the cases in which each string and list is large, alone and in pairs. Single parts come
/// first, then the pairs that are most likely to multiply: of lists, and close to the top of a
/// request.
#[must_use]
pub fn cases(targets: &[Target]) -> Vec<Case<'_>> {
    let mut all = Vec::new();
    for target in targets {
        for (at, site) in target.sites.iter().enumerate() {
            let pairs = target.sites[..at].iter().map(|other| vec![other, site]);
            for large in pairs.chain([vec![site]]) {
                all.extend(SIZES.map(|sizes| Case { target, large: large.clone(), sizes }));
            }
        }
    }
    all.sort_by_cached_key(|case| {
        // The names of RPC requests begin with two variants.
        let depth = |site: &&Site| {
            site.name.matches(['.', '[']).count().saturating_sub(if case.target.route.is_none() {
                2
            } else {
                0
            })
        };
        let texts = case.large.iter().filter(|site| site.is_text).count();
        let is_option = |site: &&&Site| match case.target.route {
            Some(_) => site.path[0] == 0,
            None => site.name.starts_with(".Read.") && site.path[1] == 0,
        };
        let is_mixed = case.large.len() == 2 && case.large.iter().filter(is_option).count() == 1;
        (case.large.len(), is_mixed, texts, case.large.iter().map(depth).sum::<usize>())
    });
    all
}

impl fmt::Display for Case<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.target.route {
            Some((method, path)) => write!(formatter, "{method} {path}")?,
            None => write!(formatter, "RPC")?,
        }
        self.large.iter().try_for_each(|site| {
            let size = if site.is_text { self.sizes.text } else { self.sizes.list };
            write!(formatter, " {}={size}", site.name.trim_start_matches('.'))
        })
    }
}

impl Case<'_> {
    /// Writes the keys that the request copies or moves, if any.
    pub(super) fn prepare(&self, agent: &Agent) {
        if self.large.iter().any(|site| site.name.ends_with("-from")) {
            let prefix = Shape::Text.value(&[&[]], self.sizes, "", 0);
            let prefix = prefix.as_str().unwrap_or_default();
            root(agent, "DELETE", "/v1/kv/?recurse", &Value::Null);
            root(agent, "PUT", &format!("/v1/kv/{prefix}/"), &Value::Null);
            for round in 0..10 {
                root(
                    agent,
                    "PUT",
                    &format!("/v1/kv/{prefix}/{round}?copy-from={prefix}"),
                    &Value::Null,
                );
            }
        }
    }

    /// Sends the request with the management token. Returns its size, and whether it was accepted.
    pub(super) fn send(&self, agent: &Agent) -> anyhow::Result<(usize, bool)> {
        let large: Vec<_> = self.large.iter().map(|site| &site.path[..]).collect();
        let value = self.target.shape.value(&large, self.sizes, "", 0);
        let Some((method, path)) = &self.target.route else {
            let (payload, port) = (wire::request(ROOT, &value), agent.address().port(8300));
            let mut stream =
                wire::connect_from(Ipv4Addr::LOCALHOST, port, Duration::from_secs(60))?;
            stream.write_all(&wire::greeting(wire::REQUESTS))?;
            stream.read_exact(&mut [0; 4])?;
            stream.write_all(&wire::call(0, &payload))?;
            let (_, response) = wire::response(&mut stream)?;
            return Ok((
                payload.len(),
                response.trim_start_matches(|it: char| !it.is_ascii()).starts_with("Ok"),
            ));
        };
        let mut url = format!("{path}?token={ROOT}");
        for (name, given) in value[0].as_object().into_iter().flatten() {
            let all = given.as_array().map_or(std::slice::from_ref(given), Vec::as_slice);
            for text in all.iter().filter_map(Value::as_str).take(990) {
                match format!("{{{name}}}") {
                    // A copy needs a destination that differs from its source.
                    place if name == "key" && path.contains(&place) => {
                        url = url.replace(&place, &format!("k{text}"));
                    }
                    place if path.contains(&place) => url = url.replace(&place, text),
                    _ => url.push_str(&format!("&{name}={text}")),
                }
            }
        }
        let body = value[1].as_str().map_or_else(|| value[1].to_string(), str::to_owned);
        // A valid host name would be looked up, and another kind of token is in use.
        let url = url
            .replace("{address}", "127.0.0.1:1")
            .replace("token/{kind}", "token/replication")
            .replace(['{', '}'], "");
        if ENDLESS.iter().any(|it| path.contains(it)) {
            let (port, mut status) = (agent.address().port(8500), [0; 12]);
            let mut stream =
                wire::connect_from(Ipv4Addr::LOCALHOST, port, Duration::from_secs(60))?;
            write!(stream, "{method} {url} HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
            stream.read_exact(&mut status)?;
            return Ok((url.len(), status.ends_with(b"200")));
        }
        let response = agent.request(method, &url, body.as_bytes());
        Ok((url.len() + body.len(), response.map_err(anyhow::Error::msg)?.status == 200))
    }
}
