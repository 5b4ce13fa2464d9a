//! Templated policies: built-in rules with an optional name as their only variable.
//!
//! The names, variables and permissions match the templated policies of newer Consul versions.

use crate::builtin::{node_identity_rules, service_identity_rules};

/// Placeholder for the name in the rules.
pub const NAME_VARIABLE: &str = "{{.Name}}";

/// Templated policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Template {
    /// Service and its sidecar.
    Service,
    /// Agent of a node.
    Node,
    /// DNS server.
    Dns,
    /// Nomad server.
    NomadServer,
    /// Nomad client.
    NomadClient,
    /// API gateway.
    ApiGateway,
    /// Workload identity.
    WorkloadIdentity,
}

impl Template {
    /// All templates.
    pub const ALL: [Self; 7] = [
        Self::ApiGateway,
        Self::Dns,
        Self::Node,
        Self::NomadClient,
        Self::NomadServer,
        Self::Service,
        Self::WorkloadIdentity,
    ];

    /// Returns the template with this name.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|template| template.name() == name)
    }

    /// Returns the name of the template.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Service => "builtin/service",
            Self::Node => "builtin/node",
            Self::Dns => "builtin/dns",
            Self::NomadServer => "builtin/nomad-server",
            Self::NomadClient => "builtin/nomad-client",
            Self::ApiGateway => "builtin/api-gateway",
            Self::WorkloadIdentity => "builtin/workload-identity",
        }
    }

    /// Returns the description.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Self::Service => {
                "Register and find a service, as the service itself and its sidecar need it."
            }
            Self::Node => "Register a node, as its agent needs it.",
            Self::Dns => "Answer questions over DNS for everything that there is.",
            Self::NomadServer => "Run a server of Nomad beside this cluster.",
            Self::NomadClient => "Run a client of Nomad beside this cluster.",
            Self::ApiGateway => "Run a gateway for requests from outside.",
            Self::WorkloadIdentity => "Use a workload identity.",
        }
    }

    /// Returns whether the template requires a name.
    #[must_use]
    pub fn needs_name(self) -> bool {
        matches!(self, Self::Service | Self::Node | Self::ApiGateway | Self::WorkloadIdentity)
    }

    /// Returns the JSON schema of the template's variables; empty if it has none.
    #[must_use]
    pub fn schema(self) -> &'static str {
        if self.needs_name() {
            r#"{"type":"object","properties":{"name":{"type":"string","minLength":1}},"required":["name"]}"#
        } else {
            ""
        }
    }

    /// Returns the rules for a name. The name must not need quoting.
    #[must_use]
    pub fn rules(self, name: &str) -> String {
        const READ_ALL: &str =
            "node_prefix \"\" { policy = \"read\" }\nservice_prefix \"\" { policy = \"read\" }\n";
        const OF_NOMAD: &str = "agent_prefix \"\" { policy = \"read\" }\nnode_prefix \"\" { policy = \"read\" }\n\
                                service_prefix \"\" { policy = \"write\" }\n";
        match self {
            Self::Service => service_identity_rules(name),
            Self::Node => node_identity_rules(name),
            Self::Dns => format!("{READ_ALL}query_prefix \"\" {{ policy = \"read\" }}\n"),
            Self::NomadServer => format!("acl = \"write\"\n{OF_NOMAD}"),
            Self::NomadClient => format!("{OF_NOMAD}key_prefix \"\" {{ policy = \"read\" }}\n"),
            Self::WorkloadIdentity => format!("identity {name:?} {{ policy = \"write\" }}\n"),
            Self::ApiGateway => {
                format!("mesh = \"read\"\n{READ_ALL}service {name:?} {{ policy = \"write\" }}\n")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authorizer, Default, Level, Resource, Rules, Syntax};

    #[test]
    fn each_template_grants_its_permissions() {
        for template in Template::ALL {
            assert_eq!(Template::find(template.name()), Some(template));
            assert_eq!(
                template.rules(NAME_VARIABLE).contains(NAME_VARIABLE),
                template.needs_name()
            );
            assert_eq!(template.schema().is_empty(), !template.needs_name());
            let rules = Rules::parse(&template.rules("web"), Syntax::Current).expect("good rules");
            let it = Authorizer::new([&rules], Default::Deny);
            let may = |resource, level| it.allows(resource, "web", level);
            let is_of_services = template != Template::WorkloadIdentity;
            assert_eq!(may(Resource::Service, Level::Read), is_of_services, "{template:?}");
            assert_eq!(may(Resource::Identity, Level::Write), !is_of_services, "{template:?}");
            let (service, node, acls) = match template {
                Template::Service | Template::ApiGateway | Template::NomadClient => {
                    (true, false, false)
                }
                Template::Node => (false, true, false),
                Template::Dns | Template::WorkloadIdentity => (false, false, false),
                Template::NomadServer => (true, false, true),
            };
            assert_eq!(may(Resource::Service, Level::Write), service, "{template:?}");
            assert_eq!(may(Resource::Node, Level::Write), node, "{template:?}");
            assert_eq!(may(Resource::Acl, Level::Write), acls, "{template:?}");
            assert!(
                !it.allows(Resource::Key, "web", Level::Write)
                    && !it.allows(Resource::Operator, "", Level::Read)
            );
        }
        assert_eq!(Template::find("builtin/other"), None);
    }
}
