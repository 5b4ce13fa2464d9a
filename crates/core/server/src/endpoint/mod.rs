//! Implementation of the requests: validation and commands of writes, and dependencies, rows and
//! JSON of queries. Each family of endpoints has its own file.

pub mod autopilot;
mod catalog;
mod coordinate;
mod health;
mod imported;
mod kv;
mod kv_history;
pub(crate) mod listing;
mod lists;
mod matching;
mod page;
mod prepared_query;
mod session;
mod shared;
mod targets;
mod txn;
mod ui;
mod write_context;

use filter::{Filter, Schema};
use model::{KvCopy, TextMap, Token};
use state::{Command, Outcome, Source, Table, View};

use crate::acl::{self, Caller, visibility};
use crate::cost::{self, Repetition};
use crate::limits::{DECODED_LIST_BYTES_MAX, SEGMENTS};
use crate::near::sorted;
use crate::output::{Document, Output};
use crate::request::{
    ErrorKind, MeshQuery, Page, Query, RequestError, Response, Rows, UiQuery, Write,
};
use crate::result_cache::{QueryResult, ResultCache};
use crate::verdicts::observations::Observations;
use crate::{mesh, peering, replication};

pub use coordinate::{check_coordinate, datacenters as datacenter_coordinates};
pub use health::aggregate;
pub use prepared_query::{FailOver, FailoverDestination, fail_over};
pub use targets::TargetGroup;
pub use write_context::WriteContext;

/// Data that a query depends on.
#[derive(Clone, Copy, Debug)]
pub struct Dependency<'a>(Source<'a>);

impl<'a> Dependency<'a> {
    /// Returns the source for use with a view.
    #[must_use]
    pub fn as_source(self) -> Source<'a> {
        self.0
    }
}

/// Returns the data that the result of a query depends on, which determines its index and watches.
/// A filter can depend on more than the result contains.
#[must_use]
pub fn source(query: &Query, is_filtered: bool) -> Dependency<'_> {
    use Table::{Checks, Coordinates, Nodes, PreparedQueries, Services};
    Dependency(match query {
        Query::KvGet { key, .. }
        | Query::KvHistory { key }
        | Query::KvAt { key, is_recurse: false, .. } => Source::Key(key),
        Query::KvAt { key, .. } => Source::Prefix(key),
        Query::KvList { prefix, .. }
        | Query::KvKeys { prefix, .. }
        | Query::KvLocked { prefix }
        | Query::KvSince { prefix, .. } => Source::Prefix(prefix),
        Query::Nodes { .. } | Query::NodesByAddress { .. } => Source::Tables(&[Nodes]),
        Query::Services { meta } if meta.is_empty() && !is_filtered => Source::Tables(&[Services]),
        Query::Services { .. } | Query::ServicesByAddress { .. } => {
            Source::Tables(&[Nodes, Services])
        }
        Query::ServiceNodes { service, .. } | Query::ServiceHealth { service, .. } => {
            Source::Service(service)
        }
        Query::MeshNodes { service, .. } | Query::MeshHealth { service, .. } => {
            Source::Mesh(service)
        }
        Query::NodeServices { node } => Source::Node(node),
        Query::ServiceChecks { meta, .. } | Query::ChecksInState { meta, .. }
            if !meta.is_empty() =>
        {
            Source::Tables(&[Nodes, Checks])
        }
        Query::NodeChecks { .. } | Query::ServiceChecks { .. } | Query::ChecksInState { .. } => {
            Source::Tables(&[Checks])
        }
        Query::Ui(UiQuery::Access { .. }) => Source::Tables(&[Table::ConfigEntries]),
        Query::Ui(UiQuery::GatewayServices { .. }) => {
            Source::Tables(&[Nodes, Services, Checks, Table::ConfigEntries])
        }
        Query::Ui(UiQuery::ServiceHealth(_) | UiQuery::Overview | UiQuery::Topology { .. }) => {
            Source::Tables(&[
                Nodes,
                Services,
                Checks,
                Table::ImportedServices,
                Table::ConfigEntries,
            ])
        }
        Query::AllHealth { .. }
        | Query::Targets(_)
        | Query::NodeDump { .. }
        | Query::Shared { .. }
        | Query::Ui(
            UiQuery::Services
            | UiQuery::Nodes
            | UiQuery::Node { .. }
            | UiQuery::NodeHealth(_)
            | UiQuery::Search(_),
        ) => Source::Tables(&[Nodes, Services, Checks]),
        Query::Session { id } => Source::Session(id),
        Query::Sessions => Source::Tables(&[Table::Sessions]),
        Query::NodeSessions { node } => Source::NodeSessions(node),
        Query::IngressHealth { service, .. } => Source::Ingress(service),
        Query::Mesh(query) => mesh::source(query),
        // The result has no index, and the query does not block.
        Query::Txn { .. } => Source::Tables(&[]),
        // The history has its own index.
        Query::History(_) => Source::Tables(&[]),
        Query::Acl(query) => acl::query::source(query),
        Query::Changes(asked) => asked.of.source(),
        Query::Peering(query) => peering::source(query),
        Query::Imported { peer, query } => imported::source(peer, query),
        Query::Coordinates { .. } | Query::NodeCoordinates { .. } => Source::Tables(&[Coordinates]),
        Query::PreparedQueries | Query::PreparedQuery { .. } => Source::Tables(&[PreparedQueries]),
        // These queries do not block, and their index has no meaning.
        Query::ExplainQuery { .. } | Query::ExecuteQuery(_) | Query::ServeQuery(_) => {
            Source::Tables(&[])
        }
    })
}

