//! Alias checks, which mirror the health of a service or node.
//!
//! The aliases of this agent's services are evaluated together after local changes. For another
//! node, blocking queries are sent to the servers, at most one per second.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use model::{CheckId, HealthCheck, NodeName, ServiceId, Status, Token};
use server::operation;
use server::request::{ReadOptions, RequestError};

use crate::checks::Outcome;
use crate::credential::with_tokens;
use crate::limits::{ALIAS_DELAY_MIN, ALIAS_RETRY, OUTPUT_EXTRA_BYTES};
use crate::{LocalAgent, ServerCall};

/// Start of the output of an alias check that fails.
const FAILING: &str = "Aliased check";

/// Target of an alias check.
#[derive(Clone, Debug)]
pub struct Alias {
    /// ID of the alias check, which is excluded from the evaluation.
    pub id: CheckId,
    /// Node name as configured; empty for this node.
    pub node: String,
    /// Service instance; empty for the node itself.
    pub service: ServiceId,
}

impl Alias {
    /// Returns the worst status of the aliased checks, with the service's checks before the node's
    /// checks.
    pub fn evaluate<'a>(
        &self,
        service_exists: bool,
        checks: impl Iterator<Item = &'a HealthCheck> + Clone,
    ) -> Outcome {
        if !self.service.is_empty() && !service_exists {
            let output =
                format!("Service {} could not be found on node {}", self.service, self.node);
            return Outcome::new(Status::Critical, output);
        }
        let others = checks.filter(|check| check.check_id != self.id);
        let of_service = others
            .clone()
            .filter(|check| !self.service.is_empty() && check.service_id == self.service);
        let of_node = others.filter(|check| check.service_id.is_empty());
        let mut outcome = Outcome::new(Status::Passing, "No checks found.".to_owned());
        for check in of_service.chain(of_node) {
            let status = status_of(check);
            if status > outcome.status {
                let name = &check.name[..check.name.floor_char_boundary(OUTPUT_EXTRA_BYTES / 4)];
                // Aliases of each other would extend their outputs forever.
                let cause = if check.output.starts_with(FAILING) { "" } else { &check.output };
                let output = format!("{FAILING} {name:?} failing: {cause}");
                outcome = Outcome::new(status, output);
            } else if outcome.status == Status::Passing {
                "All checks passing.".clone_into(&mut outcome.output);
            }
        }
        outcome
    }

    /// Follows the checks of another node until the agent stops.
    pub async fn follow_remote(
        self,
        local: Weak<LocalAgent>,
        send_request: ServerCall,
        report: impl Fn(&LocalAgent, &Outcome),
    ) {
        let node = NodeName::new(&self.node);
        let mut index = 0;
        let Some(mut changes) = local.upgrade().map(|it| it.settings.tokens.changes()) else {
            return;
        };
        loop {
            changes.mark_unchanged();
            let Some(tokens) = local.upgrade().and_then(|it| self.tokens(&it)) else { return };
            let read = with_tokens(tokens, |token| {
                self.wait_for_checks(&send_request, token, &node, index)
            });
            let found = tokio::select! {
                found = read => found,
                Ok(()) = changes.changed() => {
                    index = 0;
                    continue;
                }
            };
            let Some(local) = local.upgrade() else { return };
            let delay = match found {
                Ok((outcome, at)) => {
                    report(&local, &outcome);
                    // A lower index means different servers or a restored snapshot: start from 0.
                    index = if at < index { 0 } else { at };
                    ALIAS_DELAY_MIN
                }
                Err(error) => {
                    tracing::warn!(target: "agent::checks", check = %self.id, %error, "cannot query the aliased checks");
                    // An outage ends, but a revoked token would keep the last status forever.
                    if error.kind == server::request::ErrorKind::Denied {
                        let output = format!("Cannot read the aliased checks: {error}");
                        report(&local, &Outcome::new(Status::Critical, output));
                    }
                    index = 0;
                    ALIAS_RETRY.mul_f64(0.5 + rand::random::<f64>() / 2.0)
                }
            };
            drop(local);
            tokio::select! {
                () = tokio::time::sleep(delay) => {}
                Ok(()) = changes.changed() => index = 0,
            }
        }
    }

    /// Returns the tokens for the next query; `None` if the check was removed.
    fn tokens(&self, local: &LocalAgent) -> Option<Vec<Token>> {
        let credential =
            local.with_registry(|it| Some(it.credential_of(it.checks().get(&self.id)?)));
        Some(local.fallbacks().readers(&credential?))
    }

    /// Waits until the checks of the node are newer than `index`.
    async fn wait_for_checks(
        &self,
        send_request: &ServerCall,
        token: Token,
        node: &NodeName,
        index: u64,
    ) -> Result<(Outcome, u64), RequestError> {
        let wait_ms = ALIAS_RETRY.as_millis() as u64;
        let options = ReadOptions { min_index: index, wait_ms, ..ReadOptions::default() };
        let read = operation::node_checks(node.clone()).with(options);
        let (meta, checks) = crate::agent::execute(send_request, token.clone(), read).await?;
        let has_checks = checks.iter().any(|check| check.service_id == self.service);
        let outcome = self.evaluate(true, checks.iter().map(|check| &**check));
        // No budget counts them during the next request.
        drop(checks);
        let exists = self.service.is_empty() || has_checks || {
            let read = operation::node_services(node.clone()).with(ReadOptions::default());
            let (_, found) = crate::agent::execute(send_request, token, read).await?;
            found.is_some_and(|node| node.services.contains_key(self.service.as_str()))
        };
        Ok((if exists { outcome } else { self.evaluate(false, std::iter::empty()) }, meta.index))
    }
}

