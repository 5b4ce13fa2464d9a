//! Settings that defeat the separation of teams, for the condition `TeamsSeparated`.

use operator_api::{AclPolicy, Anonymous, ConsulCluster};

use crate::secrets::acl::READ_POLICY;

/// Condition of clusters with `spec.teams`.
pub const CONDITION: &str = "TeamsSeparated";

/// Returns what lets a team reach the data of another, each with a reason and a message.
/// `anonymous` names what the anonymous token has in the running cluster.
#[must_use]
pub fn gaps(cluster: &ConsulCluster, anonymous: &[String]) -> Vec<(&'static str, String)> {
    let acl = &cluster.spec.acl;
    let open = |fix: &str| format!("any pod can change the keys and services of all teams: {fix}");
    let mut gaps = Vec::new();
    if !acl.enabled {
        gaps.push(("NoACLs", open("set spec.acl.enabled")));
    } else if acl.default_policy == AclPolicy::Allow {
        gaps.push(("DefaultAllow", open("set spec.acl.defaultPolicy to deny")));
    } else if acl.anonymous == Anonymous::Applications {
        gaps.push(("AnonymousAccess", open("set spec.acl.anonymous to None or CatalogRead")));
    } else if cluster.acl_stage().is_some() {
        gaps.push(("NotApplied", open("wait until all agents use ACLs")));
    } else if let Some(grant) = anonymous.iter().find(|it| *it != READ_POLICY.0) {
        gaps.push(("AnonymousAccess", format!("the anonymous token has {grant}: remove it")));
    }
    gaps.extend(super::exposure::of_extra_config(&cluster.spec));
    let problem = match cluster.status.as_ref().and_then(|status| status.teams.as_ref()) {
        Some(status) => status.problem.clone(),
        None => Some("spec.teams is not applied yet".to_owned()),
    };
    gaps.extend(problem.map(|problem| ("NotApplied", problem)));
    gaps
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_enforced_acls_separate_teams() {
        let reason = |acl: Value, anonymous: &str| {
            let cluster = json!({"metadata": {}, "spec": {"acl": acl}, "status": {"teams": {}}});
            let cluster = serde_json::from_value(cluster).expect("a cluster");
            gaps(&cluster, &[anonymous.to_owned()]).first().map(|(reason, _)| *reason)
        };
        for (acl, expected) in [
            (json!({"enabled": true}), None),
            (json!({"enabled": false}), Some("NoACLs")),
            (json!({"enabled": true, "defaultPolicy": "allow"}), Some("DefaultAllow")),
            (json!({"enabled": true, "anonymous": "Applications"}), Some("AnonymousAccess")),
        ] {
            assert_eq!(reason(acl, READ_POLICY.0), expected);
        }
        assert_eq!(reason(json!({"enabled": true}), "keys"), Some("AnonymousAccess"));
    }
}
