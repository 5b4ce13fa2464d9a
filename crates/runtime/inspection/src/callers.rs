//! Callers of this agent.

use std::net::IpAddr;

use budget::{AdmissionController, Principal};
use diagnostics::top::{CallerLoad, EndpointLoad};

/// Returns one row for each recent caller and endpoint.
#[must_use]
pub fn callers(admission: &AdmissionController) -> Vec<CallerLoad> {
    let text = |address: Option<IpAddr>| address.map(|it| it.to_string()).unwrap_or_default();
    Vec::from_iter(admission.meter().readings().into_iter().map(|reading| {
        let mut row = CallerLoad {
            caller: reading.flow.to_string(),
            address: text(reading.flow.source.address),
            agent: text(reading.flow.source.agent),
            ..CallerLoad::default()
        };
        if let Principal::Token(accessor) = &reading.flow.principal {
            row.accessor_id = accessor.to_string();
        }
        row.add_endpoint(EndpointLoad {
            name: reading.endpoint.to_string(),
            requests_per_second: reading.requests,
            rejections_per_second: reading.denied + reading.throttled,
            watches: reading.watches,
        });
        row
    }))
}
