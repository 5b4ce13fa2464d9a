//! The program `consul-operator`: parses its arguments and runs one command.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::wait::{await_condition, conditions};
use kube::{Client, ResourceExt};
use operator::cluster::build::Defaults;
use operator::cluster::controller;
use operator::cluster::node_data;
use operator::custom_resources;
use operator::install::manifest;
use operator::install::uninstall::release_all;
use operator::kubernetes::lease::Election;
use operator::mesh::webhook;
use operator::process::health;
use operator::process::metrics::Metrics;
use operator::process::scope::Scope;
use operator::process::shutdown;
use operator::resources::ResourceContext;
use operator_access::{Trust, authors, rules, trust};
use operator_api::crds;
use operator_api::names::MANAGER;
use operator_api::objects::USER;
use serde::Serialize;

/// Timeout for the API server to serve a new definition.
const SERVED_MAX: Duration = Duration::from_secs(30);

/// Default log filter; `RUST_LOG` overrides it. It hides the library's messages about each
/// reconciliation.
const LOGGED: &str = "info,kube_runtime=warn";

const USAGE: &str = "\
Usage: consul-operator COMMAND [OPTION...]

Reconciles the ConsulCluster resources of a Kubernetes cluster.

Commands:
  run        Run the operator, inside a cluster or with the current kubeconfig
  crds       Print the custom resource definitions
  manifest   Print the manifest that installs the operator
  rules      Print the operator's RBAC rules, for the Helm chart
  release    Remove the operator's finalizers, so that its resources can be deleted after it was uninstalled
  give       Make the agents' user the owner of a directory; client agents need it for data on their nodes

Options:
  --image=IMAGE          Image of the operator and its agents (run, manifest; default: $CONCORD_IMAGE)
  --namespace=NAME       Watch only this namespace; needs no permissions outside of it (run, manifest, release)
  --trusted-namespaces=A,B
                         Namespaces whose resources may affect CoreDNS, the mesh, other namespaces and foreign addresses,
                         in addition to that of the Lease; * for all (run, manifest; default: default)
  --lease-namespace=NAME Namespace of the leader-election Lease (run; default: $POD_NAMESPACE, else no election)
  --health-addr=ADDRESS  Listen address for /healthz and /metrics (run; default: 0.0.0.0:8080)
  --pull-secrets=A,B     Secrets with registry credentials for all pods that the operator creates (run)
  --assigned-users=BOOL  Set no user IDs in these pods, because the platform assigns them (run; default: false)
  --help, --version

RUST_LOG sets the log filter (default: info,kube_runtime=warn).
";

/// Options of the command.
struct Options {
    image: Option<String>,
    namespace: Option<String>,
    trusted: String,
    lease_namespace: Option<String>,
    health_address: String,
    pull_secrets: Vec<String>,
    has_assigned_users: bool,
}

fn main() -> ExitCode {
    match dispatch(std::env::args().skip(1).collect()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn dispatch(arguments: Vec<String>) -> Result<()> {
    let mut arguments = arguments.into_iter();
    let command = arguments.next().unwrap_or_default();
    if ["", "help", "-h", "--help"].contains(&command.as_str()) {
        print!("{USAGE}");
        return Ok(());
    }
    if command == "--version" {
        println!("consul-operator {}", env!("CARGO_PKG_VERSION"));
        return Ok(());
    }
    if command == "give" {
        let (path, created, valid_since) = (arguments.next(), arguments.next(), arguments.next());
        let path = path.context("give needs a directory")?;
        if let (Some(created), Some(valid_since)) = (created, valid_since) {
            node_data::take_over(Path::new(&path), &created, &valid_since)
                .with_context(|| format!("cannot prepare {path}"))?;
        }
        let user = u32::try_from(USER).ok();
        return std::os::unix::fs::chown(&path, user, user)
            .with_context(|| format!("cannot give {path} to user {USER}"));
    }
    let Some(options) = options(arguments)? else {
        print!("{USAGE}");
        return Ok(());
    };
    match command.as_str() {
        "run" => run(options),
        "release" => release(options.namespace.as_deref()),
        "crds" => print_yaml(&crds::all()),
        "manifest" => print_yaml(&manifest::objects(
            &image(options.image)?,
            options.namespace.as_deref(),
            &options.trusted,
        )?),
        "rules" => print_yaml(&[serde_json::json!({
            "rules": rules::rules(),
            "cluster": rules::cluster_rules(),
            "lease": rules::lease_rules(),
            "release": rules::release_rules(),
            "authors": authors::objects(""),
            "webhook": manifest::webhook_for_chart(),
        })]),
        other => bail!("unknown command {other:?}\n\n{USAGE}"),
    }
}

/// Parses the options; returns `None` if help is requested.
fn options(arguments: impl Iterator<Item = String>) -> Result<Option<Options>> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let mut options = Options {
        image: variable("CONCORD_IMAGE"),
        namespace: None,
        trusted: trust::DEFAULT.to_owned(),
        lease_namespace: variable("POD_NAMESPACE"),
        health_address: "0.0.0.0:8080".to_owned(),
        pull_secrets: Vec::new(),
        has_assigned_users: false,
    };
    let mut arguments = arguments.peekable();
    while let Some(argument) = arguments.next() {
        let (name, value) = match argument.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => (argument, None),
        };
        if name == "--help" || name == "-h" {
            return Ok(None);
        }
        let known = [
            "--image",
            "--namespace",
            "--trusted-namespaces",
            "--lease-namespace",
            "--health-addr",
            "--pull-secrets",
            "--assigned-users",
        ];
        if !known.contains(&name.as_str()) {
            bail!("unknown option {name}\n\n{USAGE}");
        }
        let value =
            value.or_else(|| arguments.next()).with_context(|| format!("{name} needs a value"))?;
        match name.as_str() {
            "--image" => options.image = Some(value),
            "--namespace" => options.namespace = Some(value),
            "--trusted-namespaces" => options.trusted = value,
            "--lease-namespace" => options.lease_namespace = Some(value),
            "--pull-secrets" => {
                options.pull_secrets = value.split_terminator(',').map(str::to_owned).collect();
            }
            "--assigned-users" => {
                options.has_assigned_users = value.parse().context("--assigned-users")?;
            }
            _ => options.health_address = value,
        }
    }
    Ok(Some(options))
}

