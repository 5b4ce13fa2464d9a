//! Consul objects that can be declared: their API paths, and functions to read, write and delete
//! them.
//!
//! `decision` chooses the next action, and `teams` limits what a namespace can declare in the
//! cluster of another one.

mod decision;
pub mod external;
pub mod teams;

use client::{Client, Error, Method, PutOptions, QueryOptions};
use model::{Json, Key};
use operator_api::login::AuthMethodType;
use serde_json::json;

pub use decision::{Decision, decide};

/// Status code for an object that does not exist.
const NOT_FOUND: u16 = 404;

/// Location of an object in Consul.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectLocation {
    /// A key in the KV store.
    Key(String),
    /// A policy, role or auth method by its name, or a token by its accessor ID.
    Access(Access, String),
    /// A binding rule. It has no name.
    BindingRule {
        /// Name of its auth method.
        method: String,
        /// End of its description.
        mark: String,
    },
    /// A config entry.
    Entry {
        /// Kind, such as `service-defaults`.
        kind: String,
        /// Name of the entry.
        name: String,
    },
    /// A node without an agent, with its service and its check.
    ExternalNode(String),
    /// An intention, by its source and destination.
    Intention {
        /// Source service.
        source: String,
        /// Destination service.
        destination: String,
    },
}

/// Kind of ACL object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// A policy.
    Policy,
    /// A role.
    Role,
    /// A token.
    Token,
    /// An auth method.
    AuthMethod,
}

impl Access {
    /// Returns its name in API paths.
    fn word(self) -> &'static str {
        match self {
            Self::Policy => "policy",
            Self::Role => "role",
            Self::Token => "token",
            Self::AuthMethod => "auth-method",
        }
    }
}

/// Content of an object.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    /// The value and the flags of a key.
    Value(Vec<u8>, u64),
    /// A JSON document of the API.
    Document(Json),
}

/// Requested state of an object.
#[derive(Clone, Debug, PartialEq)]
pub struct DesiredState {
    /// Location of the object.
    pub location: ObjectLocation,
    /// Requested content.
    pub body: Body,
}

/// Current state of an object in Consul.
#[derive(Clone, Debug, PartialEq)]
pub struct LiveObject {
    /// Consul's ID; empty if the location identifies the object.
    pub id: String,
    /// Index of the last change.
    pub index: u64,
    /// Content.
    pub body: Body,
}

impl DesiredState {
    /// Returns a key with its value.
    pub fn value(key: &str, value: Vec<u8>, flags: u64) -> Self {
        Self { location: ObjectLocation::Key(key.to_owned()), body: Body::Value(value, flags) }
    }

    /// Returns an object with a JSON document.
    pub fn document(location: ObjectLocation, body: Json) -> Self {
        Self { location, body: Body::Document(body) }
    }

    /// Reports whether content differs that can come from a Secret, and so change without the spec.
    /// Consul returns it unchanged.
    fn has_other_input(&self, live: &LiveObject) -> bool {
        match (&self.location, &self.body, &live.body) {
            (
                ObjectLocation::Access(Access::AuthMethod, _),
                Body::Document(desired),
                Body::Document(live),
            ) => {
                let differs = |field| {
                    desired["Config"]
                        .get(field)
                        .is_some_and(|value| *value != live["Config"][field])
                };
                AuthMethodType::CREDENTIALS.into_iter().any(differs)
            }
            (_, Body::Value(..), _) => !self.fits(live),
            (_, Body::Document(_), _) => false,
        }
    }

    /// Reports whether the object in Consul has the requested content. Consul may add fields.
    pub fn fits(&self, live: &LiveObject) -> bool {
        match (&self.body, &live.body) {
            (Body::Document(desired), Body::Document(live)) => contains(live, desired),
            (desired, live) => desired == live,
        }
    }
}

fn contains(live: &Json, desired: &Json) -> bool {
    match (live, desired) {
        (Json::Object(live), Json::Object(desired)) => desired.iter().all(|(key, value)| {
            let is_empty =
                [json!(null), json!(""), json!([]), json!({}), json!(false)].contains(value);
            live.get(key)
                .map_or(is_empty, |live| contains(live, value) || is_empty && live.is_null())
        }),
        (Json::Array(live), Json::Array(desired)) => {
            live.len() == desired.len()
                && live.iter().zip(desired).all(|(live, desired)| contains(live, desired))
        }
        (live, desired) => live == desired,
    }
}

