//! Prepared queries (`/v1/query`): validation, lookup, explanation and execution.

mod execute;
mod expression;
mod failover;
mod template;

use std::sync::Arc;

use crate::request::failure;
use acl::{Level, Resource};
use model::{PreparedQuery, ServiceQuery, TextMap, Token, parse_nanos};
use state::{Command, View};

use crate::acl::Caller;
use crate::limits::{QUERY_META_KEY_MAX, QUERY_META_PAIRS_MAX, QUERY_META_VALUE_MAX};
use crate::request::{ErrorKind, QueryChange, RequestError, Rows};

pub(super) use execute::{execute, serve};
pub use failover::{FailOver, FailoverDestination, fail_over};
use template::Template;

/// Replacement for the token of a query if the caller cannot read it.
const HIDDEN: &str = "<hidden>";

/// Returns the queries that the caller can read. Queries without a name are only visible with
/// `acl:write`.
pub(super) fn list(view: &View, caller: &Caller) -> Rows {
    let is_listed = |query: &&Arc<PreparedQuery>| {
        let is_named = !query.name.is_empty() || query.is_template();
        can_read_tokens(caller)
            || (is_named && caller.allows(Resource::Query, &*query.name, Level::Read))
    };
    Rows::PreparedQueries(
        view.prepared_queries().filter(is_listed).map(|query| redacted(caller, query)).collect(),
    )
}

/// Returns whether the caller can read the tokens of queries.
fn can_read_tokens(caller: &Caller) -> bool {
    caller.allows(Resource::Acl, "", Level::Write)
}

/// Returns a query, with its token hidden if the caller cannot read it.
fn redacted(caller: &Caller, query: &Arc<PreparedQuery>) -> Arc<PreparedQuery> {
    if query.token.secret().is_empty() || can_read_tokens(caller) {
        return Arc::clone(query);
    }
    Arc::new(PreparedQuery { token: Token::new(HIDDEN), ..PreparedQuery::clone(query) })
}

/// Authorizes reading a query by its name. A query without a name can be read by anyone who knows
/// its ID.
fn authorize_read(caller: &Caller, query: &PreparedQuery) -> Result<(), RequestError> {
    let is_named = !query.name.is_empty() || query.is_template();
    if is_named { caller.require(Resource::Query, &*query.name, Level::Read) } else { Ok(()) }
}

pub(super) fn get(view: &View, caller: &Caller, id: &str) -> Result<Rows, RequestError> {
    check_id(id).map_err(|reason| {
        RequestError::failed(format!("failed prepared query lookup: {reason}"))
    })?;
    match view.prepared_query(id) {
        Some(query) => {
            authorize_read(caller, query)?;
            Ok(Rows::PreparedQueries(vec![redacted(caller, query)]))
        }
        None => Err(not_found()),
    }
}

pub(super) fn explain(
    view: &View,
    caller: &Caller,
    id_or_name: &str,
) -> Result<Rows, RequestError> {
    let query = Arc::new(resolve(view, id_or_name)?);
    authorize_read(caller, &query)?;
    Ok(Rows::PreparedQueries(vec![redacted(caller, &query)]))
}

fn not_found() -> RequestError {
    RequestError::new(ErrorKind::NotFound, "Query not found")
}

/// Returns the query's own token, which replaces the caller's token, if it has one.
pub(super) fn own_token<'a>(view: &'a View, id_or_name: &str) -> Option<&'a Token> {
    find(view, id_or_name).map(|query| &query.token).filter(|token| !token.secret().is_empty())
}

/// Returns whether a name leads to a template whose regular expression is not cached.
pub(super) fn needs_compiling(view: &View, id_or_name: &str) -> bool {
    find(view, id_or_name).is_some_and(|query| template::needs_compiling(query))
}

fn find<'a>(view: &'a View, id_or_name: &str) -> Option<&'a Arc<PreparedQuery>> {
    let by_id = check_id(id_or_name).ok().and_then(|()| view.prepared_query(id_or_name));
    by_id
        .or_else(|| view.prepared_query_named(id_or_name))
        .or_else(|| view.template_for(id_or_name))
}

/// Returns the query with an ID or name, rendered if it is a template. An ID takes precedence over
/// an exact name, and an exact name over the template with the longest matching prefix.
fn resolve(view: &View, id_or_name: &str) -> Result<PreparedQuery, RequestError> {
    if let Some(query) = check_id(id_or_name).ok().and_then(|()| view.prepared_query(id_or_name)) {
        if query.is_template() {
            return Err(RequestError::failed(
                "prepared query templates can only be resolved up by name, not by ID",
            ));
        }
        return Ok(PreparedQuery::clone(query));
    }
    let found = view.prepared_query_named(id_or_name).or_else(|| view.template_for(id_or_name));
    let query = found.ok_or_else(not_found)?;
    if !query.is_template() {
        return Ok(PreparedQuery::clone(query));
    }
    Template::compile(query)?.render(id_or_name)
}