/// Returns whether the rows are sorted by distance. The order then also depends on coordinates,
/// which do not wake blocking queries.
pub(crate) fn is_sorted_by_distance(query: &Query) -> bool {
    match query {
        Query::Nodes { near, .. }
        | Query::ServiceNodes { near, .. }
        | Query::ServiceHealth { near, .. }
        | Query::MeshNodes { near, .. }
        | Query::MeshHealth { near, .. }
        | Query::IngressHealth { near, .. }
        | Query::ServiceChecks { near, .. }
        | Query::ChecksInState { near, .. } => !near.is_empty(),
        _ => false,
    }
}

/// Returns whether a query has to compile the regular expression of a template.
#[must_use]
pub fn compiles_template(view: &View, query: &Query) -> bool {
    match query {
        Query::ExecuteQuery(wanted) => prepared_query::needs_compiling(view, &wanted.id_or_name),
        Query::ExplainQuery { id_or_name } => prepared_query::needs_compiling(view, id_or_name),
        _ => false,
    }
}

/// Returns the query's own token, which replaces the caller's token, if it has one.
pub(crate) fn own_token<'a>(view: &'a View, query: &Query) -> Option<&'a Token> {
    match query {
        Query::ExecuteQuery(wanted) => prepared_query::own_token(view, &wanted.id_or_name),
        _ => None,
    }
}

/// Validates a query.
///
/// # Errors
/// Returns an error if the query is invalid.
pub fn check_query(query: &Query) -> Result<(), RequestError> {
    cost::check_query(query)?;
    match query {
        Query::Imported { query, .. } => imported::check(query),
        _ => Ok(()),
    }
}

