//! Status of a resource, in the form that the tools for consul-k8s read.

use operator_api::ConsulConfigEntry;
use serde::{Deserialize, Serialize};

use crate::Refusal;
use crate::generated::ObjectKey;

/// Condition that is true when Consul has the entry.
pub(crate) const SYNCED: &str = "Synced";
/// Reason and message for a resource that no cluster gets.
pub(crate) const NOT_MANAGED: (&str, &str) = (
    "NotManaged",
    "no ConsulCluster applies this resource; see its spec.consulK8s.enabled and status.consulK8s",
);
/// Condition of a `ConsulConfigEntry` that becomes [`SYNCED`].
const READY: &str = "Ready";
const NOT_ENFORCED: &str =
    "Nothing in this version of the resource is enforced; Consul keeps the previous entry, if any";

/// Status of a resource.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    /// Conditions. `Synced` is the first.
    pub conditions: Vec<Condition>,
    /// Time at which Consul has last accepted a change.
    pub last_synced_time: Option<String>,
}

/// Condition of a resource. The controller of consul-k8s omits empty fields.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Condition {
    #[serde(rename = "type")]
    type_: String,
    status: String,
    reason: String,
    message: String,
    last_transition_time: String,
    /// The definitions of consul-k8s drop this field.
    observed_generation: i64,
}

/// Result of applying a resource.
#[derive(Debug)]
pub enum Outcome {
    /// No cluster gets the resource.
    NotManaged,
    /// A new resolver [waits](crate::order) for the protocol of its service.
    AwaitsDefaults,
    /// The resource has no config entry.
    Refused(Refusal),
    /// The API server refuses the generated resource, with this message.
    NotGenerated(String),
    /// The generated resource, and a warning about fields without effect.
    Generated(Box<ConsulConfigEntry>, Option<String>),
}

impl Status {
    /// Returns whether the resource was accepted or refused.
    pub(crate) fn is_decided(&self) -> bool {
        self.conditions.iter().any(|it| it.type_ == SYNCED && it.status != "Unknown")
    }

    /// Returns the status that follows this one.
    #[must_use]
    pub fn after(&self, outcome: &Outcome, generation: i64, now: &str) -> Self {
        let mut conditions = outcome.conditions();
        for new in &mut conditions {
            let old = self.conditions.iter().find(|old| {
                (&old.type_, &old.status) == (&new.type_, &new.status)
                    && !old.last_transition_time.is_empty()
            });
            new.last_transition_time = old.map_or(now, |old| &old.last_transition_time).to_owned();
            new.observed_generation = generation;
        }
        // The plug-in of Argo Rollouts stops if the two times differ by more than two seconds.
        let synced = conditions.first().filter(|it| it.status == "True");
        let time = synced.map(|it| &it.last_transition_time).or(self.last_synced_time.as_ref());
        Self { last_synced_time: time.cloned(), conditions }
    }
}

impl Outcome {
    fn conditions(&self) -> Vec<Condition> {
        let refused = |reason: &str, cause: &str| {
            vec![condition(SYNCED, "False", reason, &format!("{cause}. {NOT_ENFORCED}"))]
        };
        match self {
            Self::NotManaged => vec![condition(SYNCED, "Unknown", NOT_MANAGED.0, NOT_MANAGED.1)],
            Self::AwaitsDefaults => vec![condition(
                SYNCED,
                "Unknown",
                "Pending",
                "waiting for ServiceDefaults, which must be written first",
            )],
            Self::Refused(Refusal::Unenforceable(cause)) => refused("NotEnforced", cause),
            Self::Refused(refusal) => refused("InvalidSpec", &refusal.to_string()),
            Self::NotGenerated(cause) => refused("KubernetesAPI", cause),
            Self::Generated(generated, warning) => {
                let ignored = |text| condition("FieldsSupported", "False", "IgnoredFields", text);
                copied(generated).into_iter().chain(warning.as_deref().map(ignored)).collect()
            }
        }
    }
}

/// Returns the conditions of a generated resource that describe its current spec.
fn copied(generated: &ConsulConfigEntry) -> Vec<Condition> {
    let all = generated.status.iter().flat_map(|status| &status.conditions);
    let current = all.filter(|it| Some(it.observed_generation) == generated.metadata.generation);
    let origin = format!("ConsulConfigEntry {}", ObjectKey::of(generated));
    let written = generated.status.as_ref().map(|status| status.observed_generation);
    let is_missing =
        written != generated.metadata.generation && generated.metadata.deletion_timestamp.is_none();
    let consequence = if is_missing { format!(". {NOT_ENFORCED}") } else { String::new() };
    let synced = match current.clone().find(|it| it.type_ == READY) {
        Some(it) => condition(
            SYNCED,
            &it.status,
            &it.reason,
            &format!("{} ({origin}){consequence}", it.message),
        ),
        None => condition(SYNCED, "Unknown", "Pending", &format!("waiting for the {origin}")),
    };
    let others = current.filter(|it| it.type_ != READY);
    let others = others.map(|it| condition(&it.type_, &it.status, &it.reason, &it.message));
    std::iter::once(synced).chain(others).collect()
}

fn condition(type_: &str, status: &str, reason: &str, message: &str) -> Condition {
    let [type_, status, reason, message] = [type_, status, reason, message].map(str::to_owned);
    Condition { type_, status, reason, message, ..Condition::default() }
}
