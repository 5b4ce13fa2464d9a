//! Reports of the configuration that an API gateway has rejected. A report is a check of the
//! instance, from which the servers compute the status of the gateway's config entry.
//!
//! The check is not stored on disk, because it ends with the stream of the gateway.

use std::time::Instant;

use model::entry::ApiGateway;
use model::{HealthCheck, ServiceId, ServiceKind, Token};

use super::LocalAgent;

impl LocalAgent {
    /// Returns whether a gateway has a report.
    #[must_use]
    pub fn has_rejections(&self, gateway: &ServiceId) -> bool {
        self.with_registry(|registry| {
            registry.checks().contains_key(&ApiGateway::rejection_check_id(gateway))
        })
    }

    /// Replaces the report of an API gateway, or removes it if `reasons` is empty. Other services
    /// get no report.
    pub fn report_rejections(&self, gateway: &ServiceId, reasons: &str) {
        let check_id = ApiGateway::rejection_check_id(gateway);
        let node = self.node().node.clone();
        let changed = self.with_registry_mut(|registry| {
            let known = registry.checks().get(&check_id);
            if known.is_some_and(|it| it.check.kind != ApiGateway::REJECTION_CHECK) {
                return None;
            }
            if reasons.is_empty() {
                return registry.remove_check(&check_id).map(drop);
            }
            let entry = registry.services().get(gateway);
            let entry = entry.filter(|it| it.service.kind == ServiceKind::ApiGateway)?;
            let check = HealthCheck {
                node,
                service_name: entry.service.service.clone(),
                service_tags: entry.service.tags.clone(),
                ..ApiGateway::rejection_check(gateway, reasons)
            };
            registry.put_fixed_check(check, Token::default(), Instant::now());
            Some(())
        });
        if changed.is_some() {
            self.notify();
        }
    }
}
