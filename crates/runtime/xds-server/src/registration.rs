//! The registration of a proxy: with this agent, or only in the catalog, as for the proxies of pods
//! in Kubernetes.

use std::sync::Arc;

use budget::Account;
use model::entry::ApiGateway;
use model::{CheckServiceNode, ServiceKind, Token};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Code, Status};
use xds::discovery::Node;
use xds::limits::REGISTRATION_TIMEOUT;
use xds::{Document, InputKey, Proxy, Value, Wanted};

use crate::XdsContext;
use crate::follow::Followers;
use crate::grpc::exhausted;

/// Metadata of a proxy that names its node, if it is registered in the catalog.
pub(crate) const NODE_NAME: &str = "node_name";

/// Follows the registration of a proxy.
pub(crate) struct Registration {
    shared: Arc<XdsContext>,
    id: String,
    source: Source,
    stored_report: Option<String>,
}

enum Source {
    Agent(watch::Receiver<u64>),
    Catalog(CatalogRow),
}

/// The row of a proxy in the catalog: among the sidecars of its service or, for a gateway, among
/// the instances.
struct CatalogRow {
    followers: Followers,
    filter: String,
}

impl CatalogRow {
    /// Follows the lists in which the proxy may be; `true` stands for the one of a gateway.
    fn look_in(&mut self, lists: &[bool]) -> Result<(), Status> {
        let key = |is_gateway: &bool| InputKey::Registration {
            filter: self.filter.clone(),
            is_gateway: *is_gateway,
        };
        let basic = lists.iter().map(key).collect();
        self.followers.follow(Wanted { basic, further: Vec::new() }, 0).map_err(exhausted)
    }

    /// Waits for a change. Returns the row; `None` if it is missing.
    async fn next(&mut self, shared: &XdsContext) -> Result<Option<CheckServiceNode>, Status> {
        let mut is_missing = false;
        while !is_missing {
            for (key, value) in self.followers.changes().await {
                match value {
                    Value::Known(document) => {
                        if let Some(row) = read(&document) {
                            let is_gateway =
                                matches!(*key, InputKey::Registration { is_gateway: true, .. });
                            return self.look_in(&[is_gateway]).map(|()| Some(row));
                        }
                        is_missing = true;
                    }
                    Value::TooLarge => {
                        return Err(exhausted(shared.backend.admission().memory_error()));
                    }
                    // The proxy keeps its configuration while the catalog cannot be read.
                    Value::Old(_) | Value::Unreadable | Value::Refused | Value::Revoked => {}
                }
            }
        }
        // The metadata of a proxy does not have its kind.
        self.look_in(&[false, true]).map(|()| None)
    }
}

impl Registration {
    /// Follows the registration of the proxy that a request names. If its metadata has a
    /// `node_name`, it is registered in the catalog, on that node, and the token must be valid for
    /// its service.
    pub(crate) async fn new(
        shared: &Arc<XdsContext>,
        token: &Token,
        account: &Account,
        proxy: &Node,
    ) -> Result<Self, Status> {
        let source = match proxy.metadata.as_ref().and_then(|metadata| metadata.text(NODE_NAME)) {
            None => {
                let mut changes = shared.local.watch();
                changes.borrow_and_update();
                Source::Agent(changes)
            }
            Some(node) => {
                shared.authorize(token, &proxy.cluster).await?;
                let followers = Followers::new(
                    Arc::clone(shared),
                    &proxy.cluster,
                    token.clone(),
                    account.clone(),
                );
                let filter = format!(
                    "Node.Node == {} and Service.ID == {}",
                    literal(node),
                    literal(&proxy.id)
                );
                let mut row = CatalogRow { followers, filter };
                row.look_in(&[node == model::reserved::GATEWAY_NODE])?;
                Source::Catalog(row)
            }
        };
        Ok(Self { shared: Arc::clone(shared), id: proxy.id.clone(), source, stored_report: None })
    }

    /// Returns whether the proxy is registered with this agent.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self.source, Source::Agent(_))
    }

    /// Returns the rejections that the catalog has for the pod of an API gateway; `None` for other
    /// proxies.
    pub(crate) fn stored_report(&self) -> Option<&str> {
        self.stored_report.as_deref()
    }

    /// Returns the registration. Waits until a proxy is in the catalog.
    pub(crate) async fn first(&mut self) -> Result<Proxy, Status> {
        if self.is_local() {
            return self.shared.local_proxy(&self.id);
        }
        let mut missing = None;
        let registered = async {
            loop {
                match self.next().await {
                    Err(status) if status.code() == Code::NotFound => missing = Some(status),
                    found => return found,
                }
            }
        };
        match timeout(REGISTRATION_TIMEOUT, registered).await {
            Ok(found) => found,
            Err(_) => Err(missing.unwrap_or_else(|| {
                let text =
                    "cannot read the registration of the proxy; the agent's log has the cause";
                Status::new(Code::Unavailable, text)
            })),
        }
    }

    /// Waits for a change. Returns the new registration.
    pub(crate) async fn next(&mut self) -> Result<Proxy, Status> {
        match &mut self.source {
            Source::Agent(changes) => {
                if changes.changed().await.is_err() {
                    return Err(Status::new(Code::Unavailable, "the agent stops"));
                }
                self.shared.local_proxy(&self.id)
            }
            Source::Catalog(row) => {
                let row = row.next(&self.shared).await?.ok_or_else(|| self.missing())?;
                self.stored_report = report_in(&row);
                self.shared.proxy(crate::located(row.service, &row.node), Vec::new())
            }
        }
    }

    fn missing(&self) -> Status {
        let text =
            format!("the catalog has no proxy with the ID {:?} that this token may read", self.id);
        Status::new(Code::NotFound, text)
    }
}

/// Reads the only instance in a response of `/v1/health`.
fn read(document: &Document) -> Option<CheckServiceNode> {
    let rows: Vec<CheckServiceNode> = document.decode()?;
    rows.into_iter().next()
}

/// Returns a text as a value in a filter, in which even an escaped quote would end it.
pub(crate) fn literal(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', r"\\").replace('"', r"\x22").replace('\n', r"\n"))
}

fn report_in(row: &CheckServiceNode) -> Option<String> {
    let check = row.checks.iter().find(|it| it.kind == ApiGateway::REJECTION_CHECK);
    (row.service.kind == ServiceKind::ApiGateway)
        .then(|| check.map(|it| it.notes.clone()).unwrap_or_default())
}
