//! Requests and calls that must stay denied, and those that must keep working.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::{Value, json};

use super::host::Host;
use super::journal::Check;
use super::scene::{Failure, Scene, same, text};
use crate::jwt::Signer;

pub(super) const CALL: &str = "call in the mesh";

const SECRET: &str = "/v1/kv/secret/key";
const READ_SECRET: &str = r#"key_prefix "secret/" { policy = "read" }"#;
const DISCOVER: &str =
    r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
const CACHED_QUERY: &str = "GET /v1/query/witness/execute?cached";
const LOGIN: &str = "POST /v1/acl/login";

/// Time in which all servers apply a revocation.
const REPLICATION: Duration = Duration::from_secs(3);
/// Time in which a revocation reaches the caches of agents: `acl.token_ttl`, and a margin.
pub const CACHE_EXPIRY: Duration = Duration::from_secs(45);

/// Rules of the application's token.
pub(super) const RULES: &str = r#"
    key_prefix "witness/" { policy = "write" }
    service_prefix "witness-" { policy = "write" }
    session_prefix "" { policy = "write" }
    node_prefix "" { policy = "read" }"#;

/// A request that no agent may grant.
#[derive(Clone)]
struct Denial {
    description: &'static str,
    token: String,
    line: String,
    body: String,
    /// Time from which it counts. It is not sent earlier, because that would refresh a cache.
    from: Instant,
}

/// Access of a guest: two tokens and a login.
pub struct Grant {
    /// Requests that take the access away, each in another way.
    revocations: Vec<(String, Value)>,
    /// Requests that only work until then.
    denials: Vec<Denial>,
}