fn image(image: Option<String>) -> Result<String> {
    image
        .filter(|image| !image.is_empty())
        .context("the image of the agents is unknown; set --image or CONCORD_IMAGE")
}

fn print_yaml(documents: &[impl Serialize]) -> Result<()> {
    for document in documents {
        print!("---\n{}", serde_yaml::to_string(document)?);
    }
    Ok(())
}

#[tokio::main]
async fn release(namespace: Option<&str>) -> Result<()> {
    let released =
        release_all(&connect().await?, namespace).await.context("cannot release every resource")?;
    println!("released {released} resources");
    Ok(())
}

async fn connect() -> Result<Client> {
    Client::try_default()
        .await
        .context("cannot find the Kubernetes API; run inside a cluster or set KUBECONFIG")
}

#[tokio::main]
async fn run(options: Options) -> Result<()> {
    let filter =
        tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| LOGGED.into());
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).init();
    let defaults = Defaults {
        image: image(options.image)?,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        namespace: options.lease_namespace.clone(),
        pull_secrets: options.pull_secrets,
        has_assigned_users: options.has_assigned_users,
    };
    let trust = Trust::parse(&options.trusted, options.lease_namespace.as_deref());
    let trust = trust.map_err(anyhow::Error::msg).context("--trusted-namespaces")?;
    let client = operator::kubernetes::readable::client(connect().await?);
    shutdown::listen().context("cannot listen for signals")?;
    let metrics = Arc::new(Metrics::default());
    let scope = Scope { namespace: options.namespace, defaults, trust };
    // Its configuration applies to all namespaces.
    let webhook = options.lease_namespace.clone().filter(|_| scope.namespace.is_none());
    tokio::select! {
        result = health::serve(&options.health_address, Arc::clone(&metrics)) => result,
        result = webhook::serve(client.clone(), webhook.clone(), scope.clone()) => result,
        result = Box::pin(run_controller(client.clone(), scope.clone(), options.lease_namespace, webhook, metrics)) => result,
    }
}

/// Waits for the Lease, if one is configured, and then runs the controllers until the program is
/// stopped. `lease` and `webhook` are the namespaces of the Lease and of the webhook's CA.
async fn run_controller(
    client: Client,
    scope: Scope,
    lease: Option<String>,
    webhook: Option<String>,
    metrics: Arc<Metrics>,
) -> Result<()> {
    let me = format!("{}-{}", std::env::var("HOSTNAME").unwrap_or_default(), uuid::Uuid::new_v4());
    let mut election =
        lease.as_deref().map(|namespace| Election::new(client.clone(), namespace, me));
    if let Some(election) = &mut election {
        tokio::select! {
            () = election.win() => {}
            () = shutdown::requested() => return Ok(()),
        }
    }
    if scope.namespace.is_none() {
        // With access to only one namespace, the operator cannot update the definitions: they were
        // applied during the installation.
        update_definitions(&client).await?;
    }
    tracing::info!(
        version = scope.defaults.version,
        image = scope.defaults.image,
        "watching ConsulClusters"
    );
    metrics.leads(true);
    // Reconciliations of clusters are completed first. The other controllers can be interrupted at
    // any point.
    let resources = Arc::new(ResourceContext::new(client.clone(), scope.clone()));
    let controller = Box::pin(async {
        let controllers = async {
            tokio::join!(
                controller::run(client.clone(), scope, metrics),
                custom_resources::run(resources)
            )
        };
        tokio::select! {
            _ = controllers => {}
            () = webhook::maintain_ca(&client, webhook) => {}
        }
    });
    match &mut election {
        None => controller.await,
        Some(election) => {
            tokio::select! {
                () = controller => {}
                result = election.hold() => return result,
            }
            election.release().await;
        }
    }
    Ok(())
}

/// Updates the definitions to this version, because Helm installs them once and never updates them.
async fn update_definitions(client: &Client) -> Result<()> {
    let api: Api<CustomResourceDefinition> = Api::all(client.clone());
    let params = PatchParams::apply(MANAGER).force();
    for crd in crds::all() {
        let name = crd.name_any();
        api.patch(&name, &params, &Patch::Apply(&crd))
            .await
            .with_context(|| format!("cannot apply {name}"))?;
        let served = conditions::is_crd_established();
        let wait = await_condition(api.clone(), &name, served);
        tokio::time::timeout(SERVED_MAX, wait)
            .await
            .with_context(|| format!("{name} is not served"))??;
    }
    Ok(())
}