/// Parses the filter expression of a query. Returns `None` for an empty text and for queries
/// without support for filters.
///
/// # Errors
/// Returns an error if the expression is invalid.
pub fn parse_filter(query: &Query, text: &str) -> Result<Option<Filter>, RequestError> {
    let schema: &Schema = match query {
        _ if text.is_empty() => return Ok(None),
        Query::Nodes { .. } => &filter::NODE,
        Query::Services { .. } | Query::ServiceNodes { .. } | Query::MeshNodes { .. } => {
            &filter::SERVICE_INSTANCE
        }
        Query::NodeServices { .. } => &filter::NODE_SERVICE,
        Query::ServiceHealth { .. } | Query::MeshHealth { .. } => &filter::HEALTH,
        Query::IngressHealth { .. } | Query::AllHealth { .. } => &filter::HEALTH,
        Query::Targets(_) => &filter::HEALTH,
        Query::Mesh(MeshQuery::ConfigEntries { .. }) => &filter::CONFIG_ENTRY,
        Query::Mesh(MeshQuery::Intentions) => &filter::INTENTION,
        Query::Mesh(MeshQuery::ExportedServices) => &filter::EXPORTED_SERVICE,
        Query::Mesh(MeshQuery::ImportedServices) => &filter::IMPORTED_SERVICE,
        Query::Ui(UiQuery::Services) => &filter::HEALTH,
        Query::Ui(UiQuery::Nodes) => &filter::NODE_DUMP,
        Query::Mesh(_) | Query::Ui(_) => return Ok(None),
        Query::NodeChecks { .. } | Query::ServiceChecks { .. } | Query::ChecksInState { .. } => {
            &filter::CHECK
        }
        Query::KvGet { .. } | Query::KvList { .. } => return Ok(None),
        Query::KvKeys { .. } | Query::KvLocked { .. } => return Ok(None),
        Query::Shared { .. } => return Ok(None),
        Query::NodeDump { .. } | Query::NodesByAddress { .. } | Query::ServicesByAddress { .. } => {
            return Ok(None);
        }
        Query::Session { .. } | Query::Sessions | Query::NodeSessions { .. } => return Ok(None),
        Query::History(_) | Query::KvHistory { .. } | Query::KvAt { .. } => return Ok(None),
        Query::Txn { .. } | Query::KvSince { .. } | Query::Acl(_) => return Ok(None),
        Query::Coordinates { .. } | Query::NodeCoordinates { .. } | Query::PreparedQueries => {
            return Ok(None);
        }
        Query::PreparedQuery { .. } | Query::ExplainQuery { .. } => return Ok(None),
        Query::ExecuteQuery(_) | Query::ServeQuery(_) | Query::Changes(_) | Query::Peering(_) => {
            return Ok(None);
        }
        Query::Imported { query, .. } => return parse_filter(query, text),
    };
    let wrong = |error| {
        RequestError::failed(format!("Failed to create boolean expression evaluator: {error}"))
    };
    Filter::parse(text, schema).map(Some).map_err(wrong)
}

/// Returns the result of a query, without rows that the caller cannot read. `datacenter` is the
/// datacenter of the server.
///
/// # Errors
/// Returns an error if the caller lacks the permission for the query, or if the query fails.
pub fn evaluate(
    view: &View,
    caller: &Caller,
    query: &Query,
    filter: Option<&Filter>,
    datacenter: &str,
) -> Result<Rows, RequestError> {
    Ok(evaluate_visible(view, caller, query, filter, &Page::default(), datacenter)?.0)
}

/// Like [`evaluate`] for a page, and returns whether ACLs removed any row.
fn evaluate_visible(
    view: &View,
    caller: &Caller,
    query: &Query,
    filter: Option<&Filter>,
    page: &Page,
    datacenter: &str,
) -> Result<(Rows, bool), RequestError> {
    acl::table::check_query(caller, query)?;
    let paged = match query {
        Query::KvList { prefix, .. } => Some(kv::list(view, caller, prefix, page)),
        Query::KvKeys { prefix, separator } => {
            Some(kv::keys(view, caller, prefix, separator, page))
        }
        _ => lists::PageReader { view, caller, filter, page }.rows(query),
    };
    let needs_cut = paged.is_none() && !page.is_whole();
    let mut response = paged.map_or_else(|| rows(view, caller, query, filter, datacenter), Ok)?;
    let is_filtered = !caller.is_unrestricted() && {
        let has_removed = acl::rows::retain_visible(caller, query, &mut response);
        visibility::hides_rows(view, caller, query, &response).unwrap_or(has_removed)
    };
    Ok((if needs_cut { page::cut(response, page) } else { response }, is_filtered))
}

