//! Fault injection for the operator, which runs outside the cluster with a proxy between it and the
//! API server.
//!
//! `run` is the program inside the cluster's network: it keeps the operator running until its stdin
//! is closed and then prints a report. [`FaultyOperator`] is its handle. A step is a request that
//! changes something. The proxy remembers the steps, so that each fails at first and then succeeds.

use std::collections::HashMap;
use std::convert::Infallible;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::Read as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode, Uri, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use kube::client::Body;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::environment::Environment;
use crate::load::inside;

/// Maximum number of faults per object, because some steps differ each time.
const FAULTS_MAX: u32 = 4;
/// The same limit for refused requests, which delay the operator: one fault before the step and one
/// after it.
const REFUSALS_MAX: u32 = 2;
/// Number of watches that fail with status 410, about one per kind. Later ones only end early.
const WATCHES_LOST: u32 = 8;
/// Interval for restarting an operator that has exited, as a kubelet would.
const INTERVAL: Duration = Duration::from_millis(200);
/// Fields of an object that differ each time it is generated, in addition to times.
const CHANGING: &[&str] = &["data", "stringData", "resourceVersion", "annotations"];

/// Type of fault.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub enum Fault {
    /// The operator is killed before each step, and then after each step before it receives the
    /// response.
    Killed,
    /// Each step fails once, or succeeds but returns an error. Watches end after a second, and the
    /// first ones fail with status 410.
    Refused,
    /// A second operator runs without leader election.
    Doubled,
}

/// Time of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moment {
    /// The step is not executed.
    Before,
    /// The step is executed, but its response is lost.
    After,
}

/// Parameters of the tested operator.
#[derive(Deserialize, Serialize)]
struct InjectionPlan {
    fault: Fault,
    program: String,
    image: String,
    namespace: String,
    kubeconfig: String,
    /// Token of the operator's own account, so that its regular permissions apply.
    token: String,
}

/// Results of the fault injection.
#[derive(Debug, Deserialize, Serialize)]
pub struct Report {
    /// Number of steps that were not executed or whose response was lost.
    pub faults: u32,
    /// Number of operator starts.
    pub starts: u32,
}

/// Handle of the tested operator.
pub struct FaultyOperator(Child);

impl FaultyOperator {
    /// Starts the operator for one namespace, in which no other operator may be active.
    pub fn start(environment: &Environment, fault: Fault, namespace: &str) -> Result<Self> {
        let token =
            ["create", "token", "concord-operator", "-n", "concord-system", "--duration=1h"];
        let plan = InjectionPlan {
            fault,
            program: environment.operator.clone(),
            image: environment.image.clone(),
            namespace: namespace.to_owned(),
            kubeconfig: environment.kubeconfig.clone(),
            token: environment.kubectl.run(&token)?.trim().to_owned(),
        };
        let mut command =
            inside(&environment.node_namespace, &["faults", &serde_json::to_string(&plan)?])?;
        let child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start the operator")?;
        Ok(Self(child))
    }

    /// Stops the operator and returns the report.
    pub fn stop(mut self) -> Result<Report> {
        drop(self.0.stdin.take());
        let mut text = String::new();
        self.0.stdout.take().context("it has no output")?.read_to_string(&mut text)?;
        self.0.wait()?;
        serde_json::from_str(text.trim())
            .context("the operator with injected faults printed no report")
    }
}

impl Drop for FaultyOperator {
    fn drop(&mut self) {
        // The program exits when its stdin is closed, and stops the operator.
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}

/// Keeps the operator running until stdin is closed.
#[tokio::main]
pub async fn run(plan: &str) -> Result<()> {
    let plan: InjectionPlan = serde_json::from_str(plan)?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let dir = tempfile::tempdir()?;
    let proxy = Arc::new(
        Proxy::new(&plan, &format!("http://{}", listener.local_addr()?), dir.path()).await?,
    );
    let serving = tokio::spawn(serve(listener, Arc::clone(&proxy)));
    let stop = tokio::task::spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new()));
    tokio::pin!(stop);
    loop {
        proxy.start_missing();
        if let Ok(ended) = tokio::time::timeout(INTERVAL, &mut stop).await {
            ended??;
            break;
        }
    }
    serving.abort();
    proxy.kill();
    println!("{}", serde_json::to_string(&proxy.report())?);
    Ok(())
}

