//! Status of a Gateway and its listeners.

use std::net::IpAddr;

use jiff::Timestamp;

use super::conditions::{ACCEPTED, CONFLICTED, Conditions, EFFECTIVE, PROGRAMMED, RESOLVED_REFS};
use super::observed::{GatewayState, Observed};
use crate::api::gateway::{Address, RouteKind};
use crate::api::status::{GatewayStatus, ListenerStatus};
use crate::api::{GROUP, Gateway};
use crate::gateway::GatewayReport;
use crate::listener::Listener;
use crate::names::key_of;
use crate::problem::{Problem, Reason, unsupported_fields};

/// Maximum number of addresses that the API allows in a status.
const ADDRESSES_MAX: usize = 16;

pub(super) fn status(report: &GatewayReport, observed: &Observed<'_>) -> GatewayStatus {
    let gateway = &report.gateway.0;
    let state = observed.gateways.get(&gateway.key()).cloned().unwrap_or_default();
    let mut conditions =
        Conditions::new(&gateway.status.conditions, &gateway.metadata, observed.now);
    let invalid = Vec::from_iter(report.listeners.iter().filter_map(|listener| {
        let message = format!("listener {}: {}", listener.spec.name, listener.failure()?.message);
        Some(Reason::ListenersNotValid.because(message))
    }));
    let identity = report.identity.as_deref().unwrap_or_default();
    let success = format!("the Gateway is the service {identity} in intentions");
    if report.identity.is_ok() && !invalid.is_empty() {
        conditions.report(ACCEPTED, true, &invalid);
    } else {
        conditions.require(ACCEPTED, report.identity.as_ref().err(), &success);
    }
    let obstacle = obstacle(report, &state, observed);
    let no_address = (state.addresses.is_empty()).then(|| {
        Reason::AddressNotAssigned.because(
            "the Service has no address; without load balancers, set spec.gatewayAPI.serviceType of the ConsulCluster",
        )
    });
    conditions.require(PROGRAMMED, obstacle.as_ref().or(no_address.as_ref()), &success);
    let mut warnings = unsupported_fields("spec", &gateway.spec.other);
    warnings.extend(unsupported_fields("spec.tls", &gateway.spec.tls.other));
    warnings.extend(state.ignored.iter().map(|key| {
        Reason::UnsupportedField
            .because(format!("the ConsulCluster does not permit {key} in spec.infrastructure"))
    }));
    warnings.extend(state.name_refusal.iter().map(|it| Reason::ServiceNameRefused.because(it)));
    conditions.report(EFFECTIVE, false, &warnings);
    let of_listener = |it| listener_status(it, &report.gateway, obstacle.as_ref(), observed.now);
    GatewayStatus {
        addresses: state.addresses.into_iter().take(ADDRESSES_MAX).map(address).collect(),
        conditions: conditions.finish(),
        listeners: report.listeners.iter().map(of_listener).collect(),
    }
}

/// Returns the reason why no pod is known to serve the current listeners.
fn obstacle(
    report: &GatewayReport,
    state: &GatewayState,
    observed: &Observed<'_>,
) -> Option<Problem> {
    let failure = report.failure().map(|it| &it.message).or(state.problem.as_ref());
    (failure.map(|message| Reason::Invalid.because(message)))
        .or_else(|| report.entries.iter().find_map(|it| observed.write_failure(&key_of(it))))
        .or_else(|| (!state.has_ready_pod).then(|| Reason::Pending.because("no pod is ready")))
}

fn address(value: String) -> Address {
    let kind = if value.parse::<IpAddr>().is_ok() { "IPAddress" } else { "Hostname" };
    Address { kind: kind.to_owned(), value }
}

fn listener_status(
    listener: &Listener,
    Gateway(gateway): &Gateway,
    obstacle: Option<&Problem>,
    now: &str,
) -> ListenerStatus {
    let old = gateway.status.listeners.iter().find(|it| it.name == listener.spec.name);
    let old = old.map(|it| it.conditions.as_slice()).unwrap_or_default();
    let mut conditions = Conditions::new(old, &gateway.metadata, now);
    conditions.require(ACCEPTED, &listener.refusal, "the listener is valid");
    conditions.require(RESOLVED_REFS, &listener.unresolved, "all references are valid");
    let failure = listener.failure().map(|it| Reason::Invalid.because(&it.message));
    conditions.require(PROGRAMMED, failure.as_ref().or(obstacle), "the listener is configured");
    let is_conflict =
        |it: &&Problem| matches!(it.reason, Reason::HostnameConflict | Reason::ProtocolConflict);
    conditions.report(CONFLICTED, true, listener.refusal.iter().filter(is_conflict));
    conditions.report(
        EFFECTIVE,
        false,
        expirations(listener, now).iter().chain(&listener.warnings),
    );
    let kinds = listener.kinds.iter().map(|kind| kind.as_str().to_owned());
    ListenerStatus {
        name: listener.spec.name.clone(),
        supported_kinds: kinds
            .map(|kind| RouteKind { group: Some(GROUP.to_owned()), kind })
            .collect(),
        attached_routes: listener.attached_routes,
        conditions: conditions.finish(),
    }
}

fn expirations(listener: &Listener, now: &str) -> Vec<Problem> {
    let now = now.parse().map_or(i64::MIN, Timestamp::as_second);
    let expired = listener.certificates.iter().filter(|(_, certificate)| certificate.expires < now);
    Vec::from_iter(expired.map(|((namespace, name), _)| {
        Reason::CertificateExpired.because(format!(
            "the certificate in the Secret {namespace}/{name} has expired; renew it"
        ))
    }))
}
