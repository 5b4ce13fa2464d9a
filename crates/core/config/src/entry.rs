//! Normalization of config entries from HTTP requests, `consul config write` and the agent's
//! configuration. The servers validate the relations between entries.

use std::cell::RefCell;

use lenient::{Decoder, Node, same_name};
use model::entry::EntryBody;
use model::{ConfigEntry, EntryKind, UnknownEntryKind};
use serde_json::Value;

/// Fields of all kinds, besides those in their types.
const COMMON_FIELDS: [&str; 5] = ["Kind", "Name", "CreateIndex", "ModifyIndex", "Hash"];

/// Why something is no config entry.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    /// Without a kind.
    #[error("Payload does not contain a kind/Kind key at the top level")]
    NoKind,
    /// With a kind that is no text.
    #[error("Kind value in payload is not a string")]
    KindIsNoText,
    /// Of a kind that does not exist.
    #[error(transparent)]
    Unknown(#[from] UnknownEntryKind),
    /// With a value that does not fit its field.
    #[error(transparent)]
    Value(#[from] lenient::Error),
    /// A file that is neither HCL nor JSON.
    #[error("Failed to parse the config entry: {0}")]
    Syntax(String),
}

/// An entry as it was read.
#[derive(Clone, Debug, PartialEq)]
pub struct ParsedEntry {
    /// The entry.
    pub entry: ConfigEntry,
    /// Keys that no field has. They are left out of the entry.
    pub unknown_keys: Vec<String>,
}

impl ParsedEntry {
    /// Returns the error for unknown keys; `None` if there are none.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        let key = self.unknown_keys.first()?;
        Some(format!("invalid config key {key:?}; correct or remove it"))
    }

    /// Returns a warning about the fields that are not supported; `None` when there are none.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        model::protection::entry_warning(&self.entry)
    }
}

/// Parses HCL or JSON without normalization: HCL blocks become lists of objects.
///
/// # Errors
/// Returns the syntax error with its line.
pub fn parse_document(text: &str) -> Result<Value, EntryError> {
    let document = hcl::parse(text).map_err(|error| EntryError::Syntax(error.to_string()))?;
    Ok(Value::Object(document.root))
}

/// Reads an entry from a file's text, HCL or JSON.
///
/// # Errors
/// Fails when the text has a syntax error or is not a config entry.
pub fn parse_entry(text: &str) -> Result<ParsedEntry, EntryError> {
    read_entry(&parse_document(text)?)
}

/// Reads an entry from JSON: names in any case or with underscores, numbers and texts for each
/// other as Consul takes them, blocks of HCL (lists of one object) for objects.
///
/// # Errors
/// Fails when the kind is unknown or a field is invalid.
pub fn read_entry(value: &Value) -> Result<ParsedEntry, EntryError> {
    read_node(&Node::from(value))
}

/// Like [`read_entry`], for the text of a request, in which a field can be repeated.
///
/// # Errors
/// Also fails when the text is not JSON.
pub fn read_entry_text(text: &[u8]) -> Result<ParsedEntry, EntryError> {
    read_node(&Node::parse(text)?)
}

fn read_node(node: &Node<'_>) -> Result<ParsedEntry, EntryError> {
    let common = Decoder::new(node, &lenient::ignore);
    let common: Vec<_> = common.entries()?.collect();
    let field = |name: &str| common.iter().find(|field| same_name(field.name(), name));
    let Node::Text(kind) = field("Kind").ok_or(EntryError::NoKind)?.node() else {
        return Err(EntryError::KindIsNoText);
    };
    let kind: EntryKind = kind.parse()?;
    let name: String =
        field("Name").map(|name| name.weak().decode()).transpose()?.unwrap_or_default();
    let unknown_keys = RefCell::new(Vec::new());
    let note = |field: &Decoder<'_>| {
        unknown_keys.borrow_mut().extend(unknown_key(kind, field)?);
        Ok(())
    };
    let mut body = EntryBody::decode(kind, Decoder::new(node, &note))?;
    body.normalize();
    let name = kind.only_name().filter(|_| name.is_empty()).unwrap_or(&name);
    let mut unknown_keys = unknown_keys.into_inner();
    unknown_keys.sort_unstable();
    Ok(ParsedEntry { entry: ConfigEntry::new(name, body), unknown_keys })
}