/// Returns the complete result of a query that cannot start at a cursor.
fn rows(
    view: &View,
    caller: &Caller,
    query: &Query,
    filter: Option<&Filter>,
    datacenter: &str,
) -> Result<Rows, RequestError> {
    let origin = |near| visibility::origin(view, caller, near);
    let instances = |near| sorted(view, origin(near), visibility::instances(view, caller, query));
    Ok(match query {
        Query::KvGet { key, .. } => kv::get(view, key),
        Query::KvList { .. }
        | Query::KvKeys { .. }
        | Query::Nodes { .. }
        | Query::Services { .. }
        | Query::ServiceNodes { .. }
        | Query::ServiceHealth { .. }
        | Query::AllHealth { .. }
        | Query::ServiceChecks { .. }
        | Query::ChecksInState { .. }
        | Query::Sessions => return Err(RequestError::failed("this list is read by pages")),
        Query::KvLocked { prefix } => kv::locked(view, prefix),
        Query::KvHistory { key } => kv_history::versions(view, key)?,
        Query::KvAt { key, index, is_recurse, time, .. } => {
            kv_history::at(view, caller, key, (*index, *time), *is_recurse)?
        }
        Query::MeshNodes { tags, meta, near, .. } => {
            catalog::service_nodes(instances(near), tags, meta, filter, usize::MAX)
        }
        Query::NodeServices { node } => catalog::node_services(view, node, instances(""), filter),
        Query::IngressHealth { tags, passing, meta, near, .. } => health::rows(
            instances(near),
            &health::InstanceSelection::new(tags, *passing, meta, filter),
        ),
        Query::MeshHealth { tags, passing, meta, near, .. } => health::rows(
            instances(near).filter(|instance| mesh::workers::is_listed(instance, filter)),
            &health::InstanceSelection::new(tags, *passing, meta, filter),
        ),
        Query::NodeChecks { node } => health::CheckSelection {
            meta: &TextMap::new(),
            near: "",
            filter,
            caller,
            limit: usize::MAX,
        }
        .collect(view, view.checks_on(node)),
        Query::Shared { list, address, ids } => shared::rows(view, *list, address, ids),
        Query::NodeDump { node } => catalog::node_dump(view, node),
        Query::NodesByAddress { address } => catalog::nodes_by_address(view, address),
        Query::ServicesByAddress { address } => catalog::services_by_address(view, address),
        Query::Session { id } => session::one(view, id),
        Query::NodeSessions { node } => session::on_node(view, node),
        Query::KvSince { prefix, since, from } => {
            kv::changes(view, caller, prefix, *since, from.as_ref())
        }
        Query::Txn { operations } => match acl::check::txn_reads(caller, operations) {
            refused if refused.errors.is_empty() => txn::read_txn(view, caller, operations),
            refused => Rows::Txn(refused),
        },
        Query::Ui(_) | Query::Mesh(_) | Query::Peering(_) | Query::Targets(_) => {
            let found = document(view, caller, query, filter, datacenter, DECODED_LIST_BYTES_MAX)?;
            Rows::Document(found.map_or(Ok(None), Document::into_value)?)
        }
        Query::History(_) => return Err(RequestError::failed("the state has no history")),
        Query::Acl(query) => Rows::Acl(acl::query::evaluate(view, caller, query)?),
        Query::Coordinates { segment } => coordinate::all(view, segment.as_deref()),
        Query::NodeCoordinates { node, segment } => {
            coordinate::of_node(view, node, segment.as_deref())
        }
        Query::PreparedQueries => prepared_query::list(view, caller),
        Query::PreparedQuery { id } => prepared_query::get(view, caller, id)?,
        Query::ExplainQuery { id_or_name } => prepared_query::explain(view, caller, id_or_name)?,
        Query::ExecuteQuery(wanted) => prepared_query::execute(view, caller, wanted, datacenter)?,
        Query::ServeQuery(wanted) => prepared_query::serve(view, caller, wanted, datacenter),
        Query::Changes(asked) => {
            Rows::SourceChanges(replication::answer(view, caller, asked, datacenter)?)
        }
        Query::Imported { peer, query } => {
            // The steps of a filter would depend on the hidden rows.
            imported::rows(
                view,
                peer,
                query,
                filter.filter(|_| acl::rows::can_read_imports(caller)),
            )?
        }
    })
}