/// Returns an error with Consul's text if a text is not a UUID.
fn check_id(id: &str) -> Result<(), RequestError> {
    if id.len() != 36 {
        return Err(failure!("index error: UUID must be 36 characters"));
    }
    let digits: String = id.chars().filter(|digit| *digit != '-').collect();
    if !digits.len().is_multiple_of(2) {
        return Err(failure!("index error: Input (without hyphens) must be even length"));
    }
    match digits.chars().find(|digit| !digit.is_ascii_hexdigit()) {
        Some(wrong) => {
            let code = u32::from(wrong);
            Err(failure!(
                "index error: Invalid UUID: encoding/hex: invalid byte: U+{code:04X} '{wrong}'"
            ))
        }
        None => Ok(()),
    }
}

/// Validates a change and returns its command.
pub(super) fn prepare(view: &View, change: &QueryChange) -> Result<Command, RequestError> {
    let exists = |id: &str| {
        check_id(id).map_err(|reason| {
            RequestError::failed(format!(
                "Prepared Query lookup failed: failed prepared query lookup: {reason}"
            ))
        })?;
        match view.prepared_query(id) {
            Some(_) => Ok(()),
            None => Err(RequestError::failed(format!(
                "Cannot modify non-existent prepared query: '{id}'"
            ))),
        }
    };
    match change {
        QueryChange::Create(query) if view.prepared_query(&query.id).is_some() => {
            Err(RequestError::failed(format!(
                "a prepared query with the ID '{}' already exists",
                query.id
            )))
        }
        QueryChange::Create(query) => prepare_query(view, query),
        QueryChange::Update(query) => {
            exists(&query.id)?;
            prepare_query(view, query)
        }
        QueryChange::Delete { id } => {
            // A stored query can be deleted whatever its ID is.
            if view.prepared_query(id).is_none() {
                exists(id)?;
            }
            Ok(Command::PreparedQueryDeletion { id: id.clone() })
        }
    }
}

fn prepare_query(view: &View, query: &PreparedQuery) -> Result<Command, RequestError> {
    crate::cost::check_prepared_query(query)?;
    check(query)
        .map_err(|reason| RequestError::failed(format!("Invalid prepared query: {reason}")))?;
    if !query.session.is_empty() {
        check_id(&query.session)
            .map_err(|reason| RequestError::failed(format!("invalid session: {reason}")))?;
        if view.session(&query.session).is_none() {
            return Err(RequestError::failed(format!(
                "invalid session {:?}",
                query.session.as_str()
            )));
        }
    }
    if query.is_template() {
        Template::compile(query)?.render(&query.name).map_err(|reason| {
            RequestError::failed(format!("failed compiling template: {reason}"))
        })?;
    }
    Ok(Command::PreparedQuery(query.clone()))
}

fn check(query: &PreparedQuery) -> Result<(), RequestError> {
    if query.name.is_empty() && !query.is_template() && query.session.is_empty() {
        return Err(failure!("Must be bound to a session"));
    }
    if query.token.secret() == HIDDEN {
        return Err(failure!(
            "Bad Token '{HIDDEN}', it looks like a query definition with a redacted token was submitted"
        ));
    }
    if query.service.service.is_empty() {
        return Err(failure!("Must provide a Service name to query"));
    }
    if query.service.failover.nearest_n < 0 {
        return Err(failure!("Bad NearestN '{}', must be >= 0", query.service.failover.nearest_n));
    }
    check_failover(&query.service)?;
    if let Some(meta) = &query.service.node_meta {
        check_meta(meta)?;
    }
    check_ttl(&query.dns.ttl)
}

fn check_failover(service: &ServiceQuery) -> Result<(), RequestError> {
    let failover = &service.failover;
    let has_datacenters =
        failover.nearest_n != 0 || failover.datacenters.iter().any(|names| !names.is_empty());
    let has_targets = failover.targets.iter().any(|targets| !targets.is_empty());
    if has_targets && has_datacenters {
        return Err(failure!("Failover.Targets cannot be combined with NearestN or Datacenters"));
    }
    if !service.sameness_group.is_empty()
        && (has_targets || has_datacenters || !service.peer.is_empty())
    {
        return Err(failure!("SamenessGroup cannot be combined with Failover or Peer"));
    }
    Ok(())
}

fn check_ttl(ttl: &str) -> Result<(), RequestError> {
    if ttl.is_empty() {
        return Ok(());
    }
    match parse_nanos(ttl) {
        Ok(nanos) if nanos < 0 => Err(failure!("DNS TTL '{nanos}', must be >=0")),
        Ok(_) => Ok(()),
        Err(reason) => Err(failure!("Bad DNS TTL '{ttl}': {reason}")),
    }
}

fn check_meta(meta: &TextMap) -> Result<(), RequestError> {
    if meta.len() > QUERY_META_PAIRS_MAX {
        return Err(failure!(
            "Node metadata cannot contain more than {QUERY_META_PAIRS_MAX} key/value pairs"
        ));
    }
    for (key, value) in meta {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        let reason = if key.is_empty() {
            "Key cannot be blank".to_owned()
        } else if !key.bytes().all(is_plain) {
            "Key contains invalid characters".to_owned()
        } else if key.len() > QUERY_META_KEY_MAX {
            format!("Key is too long (limit: {QUERY_META_KEY_MAX} characters)")
        } else if value.len() > QUERY_META_VALUE_MAX {
            format!("Value is too long (limit: {QUERY_META_VALUE_MAX} characters)")
        } else {
            continue;
        };
        return Err(failure!("Couldn't load metadata pair ('{key}', '{value}'): {reason}"));
    }
    Ok(())
}
