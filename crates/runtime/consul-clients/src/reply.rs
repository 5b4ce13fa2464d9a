//! Bodies of responses.

use model::{Json, NodeServices};
use serde::Serialize;
use server::operation::mismatch;
use server::request::{Body, ReadMeta, RequestError, Response, Rows};
use state::consul_format::{ACL_REPLICATION, POLICY, ROLE, TOKEN, Type, Value, for_consul};

use crate::Context;
use crate::wire::encode::{Container, Encoder, NEWEST};

/// Form in which an agent expects the response to a request.
pub enum Shape {
    /// Nil, which an agent decodes into any type except a boolean.
    Done,
    /// The boolean `true`.
    True,
    /// This text, such as the ID of a new object.
    Text(String),
    /// The result itself, such as a boolean or a list of names.
    Plain,
    /// Rows in the field with this name.
    Rows(&'static str),
    /// The instances of a health query that have no critical check.
    WithoutCritical,
    /// A node with its instances as a list.
    ServiceList,
    /// A rendered prepared query.
    Explanation,
    /// A JSON document of this type.
    Object(Type),
    /// The same in the field with this name.
    Document(&'static str, Type),
    /// A token with its policies and roles.
    ExpandedToken,
}

/// Result of a call.
pub enum Outcome {
    /// Response of the servers.
    Response(Shape, Response),
    /// Body that is already in Consul's format, with the metadata of its read.
    Value(Value, Option<ReadMeta>),
}

type Encoded = Result<(), RequestError>;

/// Converts a JSON document, or a type that has the same fields.
pub fn convert(document: &impl Serialize, kind: Type) -> Value {
    for_consul(&model::to_value(document), kind, NEWEST).value
}

/// Returns a map with these fields.
pub fn record<const N: usize>(fields: [(&str, Value); N]) -> Value {
    fields.into_iter().fold(Value::Map(Vec::new()), |map, (name, value)| map.with(name, value))
}

fn parse(json: &[u8]) -> Result<Json, RequestError> {
    serde_json::from_slice(json).map_err(|error| RequestError::failed(error.to_string()))
}

/// Ends the body of a read with its metadata.
pub fn close(mut body: Container<'_>, meta: &ReadMeta) -> Encoded {
    body.field("Index", &meta.index)?;
    body.field("LastContact", &meta.last_contact_ms.saturating_mul(1_000_000))?;
    body.field("KnownLeader", &meta.known_leader)?;
    if meta.is_filtered {
        body.field("ResultsFilteredByACLs", &true)?;
    }
    Ok(body.close()?)
}

impl Outcome {
    /// Writes the body.
    pub fn encode(&self, out: &mut Encoder, context: &Context) -> Encoded {
        let (shape, response) = match self {
            Self::Value(value, meta) => return converted(out, value, meta.as_ref()),
            Self::Response(shape, response) => (shape, response),
        };
        match (shape, response) {
            (Shape::Done, _) => Ok(().serialize(out)?),
            (Shape::True, _) => Ok(true.serialize(out)?),
            (Shape::Text(text), _) => Ok(text.serialize(out)?),
            (_, Response::Read(meta, Body::Rows(found))) => rows(out, shape, found, meta),
            (_, Response::Read(meta, Body::Json { json, .. })) => {
                converted(out, &document(shape, &parse(json)?, context)?, Some(meta))
            }
            (_, Response::Json(json)) => {
                converted(out, &document(shape, &parse(json)?, context)?, None)
            }
            (_, Response::Written(is_done)) => Ok(is_done.serialize(out)?),
            (_, Response::Locked { .. }) => Ok(true.serialize(out)?),
            (_, Response::Txn(results)) => Ok(transaction(out, results)?.close()?),
            (_, Response::Leader(address)) => Ok(address.serialize(out)?),
            (_, Response::Names(names)) => Ok(names.serialize(out)?),
            (_, Response::DatacenterCoordinates(all)) => Ok(all.serialize(out)?),
            (_, Response::Replication(status)) => {
                Ok(out.value(&convert(&status.acl_status(), ACL_REPLICATION))?)
            }
            (_, Response::Renewed(session)) => {
                let mut body = out.record("");
                // After an empty list, the agent would report that the renewal has succeeded.
                body.field("Sessions", &session.as_ref().map(std::slice::from_ref))?;
                Ok(body.close()?)
            }
            _ => Err(mismatch("a call of an agent of Consul")),
        }
    }
}

fn converted(out: &mut Encoder, value: &Value, meta: Option<&ReadMeta>) -> Encoded {
    let (Value::Map(fields), Some(meta)) = (value, meta) else { return Ok(out.value(value)?) };
    let mut body = out.record("");
    fields.iter().try_for_each(|(name, value)| body.value(name, value))?;
    close(body, meta)
}

fn document(shape: &Shape, json: &Json, context: &Context) -> Result<Value, RequestError> {
    let of = |json, kind| for_consul(json, kind, NEWEST).value;
    Ok(match shape {
        Shape::Object(kind) => of(json, *kind),
        Shape::Document(field, kind) => record([(*field, of(json, *kind))]),
        Shape::ExpandedToken => {
            let settings = context.acl_resolver.settings();
            let default = if settings.default == acl::Default::Allow { "allow" } else { "deny" };
            record([
                ("Token", of(json, TOKEN)),
                ("ExpandedPolicies", of(&json["ExpandedPolicies"], Type::List(&POLICY))),
                ("ExpandedRoles", of(&json["ExpandedRoles"], Type::List(&ROLE))),
                ("AgentACLDefaultPolicy", Value::of_text(default)),
                ("AgentACLDownPolicy", Value::of_text(settings.down_policy.as_str())),
                ("ResolvedByAgent", Value::of_text(&context.settings.node)),
            ])
        }
        _ => return Err(mismatch("a document")),
    })
}

/// Starts the body of a transaction. An agent shows nil, and not an empty list, as `null`.
fn transaction<'a>(
    out: &'a mut Encoder,
    found: &model::TxnResponse,
) -> Result<Container<'a>, RequestError> {
    let mut body = out.record("");
    if found.errors.is_empty() {
        body.field("Results", &found.results)?;
    } else {
        body.field("Errors", &found.errors)?;
    }
    Ok(body)
}