/// Returns a page of the result of a query, and whether ACLs removed any row.
///
/// # Errors
/// See [`evaluate`].
pub fn evaluate_page(
    view: &View,
    caller: &Caller,
    query: &Query,
    filter: Option<&Filter>,
    page: &Page,
    datacenter: &str,
) -> Result<(Rows, bool), RequestError> {
    let (mut response, is_filtered) =
        evaluate_visible(view, caller, query, filter, page, datacenter)?;
    Repetition::check(&response)?;
    if page.merges_config {
        mesh::merge::rows(view, caller, &mut response)?;
    }
    Ok((response, is_filtered))
}

/// Returns the result of an authorized query; `None` if it has a row type.
fn document(
    view: &View,
    caller: &Caller,
    query: &Query,
    filter: Option<&Filter>,
    datacenter: &str,
    bytes_max: usize,
) -> Result<Option<Document>, RequestError> {
    Ok(Some(match query {
        Query::Ui(query) => ui::evaluate(
            view,
            caller,
            query,
            filter,
            (datacenter, &Observations::default()),
            bytes_max,
        )?,
        Query::Mesh(query) => mesh::evaluate(view, caller, query, filter, bytes_max)?,
        Query::Targets(wanted) => {
            targets::evaluate(view, caller, wanted, filter, datacenter, bytes_max)?
        }
        Query::Peering(query) => Document::Value(peering::evaluate(view, query)),
        _ => return Ok(None),
    }))
}

/// Returns the result of a query as JSON.
pub(crate) fn render(
    view: &View,
    caller: &Caller,
    query: &Query,
    filter: Option<&Filter>,
    page: &Page,
    shared: &ResultCache,
) -> Result<QueryResult, RequestError> {
    let datacenter = shared.datacenter();
    let max = shared.encoded_bytes_max();
    acl::table::check_query(caller, query)?;
    let document = match query {
        Query::Acl(query) => acl::query::list(view, caller, query, page, max)?,
        Query::Ui(query) => Some(ui::evaluate(
            view,
            caller,
            query,
            filter,
            (datacenter, &shared.observations.load_full()),
            max,
        )?),
        _ => document(view, caller, query, filter, datacenter, max)?,
    };
    let is_filtered = || {
        !caller.is_unrestricted()
            && visibility::hides_rows(view, caller, query, &Rows::Document(None)) == Some(true)
    };
    match document {
        Some(Document::Encoded(json)) => {
            return Ok(QueryResult { is_filtered: is_filtered(), ..QueryResult::json(true, json) });
        }
        Some(Document::Value(value)) => return encode(&Rows::Document(value), query, max),
        None => {}
    }
    if let Query::ServiceHealth { tags, passing, meta, near, .. } = query
        && *page == Page::default()
    {
        let wanted = health::InstanceSelection::new(tags, *passing, meta, filter);
        let origin = visibility::origin(view, caller, near);
        let instances = sorted(view, origin, visibility::instances(view, caller, query));
        let json = health::render(instances, &wanted, max)?;
        return Ok(QueryResult { is_filtered: is_filtered(), ..QueryResult::json(true, json) });
    }
    let (response, is_filtered) = evaluate_page(view, caller, query, filter, page, datacenter)?;
    Ok(QueryResult {
        fencing_token: fencing_token(view, query, &response),
        is_filtered,
        ..encode(&response, query, max)?
    })
}