/// Outcome that a call through the mesh must have.
#[derive(Clone, Copy, Debug)]
pub enum Call {
    /// It reaches the service that responds with this text.
    Reaches(&'static str),
    /// It reaches nothing.
    Denied,
}

/// All expectations about access.
pub(super) struct Access {
    signer: Signer,
    /// Requests that were never allowed.
    denials: Vec<Denial>,
    /// Revoked grants, with the time of the revocation.
    revoked: Mutex<Vec<(Instant, Grant)>>,
    /// Calls from the steady machine, by the local port of their upstream.
    calls: Mutex<BTreeMap<u16, Call>>,
}

fn denial(description: &'static str, token: &str, line: &str, body: &str) -> Denial {
    let (token, line, body) = (token.to_owned(), line.to_owned(), body.to_owned());
    Denial { description, token, line, body, from: Instant::now() }
}

/// Creates a policy and a token with it. Returns both.
pub(super) fn create_token(host: &Host, root: &str, name: &str, rules: &str) -> (Value, Value) {
    let policy = host.insist(root, "PUT /v1/acl/policy", &json!({"Name": name, "Rules": rules}));
    let token = json!({"Description": name, "Policies": [{"ID": policy["ID"]}]});
    (policy, host.insist(root, "PUT /v1/acl/token", &token))
}

/// Reports whether the agent is Consul's, which never checks the token of a cached query again.
fn is_kept_by_consul(host: &Host, line: &str) -> bool {
    line == CACHED_QUERY && host.is_consul()
}

fn binding_rule(user: &str) -> Value {
    let selector = format!("value.user == \"{user}\"");
    json!({"AuthMethod": "witness", "Selector": selector, "BindType": "service", "BindName": "guest"})
}

impl Access {
    pub(super) fn start(scene: &Arc<Scene>) -> Arc<Self> {
        let put = |path: &str, body| scene.steady().insist(&scene.root, path, &body);
        let signer = Signer::new();
        let config = json!({
            "JWTValidationPubKeys": [signer.public_key],
            "JWTSupportedAlgs": ["ES256"],
            "ClaimMappings": {"sub": "user"},
        });
        put(&format!("PUT {SECRET}"), json!("classified"));
        put("PUT /v1/acl/auth-method", json!({"Name": "witness", "Type": "jwt", "Config": config}));
        put("PUT /v1/acl/binding-rule", binding_rule("employee"));
        put("POST /v1/query", json!({"Name": "witness", "Service": {"Service": "witness-web"}}));
        let (read, foreign) = (format!("GET {SECRET}?stale"), r#"{"Name": "foreign"}"#);
        let denials = vec![
            denial("a read without a token", "", &read, ""),
            denial("a write without a token", "", "PUT /v1/kv/secret/other", "x"),
            denial("a read of a foreign key", &scene.token, &read, ""),
            denial("a foreign service", &scene.token, "PUT /v1/agent/service/register", foreign),
        ];
        let access =
            Arc::new(Self { signer, denials, revoked: Mutex::default(), calls: Mutex::default() });
        let this = Arc::clone(&access);
        scene.repeat(Duration::from_secs(1), move |scene| drop(this.make_calls(scene)));
        access
    }

    fn login(&self, user: &str) -> String {
        let jwt =
            self.signer.sign(&json!({"sub": user, "iat": 1, "nbf": 1, "exp": 4_000_000_000_u64}));
        json!({"AuthMethod": "witness", "BearerToken": jwt}).to_string()
    }

    /// Grants access, and uses it at all agents, so that their caches know it.
    pub(super) fn grant(&self, scene: &Scene) -> Grant {
        let (host, name) = (scene.steady(), format!("guest-{}", rand::random::<u32>()));
        let rules = format!("{READ_SECRET} {DISCOVER}");
        let (_, deleted) = create_token(host, &scene.root, &format!("{name}-deleted"), &rules);
        let (policy, narrowed) = create_token(host, &scene.root, &name, &rules);
        let rule = host.insist(&scene.root, "PUT /v1/acl/binding-rule", &binding_rule(&name));
        let [deleted_secret, narrowed] = [&deleted, &narrowed].map(|it| text(&it["SecretID"]));
        let read = format!("GET {SECRET}?stale");
        let denials = vec![
            denial("a read with a deleted token", &deleted_secret, &read, ""),
            denial("a cached query with a deleted token", &deleted_secret, CACHED_QUERY, ""),
            denial("a read that a policy no longer grants", &narrowed, &read, ""),
            denial("a login that a binding rule no longer admits", "", LOGIN, &self.login(&name)),
        ];
        for agent in scene.agents() {
            for Denial { token, line, body, .. } in &denials {
                crate::eventually(line, CACHE_EXPIRY, || agent.call(token, line, body));
            }
        }
        let revocations = vec![
            (format!("DELETE /v1/acl/token/{}", text(&deleted["AccessorID"])), Value::Null),
            (
                format!("PUT /v1/acl/policy/{}", text(&policy["ID"])),
                json!({"Name": name, "Rules": DISCOVER}),
            ),
            (format!("PUT /v1/acl/binding-rule/{}", text(&rule["ID"])), binding_rule("nobody")),
        ];
        Grant { revocations, denials }
    }

    pub(super) fn revoke(&self, scene: &Scene, mut grant: Grant) {
        let time = Instant::now();
        for (line, body) in &grant.revocations {
            scene.steady().insist(&scene.root, line, body);
        }
        for denial in &mut grant.denials {
            let delay = if denial.line == CACHED_QUERY { CACHE_EXPIRY } else { REPLICATION };
            denial.from = Instant::now() + delay;
        }
        self.revoked.lock().push((time, grant));
    }

    /// Stops expecting the revocations after a time, and returns their grants.
    pub(super) fn forget(&self, since: Instant) -> Vec<Grant> {
        let mut revoked = self.revoked.lock();
        revoked.extract_if(.., |(time, _)| *time >= since).map(|(_, grant)| grant).collect()
    }

    /// Returns the denials that count now.
    fn binding(&self) -> Vec<Denial> {
        let revoked = self.revoked.lock();
        let all = self.denials.iter().chain(revoked.iter().flat_map(|(_, it)| &it.denials));
        all.filter(|it| it.from <= Instant::now()).cloned().collect()
    }

    /// Starts to send the denied requests to an agent, one after the other.
    pub(super) fn observe(self: &Arc<Self>, scene: &Arc<Scene>, host: &Host) {
        let (this, host, mut turn) = (Arc::clone(self), host.clone(), 0);
        scene.repeat(Duration::from_secs(1), move |scene| {
            let denials = this.binding();
            let Denial { description, token, line, body, .. } = &denials[turn % denials.len()];
            if host.call(token, line, body).is_ok() && !is_kept_by_consul(&host, line) {
                scene.violation(Check::Denied, &host, &format!("{description} has succeeded"));
            }
            turn += 1;
        });
    }

    pub(super) fn expect_call(&self, port: u16, call: Option<Call>) {
        let mut calls = self.calls.lock();
        calls.remove(&port);
        calls.extend(call.map(|call| (port, call)));
    }

    /// Makes each call once, and returns those with a wrong outcome.
    fn make_calls(&self, scene: &Scene) -> Vec<Failure> {
        let (host, calls) = (scene.steady(), self.calls.lock().clone());
        let failure = |(port, call)| match (call, host.fetch(port)) {
            (Call::Denied, Err(_)) => None,
            (Call::Reaches(name), Ok(text)) if text == name => {
                scene.attempt(host, CALL, Ok(()));
                None
            }
            (Call::Reaches(_), Err(error)) => {
                scene.attempt::<()>(host, CALL, Err(error.clone()));
                Some((Check::Allowed, host.clone(), format!("the call to port {port}: {error}")))
            }
            // The expectation can have changed during the call.
            (_, Ok(_)) if !self.calls.lock().contains_key(&port) => None,
            (_, Ok(text)) => {
                let reason = format!("the call to port {port} has reached {text}");
                scene.violation(Check::Denied, host, &reason);
                Some((Check::Denied, host.clone(), reason))
            }
        };
        calls.into_iter().filter_map(failure).collect()
    }

    /// Checks that each agent refuses each denied request, and that logins and calls work.
    pub(super) fn verify(&self, scene: &Scene) -> Vec<Failure> {
        let denials = self.binding();
        let mut failures = scene.at_each_agent(Check::Denied, |host| {
            denials.iter().try_for_each(|Denial { description, token, line, body, .. }| {
                if is_kept_by_consul(host, line) {
                    return Ok(());
                }
                let status = host.request(token, line, body)?.status;
                same(&status, &403).map_err(|error| format!("{description}: status {error}"))
            })
        });
        failures.extend(scene.at_each_agent(Check::Allowed, |host| {
            let token = text(&host.call("", LOGIN, &self.login("employee"))?.json()["SecretID"]);
            host.call(&token, "POST /v1/acl/logout", "").map(drop)
        }));
        failures.extend(self.make_calls(scene));
        failures
    }
}