async fn serve(listener: TcpListener, proxy: Arc<Proxy>) {
    while let Ok((stream, _)) = listener.accept().await {
        let proxy = Arc::clone(&proxy);
        let service = hyper::service::service_fn(move |request| {
            let proxy = Arc::clone(&proxy);
            async move { Ok::<_, Infallible>(proxy.answer(request).await) }
        });
        // The connection ends with the operator.
        tokio::spawn(
            hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service),
        );
    }
}

/// Proxy between the operator and the API server.
struct Proxy {
    fault: Fault,
    client: kube::Client,
    operators: Mutex<Vec<Option<Child>>>,
    command: Mutex<Command>,
    /// Number of times that a step was seen, and number of faults per object.
    seen: Mutex<HashMap<u64, u32>>,
    watches: AtomicU32,
    faults: AtomicU32,
    starts: AtomicU32,
}

impl Proxy {
    async fn new(plan: &InjectionPlan, address: &str, dir: &Path) -> Result<Self> {
        let file = dir.join("kubeconfig");
        let rough = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "rough", "cluster": {"server": address}}],
            "contexts": [{"name": "rough", "context": {"cluster": "rough", "user": ""}}],
            "current-context": "rough",
        });
        std::fs::write(&file, rough.to_string())?;
        let mut command = Command::new(&plan.program);
        command.args([
            "run",
            "--health-addr=127.0.0.1:0",
            &format!("--namespace={}", plan.namespace),
        ]);
        command
            .arg(format!("--image={}", plan.image))
            .env("KUBECONFIG", &file)
            .env("RUST_LOG", "warn");
        command.env_remove("POD_NAMESPACE").stdin(Stdio::null()).stdout(Stdio::null());
        let kubeconfig = kube::config::Kubeconfig::read_from(&plan.kubeconfig)?;
        let mut config =
            kube::Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await?;
        config.auth_info =
            kube::config::AuthInfo { token: Some(plan.token.clone().into()), ..Default::default() };
        let count = if plan.fault == Fault::Doubled { 2 } else { 1 };
        Ok(Self {
            fault: plan.fault,
            client: kube::Client::try_from(config)?,
            operators: Mutex::new((0..count).map(|_| None).collect()),
            command: Mutex::new(command),
            seen: Mutex::default(),
            watches: AtomicU32::new(0),
            faults: AtomicU32::new(0),
            starts: AtomicU32::new(0),
        })
    }

    fn report(&self) -> Report {
        Report {
            faults: self.faults.load(Ordering::Relaxed),
            starts: self.starts.load(Ordering::Relaxed),
        }
    }

    /// Starts the operators that are not running.
    fn start_missing(&self) {
        for operator in self.operators.lock().iter_mut() {
            if !operator.as_mut().is_some_and(|running| matches!(running.try_wait(), Ok(None))) {
                *operator = self.command.lock().spawn().ok();
                self.starts.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    fn kill(&self) {
        for operator in self.operators.lock().iter_mut().flatten() {
            // The operator may have exited.
            let _ = operator.kill();
            let _ = operator.wait();
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        let (parts, body) = request.into_parts();
        // The request is incomplete if the operator was killed.
        let Ok(body) = body.collect().await else {
            return refusal(StatusCode::BAD_REQUEST, "BadRequest");
        };
        let body = body.to_bytes();
        let moment = self.moment(&parts, &body);
        if self.fault == Fault::Refused
            && is_watch(&parts)
            && self.watches.fetch_add(1, Ordering::Relaxed) < WATCHES_LOST
        {
            return refusal(StatusCode::GONE, "Expired");
        }
        if moment == Some(Moment::Before) {
            return self.inject_fault(StatusCode::INTERNAL_SERVER_ERROR, "InternalError");
        }
        let response = self.forward(parts, Body::from(body)).await;
        if moment == Some(Moment::After) {
            self.inject_fault(StatusCode::CONFLICT, "Conflict")
        } else {
            response
        }
    }

    /// Kills the operator, or returns this error to it.
    fn inject_fault(&self, status: StatusCode, reason: &str) -> Response<Body> {
        self.faults.fetch_add(1, Ordering::Relaxed);
        if self.fault == Fault::Killed {
            self.kill();
        }
        refusal(status, reason)
    }

    async fn forward(&self, mut parts: Parts, body: Body) -> Response<Body> {
        parts.headers.remove(header::HOST);
        if self.fault == Fault::Refused && is_watch(&parts) {
            parts.uri = ending_soon(&parts.uri);
        }
        match self.client.send(Request::from_parts(parts, body)).await {
            Ok(mut response) => {
                response.headers_mut().remove(header::TRANSFER_ENCODING);
                response
            }
            Err(error) => {
                eprintln!("the API server: {error}");
                refusal(StatusCode::BAD_GATEWAY, "BadGateway")
            }
        }
    }

    /// Returns the time of the next fault for a step; `None` if the request is not a step or has
    /// reached its limit.
    fn moment(&self, parts: &Parts, body: &[u8]) -> Option<Moment> {
        let path = parts.uri.path();
        if parts.method == Method::GET
            || ["/events", "/leases", "/selfsubject"].iter().any(|one| path.contains(one))
        {
            return None;
        }
        let mut seen = self.seen.lock();
        let mut times_seen = |of: &dyn Fn(&mut DefaultHasher)| {
            let mut hasher = DefaultHasher::new();
            of(&mut hasher);
            let times = seen.entry(hasher.finish()).or_default();
            *times += 1;
            *times - 1
        };
        let mut content: Value = serde_json::from_slice(body).unwrap_or_default();
        forget_changing(&mut content);
        let times =
            times_seen(&|hasher| (parts.method.as_str(), path, content.to_string()).hash(hasher));
        let moment = match (self.fault, times) {
            (Fault::Killed, 0) => Moment::Before,
            (Fault::Killed, 1) => Moment::After,
            (Fault::Refused, 0) if self.faults.load(Ordering::Relaxed).is_multiple_of(2) => {
                Moment::Before
            }
            (Fault::Refused, 0) => Moment::After,
            _ => return None,
        };
        let most = if self.fault == Fault::Refused { REFUSALS_MAX } else { FAULTS_MAX };
        (times_seen(&|hasher| path.hash(hasher)) < most).then_some(moment)
    }
}

fn is_watch(parts: &Parts) -> bool {
    parts.method == Method::GET
        && parts.uri.query().is_some_and(|query| query.contains("watch=true"))
}

/// Returns the URI of the same watch with a timeout of one second.
fn ending_soon(uri: &Uri) -> Uri {
    let text = uri.to_string();
    let (path, query) = text.split_once('?').unwrap_or((&text, ""));
    let others = query.split('&').filter(|one| !one.starts_with("timeoutSeconds="));
    let query: Vec<&str> = others.chain(["timeoutSeconds=1"]).collect();
    format!("{path}?{}", query.join("&")).parse().unwrap_or_else(|_| uri.clone())
}

/// Removes the fields that differ between two attempts of the same step.
fn forget_changing(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !CHANGING.contains(&&**name));
            fields.values_mut().for_each(forget_changing);
        }
        Value::Array(items) => items.iter_mut().for_each(forget_changing),
        Value::String(text)
            if text.len() >= 20 && text.ends_with('Z') && text.as_bytes()[10] == b'T' =>
        {
            text.clear();
        }
        _ => {}
    }
}

/// Returns an error response like the responses of the API server.
fn refusal(status: StatusCode, reason: &str) -> Response<Body> {
    let text = json!({
        "apiVersion": "v1", "kind": "Status", "status": "Failure", "code": status.as_u16(), "reason": reason,
        "message": format!("{reason}, says the test"),
    });
    let mut response = Response::new(Body::from(text.to_string().into_bytes()));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    response
}