/// Returns the fencing token of a result with a single entry, evaluated on this view; 0 if the
/// entry is not locked.
pub(crate) fn fencing_token(view: &View, query: &Query, response: &Rows) -> u64 {
    match response {
        // A past state has no current lock holder.
        _ if matches!(query, Query::KvAt { .. }) => 0,
        Rows::Kv(entries) => {
            entries.first().filter(|_| entries.len() == 1).map_or(0, |it| view.fencing_token(it))
        }
        _ => 0,
    }
}

fn encode(response: &Rows, query: &Query, max: usize) -> Result<QueryResult, RequestError> {
    let (found, json) = match response {
        Rows::Kv(rows) if kv::wants_times(query) => {
            (!rows.is_empty(), Output::json(max, &kv::timed(rows)))
        }
        Rows::Kv(rows) => (!rows.is_empty(), Output::json(max, rows)),
        Rows::Keys(keys) => (!keys.is_empty(), Output::json(max, keys)),
        Rows::Nodes(rows) => (true, Output::json(max, rows)),
        Rows::Services(map) => (true, Output::json(max, map)),
        Rows::ServiceNodes(rows) => (true, Output::json(max, rows)),
        Rows::NodeServices(node) => (true, Output::json(max, node)),
        Rows::Health(rows) => (true, Output::json(max, rows)),
        Rows::Checks(rows) => (true, Output::json(max, rows)),
        Rows::Sessions(rows) => (true, Output::json(max, rows)),
        Rows::NodeDump(dump) => (true, Output::json(max, dump)),
        Rows::KvSince(changes) => (true, Output::json(max, changes)),
        Rows::KvHistory(key, versions) => {
            (!versions.is_empty(), Output::json(max, &kv_history::to_api(key, versions)))
        }
        Rows::Txn(response) => (true, Output::json(max, response)),
        Rows::Acl(response) => response.encode(max),
        Rows::Document(document) => (document.is_some(), Output::json(max, document)),
        Rows::Coordinates(rows) => (!rows.is_empty(), Output::json(max, rows)),
        Rows::PreparedQueries(queries) => (true, Output::json(max, queries)),
        Rows::Execution(execution) => (true, Output::json(max, execution)),
        Rows::Delta(delta) => (true, Output::json(max, delta)),
        Rows::SourceChanges(originals) => (true, Output::json(max, originals)),
    };
    Ok(QueryResult::json(found, json?))
}

/// Result of a valid write.
#[derive(Clone, Debug)]
pub enum Prepared {
    /// Propose this command, which has this cost.
    Propose(Vec<u8>, state::Cost),
    /// Return this response without changing anything.
    Respond(Response),
}

