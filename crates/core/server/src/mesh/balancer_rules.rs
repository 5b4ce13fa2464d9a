//! Validation of the load balancing policy of a resolver.

use model::entry::{BalancerPolicy, HashField, HashPolicy, LoadBalancer, RingHash};

use crate::request::{RequestError, failure};

/// Validates the load balancing policy of a resolver.
pub(super) fn check_load_balancer(balancer: &LoadBalancer) -> Result<(), RequestError> {
    let LoadBalancer {
        policy: chosen,
        ring_hash_config,
        least_request_config,
        hash_policies: hashes,
    } = balancer;
    let policy = chosen.map_or("", BalancerPolicy::as_str);
    for (field, is_given, its_policy) in [
        ("RingHashConfig", ring_hash_config.is_some(), BalancerPolicy::RingHash),
        ("LeastRequestConfig", least_request_config.is_some(), BalancerPolicy::LeastRequest),
    ] {
        if is_given && *chosen != Some(its_policy) {
            return Err(failure!(
                "Bad LoadBalancer configuration. {field} specified for incompatible load balancing policy \"{policy}\""
            ));
        }
    }
    if ring_hash_config.as_ref().is_some_and(|ring| ring.minimum_ring_size > RingHash::SIZE_MAX) {
        return Err(failure!(
            "Bad LoadBalancer configuration: MinimumRingSize must be at most {}, because the proxy \
             of each caller stores the ring",
            RingHash::SIZE_MAX
        ));
    }
    if !hashes.is_empty()
        && !matches!(chosen, Some(BalancerPolicy::RingHash | BalancerPolicy::Maglev))
    {
        return Err(failure!(
            "Bad LoadBalancer configuration: HashPolicies specified for non-hash-based Policy: \"{policy}\""
        ));
    }
    for (at, hash) in hashes.iter().enumerate() {
        check_hash_policy(hash)
            .map_err(|error| failure!("Bad LoadBalancer HashPolicy[{at}]: {error}"))?;
    }
    Ok(())
}

fn check_hash_policy(hash: &HashPolicy) -> Result<(), RequestError> {
    let field = hash.field.map_or("", HashField::as_str);
    let value = &hash.field_value;
    if hash.source_ip && !field.is_empty() {
        return Err(failure!(
            "a single hash policy cannot hash both a source address and a \"{field}\""
        ));
    }
    if field.is_empty() != value.is_empty() {
        return Err(failure!("Field and FieldValue must be set together"));
    }
    match &hash.cookie_config {
        Some(_) if hash.field != Some(HashField::Cookie) => {
            Err(failure!("cookie_config provided for \"{field}\""))
        }
        Some(cookie) if cookie.session && cookie.ttl.0 != 0 => {
            Err(failure!("a session cookie cannot have an associated TTL"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use model::protection::decode;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_load_balancer_has_the_settings_of_its_policy() {
        let good = json!({"Policy": "ring_hash", "RingHashConfig": {}, "HashPolicies": [{"SourceIP": true}]});
        assert_eq!(check_load_balancer(&decode(&good).unwrap()), Ok(()));
        for wrong in [
            json!({"Policy": "random", "RingHashConfig": {}}),
            json!({"Policy": "random", "HashPolicies": [{"SourceIP": true}]}),
            json!({"Policy": "maglev", "HashPolicies": [{"Field": "header"}]}),
            json!({"Policy": "maglev", "HashPolicies": [{"Field": "header", "FieldValue": "x", "CookieConfig": {}}]}),
        ] {
            assert!(check_load_balancer(&decode(&wrong).unwrap()).is_err(), "{wrong}");
        }
    }
}