fn rows(out: &mut Encoder, shape: &Shape, found: &Rows, meta: &ReadMeta) -> Encoded {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct List<'a> {
        node: &'a model::Node,
        services: Vec<&'a model::NodeService>,
    }
    // Only that form has the flat rows of `/v1/catalog/service`.
    out.is_readable = matches!(found, Rows::ServiceNodes(_));
    let mut body = match found {
        Rows::Execution(execution) => return close(out.extended(execution)?, meta),
        Rows::Txn(results) => return close(transaction(out, results)?, meta),
        _ => out.record(""),
    };
    match (shape, found) {
        (Shape::Rows(field), Rows::Kv(rows)) => body.field(field, rows),
        (Shape::Rows(field), Rows::Keys(rows)) => body.field(field, rows),
        (Shape::Rows(field), Rows::Nodes(rows)) => body.field(field, rows),
        (Shape::Rows(field), Rows::Services(rows)) => body.field(field, rows),
        (Shape::Rows(field), Rows::ServiceNodes(rows)) => body.field(field, rows),
        (Shape::Rows(field), Rows::NodeServices(rows)) => body.field(field, rows),
        (Shape::Rows(field), Rows::Health(rows)) => body.field(field, rows),
        (Shape::Rows(field), Rows::Checks(rows)) => body.field(field, rows),
        (Shape::Rows(field), Rows::Sessions(rows)) => body.field(field, rows),
        (Shape::Rows(field), Rows::Coordinates(rows)) => body.field(field, rows),
        (Shape::Rows(field), Rows::PreparedQueries(rows)) => body.field(field, rows),
        (Shape::WithoutCritical, Rows::Health(rows)) => {
            let usable = rows.iter().filter(|row| !row.checks.iter().any(|it| it.is_critical()));
            body.field("Nodes", &Vec::from_iter(usable))
        }
        (Shape::Explanation, Rows::PreparedQueries(rows)) => body.field("Query", &rows.first()),
        (Shape::ServiceList, Rows::NodeServices(found)) => {
            let list = found.as_ref().map(|NodeServices { node, services }| List {
                node,
                services: services.values().map(|it| &**it).collect(),
            });
            body.field("NodeServices", &list)
        }
        _ => return Err(mismatch("rows")),
    }?;
    close(body, meta)
}
