//! Tokens, policies, roles, binding rules and auth methods.

use std::io;

use model::{AclLink, AclRole, AclToken};

use super::Exporter;
use crate::consul::format::{self, ConsulVersion};
use crate::view::View;

/// First version that ignores the rules inside a token.
const WITHOUT_LEGACY_TOKENS: ConsulVersion = (1, 15);

impl Exporter<'_> {
    pub(super) fn write_acl(&mut self) -> io::Result<()> {
        let view = View { tables: self.tables.clone() };
        let policy_name = |id: &str| view.acl_policy(id).map(|it| it.name.clone());
        let role_name = |id: &str| view.acl_role(id).map(|it| it.name.clone());
        for token in view.acl_tokens() {
            if !token.rules.is_empty() && self.version >= WITHOUT_LEGACY_TOKENS {
                // Without its rules, the default policy would decide.
                self.lose("legacy tokens", 1);
                continue;
            }
            let mut token = AclToken::clone(token);
            add_names(&mut token.policies, policy_name);
            add_names(&mut token.roles, role_name);
            self.put_object(17, "tokens", &token, format::TOKEN)?;
        }
        for policy in view.acl_policies() {
            self.put_object(19, "policies", policy, format::POLICY)?;
        }
        for role in view.acl_roles() {
            let mut role = AclRole::clone(role);
            add_names(&mut role.policies, policy_name);
            self.put_object(23, "roles", &role, format::ROLE)?;
        }
        for rule in view.acl_binding_rules() {
            if first_version_with_binding(&rule.bind_type) > self.version {
                // Each login that it matches would fail.
                self.lose(&format!("binding rules of the type {}", rule.bind_type), 1);
            } else {
                self.put_object(25, "binding rules", rule, format::BINDING_RULE)?;
            }
        }
        for method in view.acl_auth_methods() {
            self.lose(
                "logins with OIDC, which need Consul Enterprise",
                (method.kind == "oidc").into(),
            );
            self.put_object(27, "auth methods", method, format::AUTH_METHOD)?;
        }
        Ok(())
    }
}

fn add_names(links: &mut [AclLink], name_of: impl Fn(&str) -> Option<String>) {
    for link in links {
        link.name = name_of(&link.id).unwrap_or_default();
    }
}

fn first_version_with_binding(kind: &str) -> ConsulVersion {
    match kind {
        "templated-policy" => (1, 17),
        "policy" => (1, 18),
        _ => format::OLDEST_CONSUL,
    }
}
