//! Claim assertions for `auto_config`: filter expressions in which `${node}` is replaced with the
//! agent's node name.
//!
//! The node name is provided by an unauthenticated client. An expression can only contain it as an
//! [`AgentName`], which cannot change its structure. Dots are kept out of regular expressions.

use crate::request::{RequestError, failure};
use filter::{Filter, JsonRow};

use super::bind_name::interpolate;
use super::{Identity, method};

/// Maximum length of a name, in bytes.
const NAME_MAX: usize = 256;

/// Agent name that is safe to use in an expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentName {
    node: String,
    segment: String,
}

impl AgentName {
    /// Start of the description by which `auto_config` finds the tokens that it replaces.
    pub const TOKEN_DESCRIPTION: &'static str = "Auto Config Token for Node";

    /// Validates the names of a node and of its network segment, which may be empty.
    ///
    /// # Errors
    /// Returns an error if a name contains characters other than letters, digits, `.`, `-` and `_`.
    pub fn new(node: &str, segment: &str) -> Result<Self, RequestError> {
        let is_plain = |text: &str| {
            text.len() <= NAME_MAX
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
        };
        for (what, name) in [("node", node), ("segment", segment)] {
            if !is_plain(name) {
                return Err(failure!(
                    "invalid {what} name {name:?}: only letters, digits, '.', '-' and '_' are allowed"
                ));
            }
        }
        if node.is_empty() {
            return Err(failure!("the agent has no node name"));
        }
        Ok(Self { node: node.to_owned(), segment: segment.to_owned() })
    }

    /// Returns the node name.
    #[must_use]
    pub fn node(&self) -> &str {
        &self.node
    }

    /// Returns an expression with the names inserted.
    fn within(&self, expression: &str) -> Result<String, RequestError> {
        let value = |name: &str| match name {
            "node" => Some(self.node.clone()),
            "segment" => Some(self.segment.clone()),
            _ => None,
        };
        let text = interpolate(expression, &value).map_err(|error| failure!("{error}"))?;
        // As a pattern, the name `web.1` would accept the JWT of `web-1`.
        let adds_dots = text.matches('.').count() > expression.matches('.').count();
        if adds_dots && expression.contains("matches") {
            return Err(failure!(
                "a name with a dot is not allowed in the claim assertion {expression:?}; use == instead of matches"
            ));
        }
        Ok(text)
    }
}

/// Expressions that must all match.
#[derive(Clone, Debug, Default)]
pub struct Assertions(Vec<String>);

impl Assertions {
    /// Validates expressions.
    ///
    /// # Errors
    /// Returns the invalid expression with the cause.
    pub fn new(expressions: Vec<String>) -> Result<Self, RequestError> {
        let name = AgentName { node: "node".to_owned(), segment: "segment".to_owned() };
        for expression in &expressions {
            let read = name.within(expression).and_then(|text| read(&text).map(drop));
            read.map_err(|error| failure!("claim_assertion {expression:?} is invalid: {error}"))?;
        }
        Ok(Self(expressions))
    }

    /// Checks the claims of a JWT.
    ///
    /// # Errors
    /// Returns the expression that does not match.
    pub fn check(&self, identity: &Identity, name: &AgentName) -> Result<(), RequestError> {
        let row = JsonRow { value: &identity.fields, schema: &method::JWT };
        for expression in &self.0 {
            if !read(&name.within(expression)?)?.matches_certainly(&row) {
                return Err(failure!(
                    "the JWT does not satisfy the claim assertion {expression:?}"
                ));
            }
        }
        Ok(())
    }
}

fn read(expression: &str) -> Result<Filter, RequestError> {
    Filter::parse(expression, &method::JWT).map_err(|error| failure!("{error}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn claims(node: &str) -> Identity {
        Identity {
            fields: json!({"value": {"node": node}, "list": {"groups": ["a"]}}),
            variables: BTreeMap::new(),
        }
    }

    #[test]
    fn a_jwt_is_valid_for_the_node_in_its_claims() {
        let rules = vec!["value.node == \"${node}\"".to_owned(), "\"a\" in list.groups".to_owned()];
        let rules = Assertions::new(rules).expect("good ones");
        let name = |node| AgentName::new(node, "").expect("a plain name");
        assert_eq!(rules.check(&claims("Web-1"), &name("Web-1")), Ok(()));
        let error = rules.check(&claims("web-1"), &name("web-2")).expect_err("another node");
        assert!(error.message.contains("value.node"), "{error}");
        assert!(Assertions::default().check(&claims("x"), &name("y")).is_ok());
    }

    #[test]
    fn a_dot_in_a_name_is_no_wildcard() {
        let accepts = |operator: &str, claimed: &str, node: &str| {
            let rules = Assertions::new(vec![format!("value.node {operator} \"${{node}}\"")]);
            rules.unwrap().check(&claims(claimed), &AgentName::new(node, "").unwrap()).is_ok()
        };
        assert!(accepts("==", "web.1", "web.1"));
        assert!(accepts("matches", "web-1", "web-1"));
        assert!(!accepts("matches", "web-1", "web.1"));
    }

    #[test]
    fn expressions_are_validated_at_startup() {
        let wrong =
            |text: &str| Assertions::new(vec![text.to_owned()]).expect_err("a wrong one").message;
        assert!(
            wrong("value.x ==")
                .starts_with("claim_assertion \"value.x ==\" is invalid: 1:11 (10): ")
        );
        assert!(
            wrong("value.x == \"${zz}\"")
                .ends_with("is invalid: 1:15: unknown variable accessed: zz")
        );
    }

    proptest! {
        /// For any agent name, an assertion about the node only matches the claim with exactly this
        /// name.
        #[test]
        fn no_name_talks_its_way_in(node in ".{0,12}|[a-z]{1,3}\" (or|and) (value[.]node|\"?[a-z ]{0,9}) (==|!=) \"?[a-z]{0,3}", claimed in "[a-z]{1,4}") {
            let rules = Assertions::new(vec!["value.node == \"${node}\"".to_owned()]).expect("a good one");
            if let Ok(name) = AgentName::new(&node, "") {
                prop_assert_eq!(rules.check(&claims(&claimed), &name).is_ok(), node == claimed);
            } else {
                prop_assert!(node.is_empty() || !node.bytes().all(|byte| byte.is_ascii_alphanumeric()));
            }
        }
    }
}