/// Reads the object from Consul.
///
/// # Errors
/// Fails when Consul does not respond or refuses the request.
pub async fn read(consul: &Client, location: &ObjectLocation) -> Result<Option<LiveObject>, Error> {
    let options = QueryOptions::default();
    let found: Result<Json, Error> = match location {
        ObjectLocation::Key(key) => {
            let entry = consul.kv_get(&Key::new(key), &options).await?.rows;
            return Ok(entry.map(|entry| LiveObject {
                id: String::new(),
                index: entry.modify_index,
                body: Body::Value(entry.value.0.to_vec(), entry.flags),
            }));
        }
        ObjectLocation::ExternalNode(node) => return external::read(consul, node).await,
        ObjectLocation::Access(kind @ (Access::Token | Access::AuthMethod), id) => {
            consul.acl_read(&[kind.word(), id], &[], &options).await
        }
        ObjectLocation::BindingRule { method, mark } => {
            let all: Json =
                consul.acl_read(&["binding-rules"], &[("authmethod", method)], &options).await?;
            let fits =
                |it: &&Json| it["Description"].as_str().is_some_and(|text| text.ends_with(mark));
            Ok(all.as_array().and_then(|all| all.iter().find(fits)).cloned().unwrap_or_default())
        }
        ObjectLocation::Access(kind, name) => {
            consul.acl_read(&[kind.word(), "name", name], &[], &options).await
        }
        ObjectLocation::Entry { kind, name } => {
            consul.document(&["config", kind, name], &[], &options).await
        }
        ObjectLocation::Intention { source, destination } => {
            let all: Json = consul.document(&["connect", "intentions"], &[], &options).await?;
            let has = |it: &Json, field: &str, name: &str| {
                it[field].as_str().is_some_and(|it| model::same_name(it, name))
            };
            let fits = |it: &&Json| {
                has(it, "SourceName", source) && has(it, "DestinationName", destination)
            };
            let mut found = all.as_array().and_then(|all| all.iter().find(fits)).cloned();
            // Names ignore case, and Consul keeps the spelling that it got first.
            if let Some(found) = &mut found {
                (found["SourceName"], found["DestinationName"]) =
                    (source.as_str().into(), destination.as_str().into());
            }
            Ok(found.unwrap_or_default())
        }
    };
    let document = match found {
        Err(error) if error.is_not_found() => {
            return if is_known(consul, &error).await { Ok(None) } else { Err(error) };
        }
        other => other?,
    };
    if document.is_null() {
        return Ok(None);
    }
    let is_method = matches!(location, ObjectLocation::Access(Access::AuthMethod, _));
    let id = if is_method { &["Name"][..] } else { &["AccessorID", "ID"] }
        .iter()
        .find_map(|field| document[*field].as_str())
        .unwrap_or_default()
        .to_owned();
    Ok(Some(LiveObject {
        id,
        index: document["ModifyIndex"].as_u64().unwrap_or_default(),
        body: Body::Document(document),
    }))
}

/// Reports whether the client's own token is valid. Consul returns the same error for an invalid
/// token of the caller and for a missing object.
async fn is_known(consul: &Client, error: &Error) -> bool {
    error.status() == Some(NOT_FOUND)
        || consul.acl_read::<Json>(&["token", "self"], &[], &QueryOptions::default()).await.is_ok()
}

/// Creates the object or replaces the existing one.
///
/// # Errors
/// Fails when Consul does not respond or refuses the request.
pub async fn write(
    consul: &Client,
    desired: &DesiredState,
    live: Option<&LiveObject>,
) -> Result<(), Error> {
    let id = live.map(|live| live.id.as_str()).filter(|id| !id.is_empty());
    match (&desired.location, &desired.body) {
        (ObjectLocation::Key(key), Body::Value(value, flags)) => {
            let options = PutOptions { flags: *flags, ..PutOptions::default() };
            consul.kv_put(&Key::new(key), value.clone(), &options).await.map(drop)
        }
        (ObjectLocation::Key(_), Body::Document(_)) | (_, Body::Value(..)) => Ok(()),
        (ObjectLocation::ExternalNode(node), Body::Document(body)) => {
            external::write(consul, node, body, live).await
        }
        (ObjectLocation::Entry { .. }, Body::Document(body)) => {
            consul.write_document(Method::Put, &["config"], &[], body).await.map(drop)
        }
        (ObjectLocation::Intention { .. }, Body::Document(body)) => {
            let (method, path) = match id {
                Some(id) => (Method::Put, vec!["connect", "intentions", id]),
                None => (Method::Post, vec!["connect", "intentions"]),
            };
            consul.write_document(method, &path, &[], body).await.map(drop)
        }
        (ObjectLocation::BindingRule { .. }, Body::Document(body)) => {
            let path: Vec<&str> = std::iter::once("binding-rule").chain(id).collect();
            consul.acl_put(&path, body, "").await.map(drop)
        }
        (ObjectLocation::Access(kind, _), Body::Document(body)) => {
            let path: Vec<&str> = std::iter::once(kind.word()).chain(id).collect();
            consul.acl_put(&path, body, "").await.map(drop)
        }
    }
}

/// Deletes the object.
///
/// # Errors
/// Fails when Consul does not respond or refuses the request.
pub async fn remove(
    consul: &Client,
    location: &ObjectLocation,
    live: &LiveObject,
) -> Result<(), Error> {
    let removed = match location {
        // Deletes only the version that was read, so that a newer value is kept.
        ObjectLocation::Key(key) => {
            consul.kv_delete(&Key::new(key), Some(live.index), "").await.map(drop)
        }
        ObjectLocation::ExternalNode(node) => {
            external::deregister(consul, &json!({"Node": node})).await
        }
        ObjectLocation::Access(kind, _) => consul.acl_delete(&[kind.word(), &live.id], "").await,
        ObjectLocation::BindingRule { .. } => {
            consul.acl_delete(&["binding-rule", &live.id], "").await
        }
        ObjectLocation::Entry { kind, name } => consul
            .write_document(Method::Delete, &["config", kind, name], &[], &Json::Null)
            .await
            .map(drop),
        ObjectLocation::Intention { .. } => {
            let path = ["connect", "intentions", &live.id];
            consul.write_document(Method::Delete, &path, &[], &Json::Null).await.map(drop)
        }
    };
    match removed {
        Err(error) if error.is_not_found() => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_that_consul_adds_are_no_difference() {
        let location = ObjectLocation::Access(Access::Role, "r".to_owned());
        let desired = DesiredState::document(
            location,
            json!({"Name": "r", "Description": "", "Policies": [{"Name": "p"}]}),
        );
        let live = |body| LiveObject { id: "1".to_owned(), index: 1, body: Body::Document(body) };
        assert!(
            desired.fits(&live(
                json!({"ID": "1", "Name": "r", "Policies": [{"ID": "2", "Name": "p"}]})
            ))
        );
        assert!(!desired.fits(&live(json!({"Name": "r", "Policies": [{"Name": "q"}]}))));
        assert!(!desired.fits(&live(json!({"Name": "r", "Policies": []}))));
    }
}