fn status_of(check: &HealthCheck) -> Status {
    match check.status.as_str() {
        "critical" => Status::Critical,
        "warning" => Status::Warning,
        _ => Status::Passing,
    }
}

/// Evaluates the aliases of local services and of this node, in a time that is linear in the number
/// of checks.
pub(crate) fn update(local: &LocalAgent, aliases: &[&Alias]) {
    // The two worst checks of each target, of which one can be the alias itself.
    let mut worst: BTreeMap<ServiceId, Vec<Arc<HealthCheck>>> = BTreeMap::new();
    let current: Vec<(Arc<HealthCheck>, bool, &Alias)> = local.with_registry(|registry| {
        for check in registry.checks().values().map(|entry| &entry.check) {
            let kept = worst.entry(check.service_id.clone()).or_default();
            kept.push(Arc::clone(check));
            kept.sort_by_key(|it| Reverse(status_of(it)));
            kept.truncate(2);
        }
        let of = |alias: &Alias| Some(Arc::clone(&registry.checks().get(&alias.id)?.check));
        let exists = |alias: &Alias| registry.services().contains_key(&alias.service);
        aliases.iter().filter_map(|alias| Some((of(alias)?, exists(alias), *alias))).collect()
    });
    let node = ServiceId::default();
    let evaluate = |alias: &Alias, exists: bool| {
        let targets = [&alias.service, &node].into_iter().filter_map(|it| worst.get(it));
        alias.evaluate(exists, targets.flatten().map(|check| &**check))
    };
    let with_aliases: BTreeSet<_> = current.iter().map(|(check, ..)| &check.service_id).collect();
    let mut has_worsened = false;
    let mut recovering = Vec::new();
    for (check, exists, alias) in &current {
        let outcome = evaluate(alias, *exists);
        has_worsened |= outcome.status > status_of(check);
        let is_indirect = with_aliases.contains(&alias.service) || with_aliases.contains(&node);
        if is_indirect && outcome.status < status_of(check) {
            recovering.push((*alias, *exists));
        } else {
            local.set_result(&alias.id, outcome.status, &outcome.output);
        }
    }
    // Otherwise a failure could circle among aliases of each other forever.
    for (alias, exists) in recovering.into_iter().filter(|_| !has_worsened) {
        let outcome = evaluate(alias, exists);
        local.set_result(&alias.id, outcome.status, &outcome.output);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(id: &str, service: &str, status: &str) -> HealthCheck {
        let output = format!("output of {id}");
        let status = status.to_owned();
        HealthCheck {
            check_id: id.into(),
            name: id.into(),
            service_id: service.into(),
            status: status.as_str().into(),
            output,
            ..Default::default()
        }
    }

    fn of(service: &str, checks: &[HealthCheck]) -> (Status, String) {
        let alias = Alias { id: "alias".into(), node: String::new(), service: service.into() };
        let outcome = alias.evaluate(service != "gone", checks.iter());
        (outcome.status, outcome.output)
    }

    #[test]
    fn the_worst_check_of_the_service_or_the_node_counts() {
        assert_eq!(of("web", &[]), (Status::Passing, "No checks found.".to_owned()));
        let unknown = check("x", "db", "critical");
        assert_eq!(of("web", std::slice::from_ref(&unknown)).1, "No checks found.");
        let mut checks =
            vec![unknown, check("a", "web", "passing"), check("alias", "", "critical")];
        assert_eq!(of("web", &checks), (Status::Passing, "All checks passing.".to_owned()));
        checks.push(check("b", "web", "warning"));
        assert_eq!(
            of("web", &checks),
            (Status::Warning, r#"Aliased check "b" failing: output of b"#.to_owned())
        );
        checks.push(check("n", "", "critical"));
        assert_eq!(
            of("web", &checks),
            (Status::Critical, r#"Aliased check "n" failing: output of n"#.to_owned())
        );
        assert_eq!(of("", &checks).0, Status::Critical);
        assert_eq!(
            of("gone", &[]),
            (Status::Critical, "Service gone could not be found on node ".to_owned())
        );
    }
}