/// Returns the path of a field that the type of the entry does not have, unless nothing is lost
/// with it.
fn unknown_key(kind: EntryKind, field: &Decoder<'_>) -> Result<Option<String>, lenient::Error> {
    let is_one_of = |names: &[&str]| names.iter().any(|name| same_name(name, field.name()));
    if field.states_nothing() || (is_one_of(&COMMON_FIELDS) && field.path() == field.name()) {
        return Ok(None);
    }
    if field.is_repeated() {
        return Err(field.error("it is set twice, perhaps in another spelling; keep one of them"));
    }
    if !is_one_of(&["Namespace", "Partition"]) {
        return Ok(Some(field.path()));
    }
    let value: String = field.decode()?;
    // An export from all namespaces is one from `default`.
    let is_all = kind == EntryKind::ExportedServices && is_one_of(&["Namespace"]);
    if matches!(value.as_str(), "" | model::DEFAULT_NAMESPACE)
        || (is_all && value == model::WILDCARD)
    {
        return Ok(None);
    }
    Err(field.error("namespaces and partitions are a Consul Enterprise feature; leave it out"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalize(text: &str) -> String {
        let parsed = parse_entry(text).expect("a test's own entry");
        serde_json::to_string(&parsed.entry.body).expect("JSON")
    }

    fn refused(json: &str) -> String {
        read_entry(&serde_json::from_str(json).expect("JSON")).expect_err("wrong").to_string()
    }

    #[test]
    fn both_spellings_and_languages_give_the_same() {
        let json = r#"{"Kind":"service-defaults","Name":"web","Protocol":"HTTP","MeshGateway":{"Mode":"local"},
            "Expose":{"Paths":[{"Path":"/a","LocalPathPort":3}]}}"#;
        let hcl = "kind = \"service-defaults\"\nname = \"web\"\nprotocol = \"http\"\nmesh_gateway { mode = \"local\" }\n\
            expose { paths = [ { path = \"/a\" local_path_port = 3 } ] }";
        let expected = concat!(
            r#"{"Protocol":"http","TransparentProxy":{},"MeshGateway":{"Mode":"local"},"#,
            r#""Expose":{"Paths":[{"Path":"/a","LocalPathPort":3,"ParsedFromCheck":false}]}}"#
        );
        assert_eq!(normalize(json), expected);
        assert_eq!(normalize(hcl), expected);
    }

    #[test]
    fn empty_fields_are_shown_as_answers_do() {
        assert_eq!(
            normalize(r#"{"Kind":"proxy-defaults","Name":"global"}"#),
            r#"{"TransparentProxy":{},"Config":null,"MeshGateway":{},"Expose":{},"AccessLogs":{}}"#
        );
        assert_eq!(
            normalize(
                r#"{"Kind":"service-router","Name":"a","Routes":[{},{"Match":{"HTTP":{}}}]}"#
            ),
            r#"{"Routes":[{},{"Match":{"HTTP":{}}}]}"#
        );
        assert_eq!(
            normalize(
                r#"{"Kind":"ingress-gateway","Name":"a","Listeners":[{"Port":1,"Services":[{"Name":"x"}]}]}"#
            ),
            r#"{"TLS":{"Enabled":false},"Listeners":[{"Port":1,"Protocol":"","Services":[{"Name":"x","Hosts":null}]}]}"#
        );
        assert_eq!(
            normalize(r#"{"Kind":"service-resolver","Name":"a","connect_timeout":3}"#),
            r#"{"ConnectTimeout":"3ns"}"#
        );
    }

    #[test]
    fn only_exports_can_name_all_namespaces() {
        let entry = |kind: &str, namespace: &str| {
            format!(r#"{{"Kind":"{kind}","Services":[{{"Name":"a","Namespace":"{namespace}"}}]}}"#)
        };
        assert_eq!(
            normalize(&entry("exported-services", "*")),
            normalize(&entry("exported-services", "default"))
        );
        assert!(refused(&entry("exported-services", "team")).contains("Enterprise"));
        assert!(refused(r#"{"Kind":"service-defaults","Namespace":"*"}"#).contains("Enterprise"));
    }

    #[test]
    fn unknown_keys_are_left_out_and_named() {
        let json = serde_json::json!({"Kind": "service-defaults", "Name": "x", "Foo": 1, "Expose": {"Baz": 1}});
        let parsed = read_entry(&json).expect("only its keys are unknown");
        assert_eq!(parsed.unknown_keys, ["Expose.Baz", "Foo"]);
        assert!(!parsed.entry.fields().contains_key("Foo"));
        assert!(parsed.refusal().is_some_and(|refusal| refusal.contains("Expose.Baz")));
    }

    #[test]
    fn durations_and_numbers_keep_the_form_that_clients_read() {
        let resolver = r#"{"Kind":"service-resolver","Name":"a","RequestTimeout":10000000000,
            "LoadBalancer":{"Policy":"maglev","HashPolicies":[{"Field":"cookie","FieldValue":"x","CookieConfig":{"TTL":"20ms"}}]}}"#;
        let expected = concat!(
            r#"{"RequestTimeout":"10s","LoadBalancer":{"Policy":"maglev","HashPolicies":"#,
            r#"[{"Field":"cookie","FieldValue":"x","CookieConfig":{"TTL":20000000}}]}}"#
        );
        assert_eq!(normalize(resolver), expected);
        let limits = r#"{"Kind":"rate-limit","Name":"global","config":{"ReadRate":0.5}}"#;
        let expected = r#"{"config":{"ReadRate":0.5,"WriteRate":null,"priority":false,"excludeEndpoints":null}}"#;
        assert_eq!(normalize(limits), expected);
        let other = refused(r#"{"Kind":"exported-services","Name":"default","Partition":"other"}"#);
        assert!(other.contains("Consul Enterprise feature"), "{other}");
    }

    #[test]
    fn mistakes_are_named() {
        assert_eq!(refused("[]"), "expected an object, found a list");
        assert_eq!(refused("{}"), "Payload does not contain a kind/Kind key at the top level");
        assert_eq!(refused(r#"{"Kind":"x"}"#), "invalid config entry kind: x");
        let types = refused(r#"{"Kind":"service-resolver","Name":"x","ConnectTimeout":"abc"}"#);
        assert_eq!(types, "ConnectTimeout: time: invalid duration \"abc\"");
    }
}
