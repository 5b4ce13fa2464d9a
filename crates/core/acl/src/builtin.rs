//! Rules of the built-in policies, of service and node identities, and of the agent recovery token.

use crate::access::Access;

/// Returns the rules of the built-in policies that grant one kind of access to everything:
/// `global-management` and `builtin/global-read-only`. Clients compare the text, so it is identical
/// to Consul's.
#[must_use]
pub fn global_rules(access: Access) -> String {
    const RULES: [&str; 13] = [
        "acl",
        "agent_prefix",
        "event_prefix",
        "identity_prefix",
        "key_prefix",
        "keyring",
        "node_prefix",
        "operator",
        "mesh",
        "peering",
        "query_prefix",
        "service_prefix",
        "session_prefix",
    ];
    let access = access.as_str();
    let rule = |word: &&str| match *word {
        "identity_prefix" | "service_prefix" => {
            format!("\n{word} \"\" {{\n\tpolicy = \"{access}\"\n\tintentions = \"{access}\"\n}}")
        }
        _ if word.ends_with("_prefix") => format!("\n{word} \"\" {{\n\tpolicy = \"{access}\"\n}}"),
        _ => format!("\n{word} = \"{access}\""),
    };
    RULES.iter().map(rule).collect()
}

/// Returns the rules of a service identity: write access to the service and its sidecar, and read
/// access to all services and nodes.
#[must_use]
pub fn service_identity_rules(service: &str) -> String {
    format!(
        "service {service:?} {{ policy = \"write\" }}\nservice \"{service}-sidecar-proxy\" {{ policy = \"write\" }}\n\
         service_prefix \"\" {{ policy = \"read\" }}\nnode_prefix \"\" {{ policy = \"read\" }}\n"
    )
}

/// Returns the rules of a node identity: write access to the node and read access to all services.
#[must_use]
pub fn node_identity_rules(node: &str) -> String {
    format!("node {node:?} {{ policy = \"write\" }}\nservice_prefix \"\" {{ policy = \"read\" }}\n")
}

/// Returns the rules of the agent recovery token (formerly "agent master token"): write access to
/// the agent and read access to all nodes.
#[must_use]
pub fn agent_recovery_rules(node: &str) -> String {
    format!("agent {node:?} {{ policy = \"write\" }}\nnode_prefix \"\" {{ policy = \"read\" }}\n")
}

#[cfg(test)]
mod tests {
    use crate::{Rules, Syntax};

    #[test]
    fn built_in_rules_are_valid() {
        for text in [
            super::global_rules(super::Access::Write),
            super::global_rules(super::Access::Read),
            super::service_identity_rules("web"),
            super::node_identity_rules("n"),
            super::agent_recovery_rules("n"),
        ] {
            let rules = Rules::parse(&text, Syntax::Current).expect("built in rules");
            assert!(rules.named.len() >= 2);
        }
    }
}
