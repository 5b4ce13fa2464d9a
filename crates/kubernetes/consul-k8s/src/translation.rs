//! Translation of a resource into its config entry.

use model::{ConfigEntry, EntryKind, protection};
use serde_json::{Map, Value, json};

use crate::Kind;

/// Fields of a `TerminatingGateway` that describe its pods instead of its entry.
const WORKLOAD: [&str; 2] = ["deployment", "enableDeployment"];

/// Config entry of a resource.
#[derive(Clone, Debug)]
pub struct Translation {
    /// The entry.
    pub entry: ConfigEntry,
    /// Description of the fields that have no effect. None of them restricts access.
    pub warning: Option<String>,
    /// Namespaces for which an entry has no field, each with the JSON pointer of its object.
    namespaces: Vec<(String, Value)>,
}

impl Translation {
    /// Returns the fields for a `ConsulConfigEntry`. They include the namespaces of services, which
    /// the operator resolves for teams. Otherwise, the servers refuse all but `default`.
    pub fn fields(&self) -> Map<String, Value> {
        let mut fields = Value::Object(set_fields(&self.entry));
        for (pointer, namespace) in &self.namespaces {
            if let Some(object) = fields.pointer_mut(pointer) {
                object["Namespace"] = namespace.clone();
            }
        }
        fields.as_object_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Returns whether the entry needs namespaces other than `default`.
    pub fn has_namespaces(&self) -> bool {
        self.namespaces.iter().any(|(_, namespace)| namespace != model::DEFAULT_NAMESPACE)
    }
}

/// Reason why a resource has no config entry.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// Intentions have no destination.
    #[error("spec.destination.name is missing")]
    NoDestination,
    /// Intentions had this destination before.
    #[error("spec.destination.name cannot be changed from {0:?}; create another resource")]
    ChangedDestination(String),
    /// The only entry of the kind has this name.
    #[error("metadata.name must be {0}")]
    WrongName(&'static str),
    /// A value does not fit its field.
    #[error(transparent)]
    Invalid(#[from] config::EntryError),
    /// A field may restrict access, and would have no effect.
    #[error("{0}")]
    Unenforceable(String),
}

/// Translates the resource with this name and spec.
///
/// # Errors
/// Fails when the spec is invalid, or has a protection that Concord cannot enforce.
pub fn translate(kind: Kind, name: &str, spec: &Value) -> Result<Translation, Refusal> {
    if let Some(only) = kind.entry.only_name().filter(|only| *only != name) {
        return Err(Refusal::WrongName(only));
    }
    let mut fields = spec.as_object().cloned().unwrap_or_default();
    let mut name = json!(name);
    let mut warnings = Vec::new();
    if kind.entry == EntryKind::ServiceIntentions {
        let Some(Value::Object(mut destination)) = fields.remove("destination") else {
            return Err(Refusal::NoDestination);
        };
        let given = destination.remove("name").filter(|name| name != "" && !name.is_null());
        name = given.ok_or(Refusal::NoDestination)?;
        // The namespace and the partition are checked with the entry.
        fields.extend(destination);
    }
    if kind.entry == EntryKind::TerminatingGateway {
        for field in WORKLOAD {
            if fields.remove(field).is_some_and(|value| value != false && value != json!({})) {
                warnings.push(format!("spec.{field} has no effect: set spec.mesh.terminatingGateway of the ConsulCluster"));
            }
        }
    }
    for (field, value) in [("Kind", json!(kind.entry.as_str())), ("Name", name)] {
        // The spec must not choose another entry than the kind and the name of the resource say.
        fields.retain(|key, _| {
            let is_same = key.replace('_', "").eq_ignore_ascii_case(field);
            warnings.extend(is_same.then(|| format!("spec.{key} has no effect")));
            !is_same
        });
        fields.shift_insert(0, field.to_owned(), value);
    }
    let mut fields = Value::Object(fields);
    let namespaces = take_namespaces(&mut fields);
    let parsed = config::read_entry(&fields)?;
    if let Some(refusal) = parsed.refusal().or_else(|| protection::entry_refusal(&parsed.entry)) {
        return Err(Refusal::Unenforceable(refusal));
    }
    warnings.extend(parsed.warning());
    let warning = (!warnings.is_empty()).then(|| warnings.join("; "));
    Ok(Translation { entry: parsed.entry, warning, namespaces })
}

/// Removes the namespaces of the entry, its sources and its failover targets from a spec.
fn take_namespaces(spec: &mut Value) -> Vec<(String, Value)> {
    let indexes = |list: &Value| 0..list.as_array().map_or(0, Vec::len);
    let mut places = vec![(String::new(), String::new())];
    places.extend(
        indexes(&spec["sources"]).map(|at| (format!("/sources/{at}"), format!("/Sources/{at}"))),
    );
    for (subset, failover) in spec["failover"].as_object().into_iter().flatten() {
        places.extend(indexes(&failover["targets"]).map(|at| {
            (format!("/failover/{subset}/targets/{at}"), format!("/Failover/{subset}/Targets/{at}"))
        }));
    }
    let take = |(from, to): (String, String)| {
        let namespace = spec.pointer_mut(&from)?.as_object_mut()?.shift_remove("namespace")?;
        (namespace != "" && !namespace.is_null()).then_some((to, namespace))
    };
    places.into_iter().filter_map(take).collect()
}

/// Returns the fields of an entry that differ from their defaults. Programs that rewrite a resource
/// add empty fields, such as `expose: {}`, which need no permission.
pub fn set_fields(entry: &ConfigEntry) -> Map<String, Value> {
    let empty = config::read_entry(&json!({"Kind": entry.kind().as_str()}));
    let defaults = empty.map(|it| it.entry.fields()).unwrap_or_default();
    let mut fields = entry.fields();
    fields.retain(|name, value| defaults.get(name) != Some(value));
    fields
}
