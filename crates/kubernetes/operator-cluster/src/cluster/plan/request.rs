//! Requests that end as soon as the cluster has a leader. Rotations of keys and certificates are
//! executed with the Secrets, and a recovery in `quorum`.

use super::inputs::PlanInputs;
use super::step::RequestOutcome;
use crate::cluster::request::Act;

/// Returns the result of the request, if it has ended.
pub fn outcome(inputs: &PlanInputs<'_>) -> Option<RequestOutcome> {
    match inputs.desired.request.as_ref()?.act {
        Act::RotateGossipKey {} | Act::RotateCertificates { authority: true }
            if inputs.desired.follows =>
        {
            let reason = "the primary datacenter manages the gossip key and the CA: submit the request there";
            Some((false, reason.to_owned()))
        }
        Act::RotateGossipKey {} if inputs.desired.foreign_key => {
            let reason = "the operator does not create the gossip key: with spec.gossip.secretRef, change that Secret";
            Some((false, reason.to_owned()))
        }
        Act::RotateCertificates { .. } if inputs.desired.foreign_certificates => {
            let reason =
                "the operator only issues certificates with spec.tls.mode: OperatorManaged";
            Some((false, reason.to_owned()))
        }
        Act::RotateGossipKey {} | Act::RotateCertificates { .. } | Act::RotateTokens { .. } => None,
        Act::RecoverQuorum { .. } => {
            let leader = inputs.observed.leader().unwrap_or_default();
            Some(match inputs.operation(super::quorum::RECOVER) {
                Some(_) => {
                    (true, format!("{leader} leads the remaining servers; the others rejoin"))
                }
                None => (false, format!("nothing to recover: {leader} is the leader")),
            })
        }
    }
}
