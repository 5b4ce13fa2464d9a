//! Mapping of claims to the variables of ACL binding rules.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::error::JwtError;
use crate::limits::LIST_MAX;

/// Claim mappings. A claim is selected by its name, or by a JSON pointer if the selector starts
/// with `/`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mappings {
    /// Claims that are mapped to a single value.
    pub values: BTreeMap<String, String>,
    /// Claims that are mapped to a list of values.
    pub lists: BTreeMap<String, String>,
}

/// Mapped claims. Claims that the token does not have are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mapped {
    /// Single values by variable name.
    pub values: BTreeMap<String, String>,
    /// Lists by variable name.
    pub lists: BTreeMap<String, Vec<String>>,
}

/// Variable to which several claims are mapped.
#[derive(Debug, thiserror::Error)]
#[error("{setting} contains multiple mappings for key {name:?}")]
pub struct DuplicateVariable {
    setting: &'static str,
    name: String,
}

impl Mappings {
    /// Checks that no two claims are mapped to the same variable.
    ///
    /// # Errors
    /// Returns an error that names the duplicate variable.
    pub fn check(&self) -> Result<(), DuplicateVariable> {
        for (what, mappings) in
            [("ClaimMappings", &self.values), ("ListClaimMappings", &self.lists)]
        {
            let mut seen = BTreeSet::new();
            if let Some(twice) = mappings.values().find(|name| !seen.insert(*name)) {
                return Err(DuplicateVariable { setting: what, name: twice.clone() });
            }
        }
        Ok(())
    }

    /// Maps the claims of a verified token.
    ///
    /// # Errors
    /// Returns an error if a selected claim is not a string, number or boolean.
    pub fn apply(&self, claims: &Value) -> Result<Mapped, JwtError> {
        let mut mapped = Mapped::default();
        for (claim, name) in &self.values {
            let Some(value) = find(claims, claim) else { continue };
            mapped.values.insert(name.clone(), text(claim, value)?);
        }
        for (claim, name) in &self.lists {
            let items = match find(claims, claim) {
                None => continue,
                // A selector may exclude tokens by an element, so none must be lost.
                Some(Value::Array(items)) if items.len() > LIST_MAX => {
                    return Err(JwtError::Mapping(format!(
                        "claim '{claim}' has more than {LIST_MAX} elements"
                    )));
                }
                Some(Value::Array(items)) => {
                    items.iter().map(|item| text(claim, item)).collect::<Result<_, _>>()?
                }
                Some(one) => vec![text(claim, one)?],
            };
            mapped.lists.insert(name.clone(), items);
        }
        Ok(mapped)
    }
}

fn find<'c>(claims: &'c Value, claim: &str) -> Option<&'c Value> {
    let found = if claim.starts_with('/') { claims.pointer(claim) } else { claims.get(claim) };
    found.filter(|value| !value.is_null())
}

fn text(claim: &str, value: &Value) -> Result<String, JwtError> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Bool(truth) => Ok(truth.to_string()),
        Value::Number(number) => Ok(number.to_string()),
        Value::Null => Ok(String::new()),
        Value::Array(_) => Err(JwtError::Mapping(format!(
            "error converting claim '{claim}' to string: it is a list"
        ))),
        Value::Object(_) => Err(JwtError::Mapping(format!(
            "error converting claim '{claim}' to string: it is an object"
        ))),
    }
}