/// Authorizes and validates a write, and returns the command to propose.
///
/// # Errors
/// Returns an error if the caller lacks a permission or the write is invalid. Nothing is changed.
pub fn prepare_write(
    view: &View,
    caller: &Caller,
    write: &Write,
    context: &WriteContext<'_>,
) -> Result<Prepared, RequestError> {
    acl::table::check_write(caller, write)?;
    let datacenter = context.datacenter;
    let command = match write {
        Write::Autopilot(change) => autopilot::prepare(change),
        Write::Register(registration) => {
            Command::Register(catalog::prepare_register(registration, datacenter)?)
        }
        Write::Deregister(deregistration) => {
            Command::Deregister(catalog::prepare_deregister(deregistration)?)
        }
        Write::Kv(change) => match kv::prepare(view, change, context)? {
            Some(change) => Command::KvChange(change),
            None => return Ok(Prepared::Respond(Response::Written(false))),
        },
        Write::SessionCreate(given) => {
            Command::SessionCreate(session::prepare_create(given, context.session_ttl_min)?)
        }
        Write::SessionDestroy(id) => Command::SessionDestroy { id: id.clone() },
        Write::RegisterAll(registrations) => {
            let prepare = |registration| catalog::prepare_register(registration, datacenter);
            Command::RegisterAll(registrations.iter().map(prepare).collect::<Result<_, _>>()?)
        }
        Write::KvCopy(copy) => {
            let copy = KvCopy { time: context.time.whole_milliseconds(), ..copy.by_segment() };
            if let Some(text) = view.copy_rejection(&copy) {
                return Err(RequestError::new(ErrorKind::BadRequest, text));
            }
            Command::KvCopy(copy)
        }
        Write::Mesh(write) => mesh::prepare(view, write, context.time)?,
        Write::Txn(operations) => match txn::prepare(view, caller, operations, context) {
            Ok(operations) => Command::Txn(operations),
            Err(response) => return Ok(Prepared::Respond(Response::Txn(response))),
        },
        // ACL writes also need the caller, the time and random IDs.
        Write::Acl(_) => {
            return Err(RequestError::failed("ACL changes are prepared by acl::write"));
        }
        Write::Coordinate(given) => {
            check_coordinate(given)?;
            let others = view.coordinates_of(&given.node).filter(|it| it.segment != given.segment);
            SEGMENTS.check("the coordinates of this node", others.count() + 1)?;
            Command::Coordinates(vec![given.clone()])
        }
        Write::PreparedQuery(change) => prepared_query::prepare(view, change)?,
    };
    prepare_command(view, caller, &command, context.quota)
}

/// Validates the values of a command, checks its cost, and authorizes its objects.
///
/// # Errors
/// See [`prepare_write`].
pub fn prepare_command(
    view: &View,
    caller: &Caller,
    command: &Command,
    quota: state::Quota,
) -> Result<Prepared, RequestError> {
    crate::validity::check(view, caller, command)?;
    // A write that needs no permission changes nothing, and must not fill the log.
    let is_empty = match command {
        Command::RegisterAll(all) => all.is_empty(),
        Command::SessionDestroy { id } => view.session(id).is_none(),
        _ => false,
    };
    if is_empty && !caller.is_unrestricted() {
        return Ok(Prepared::Respond(Response::Written(true)));
    }
    let (encoded, cost) = cost::admit_with_cost(view, caller, command, quota)?;
    // Programs such as consul-esm and Registrator repeat their registrations, and consul-k8s its
    // config entries.
    let is_unchanged = match command {
        Command::Register(registration) => view.has_registration(registration),
        Command::RegisterAll(all) => all.iter().all(|it| view.has_registration(it)),
        Command::PutConfigEntry(state::PutConfigEntry { entry, cas: None }) => view
            .config_entry(entry.kind(), &entry.name)
            .is_some_and(|stored| stored.name == entry.name && stored.body == entry.body),
        _ => false,
    };
    Ok(if is_unchanged {
        Prepared::Respond(Response::Written(true))
    } else {
        Prepared::Propose(encoded, cost)
    })
}

/// Returns the response to a write from the outcome of its command.
///
/// # Errors
/// Returns an error if the command was rejected. Nothing is changed.
pub fn finish_write(outcome: Outcome) -> Result<Response, RequestError> {
    match outcome {
        Outcome::Bool(done) => Ok(Response::Written(done)),
        Outcome::Locked { token } => Ok(Response::Locked { fencing_token: token }),
        Outcome::Txn(response) => Ok(Response::Txn(response)),
        Outcome::Skipped => Ok(Response::Written(true)),
        Outcome::Outdated => Err(RequestError::failed(
            "a concurrent write changed the permissions for this one; try again",
        )),
        Outcome::Error(text) => Err(RequestError::failed(text)),
        Outcome::Denied(text) => Err(RequestError::new(ErrorKind::Denied, text)),
    }
}
