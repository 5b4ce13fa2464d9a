//! Maintenance mode: a static critical check on the node or on one service.

use std::time::Instant;

use model::{CheckId, HealthCheck, NodeService, ServiceId, Token};

use super::build::BuiltCheck;
use super::error::LocalError;
use super::spec::Source;
use super::store::{Changes, StoredCheck};
use super::{Author, LocalAgent, NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};

impl LocalAgent {
    /// Enables or disables maintenance mode for the node.
    ///
    /// # Errors
    /// If the change is not permitted, or cannot be stored. Nothing has changed then.
    pub async fn set_node_maintenance(
        &self,
        enable: bool,
        reason: &str,
        token: Token,
        author: &Author,
    ) -> Result<(), LocalError> {
        let id = CheckId::from(NODE_MAINTENANCE);
        if !enable {
            return self.end_maintenance(&id, author).await;
        }
        let check = self.maintenance_check(id, "Node Maintenance Mode", None, "node", reason);
        self.add_maintenance(check, token, author).await
    }

    /// Enables or disables maintenance mode for a service.
    ///
    /// # Errors
    /// If the service does not exist, and see [`Self::set_node_maintenance`].
    pub async fn set_service_maintenance(
        &self,
        service: &ServiceId,
        enable: bool,
        reason: &str,
        token: Token,
        author: &Author,
    ) -> Result<(), LocalError> {
        let known = self.with_registry(|registry| {
            registry.services().get(service).map(|entry| entry.service.clone())
        });
        let known = known.ok_or_else(|| LocalError::UnknownService(service.clone()))?;
        let id = CheckId::from(format!("{SERVICE_MAINTENANCE_PREFIX}{service}"));
        if !enable {
            self.authorize(author, &[], |written, node| {
                written.change_service(node, service);
            })
            .await?;
            return self.end_maintenance(&id, author).await;
        }
        let check =
            self.maintenance_check(id, "Service Maintenance Mode", Some(&known), "service", reason);
        self.add_maintenance(check, token, author).await
    }

    /// Returns the check for the maintenance of a shared instance.
    #[must_use]
    pub fn shared_maintenance(&self, service: &ServiceId, reason: &str) -> HealthCheck {
        let id = CheckId::from(format!("{SERVICE_MAINTENANCE_PREFIX}{service}"));
        let check = self.maintenance_check(id, "Service Maintenance Mode", None, "service", reason);
        HealthCheck { service_id: service.clone(), ..check }
    }

    fn maintenance_check(
        &self,
        check_id: CheckId,
        name: &str,
        service: Option<&NodeService>,
        what: &str,
        reason: &str,
    ) -> HealthCheck {
        let notes = if reason.is_empty() {
            format!(
                "Maintenance mode is enabled for this {what}, but no reason was provided. This is a default message."
            )
        } else {
            reason.to_owned()
        };
        HealthCheck {
            node: self.node().node.clone(),
            check_id,
            name: name.to_owned(),
            status: "critical".into(),
            notes,
            service_id: service.map(|service| service.id.clone()).unwrap_or_default(),
            service_name: service.map(|service| service.service.clone()).unwrap_or_default(),
            service_tags: service.map(|service| service.tags.clone()).unwrap_or_default(),
            kind: "maintenance".to_owned(),
            ..HealthCheck::default()
        }
    }

    async fn end_maintenance(&self, id: &CheckId, author: &Author) -> Result<(), LocalError> {
        let owner = self.with_registry(|it| Some(it.checks().get(id)?.check.service_id.clone()));
        self.deregister_check(id, author).await?;
        if let Some(service) = owner {
            self.with_registry_mut(|it| it.restart_default_limits(&service, Instant::now()));
            tracing::info!(target: "agent::agent", check = %id, "Left maintenance mode");
        }
        Ok(())
    }

    async fn add_maintenance(
        &self,
        check: HealthCheck,
        token: Token,
        author: &Author,
    ) -> Result<(), LocalError> {
        let _alone = self.alone().await;
        self.authorize(author, &[], |written, node| written.put_check(node, &check)).await?;
        let built = BuiltCheck { check: check.clone(), spec: Default::default() };
        self.with_registry(|registry| {
            registry.check_capacity(None, std::slice::from_ref(&built), &[])
        })?;
        if self.with_registry(|registry| registry.checks().contains_key(&check.check_id)) {
            return Ok(());
        }
        let stored =
            StoredCheck { spec: None, source: Source::Local, ..StoredCheck::of(&built, &token) };
        // A full disk is a reason for maintenance, so it must not prevent it.
        self.commit(Changes { checks: vec![stored], is_urgent: true, ..Changes::default() })
            .await?;
        tracing::info!(target: "agent::agent", check = %check.check_id, "Entered maintenance mode");
        self.change_as(author, |registry| registry.put_fixed_check(check, token, Instant::now()));
        self.notify();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LocalSettings;
    use crate::author::anyone;

    #[tokio::test]
    async fn maintenance_that_cannot_be_stored_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let open = || LocalAgent::open(LocalSettings::default(), Some(dir.path()), &[], &[], None);
        let reason = |local: &LocalAgent| {
            let id = CheckId::from(NODE_MAINTENANCE);
            local.with_registry(|it| Some(it.checks().get(&id)?.check.notes.clone()))
        };
        let local = open().await.unwrap();
        let (checks, aside) = (dir.path().join("checks"), dir.path().join("aside"));
        std::fs::rename(&checks, &aside).unwrap();
        local.set_node_maintenance(true, "first", Token::default(), &anyone()).await.unwrap_err();
        assert_eq!(reason(&local), None);
        std::fs::rename(&aside, &checks).unwrap();
        local.set_node_maintenance(true, "second", Token::default(), &anyone()).await.unwrap();
        assert_eq!(reason(&open().await.unwrap()).as_deref(), Some("second"));
    }
}
