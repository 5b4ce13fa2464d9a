//! Periodic updates of this agent's network coordinate in the catalog.

use std::sync::Arc;
use std::time::Duration;

use backend::Backend;
use backend::tokens::Tokens;
use model::{Coordinate, NodeCoordinate, NodeName};
use rand::RngExt as _;
use server::request::{Action, Request, Write};

use crate::Pool;

/// Minimum interval between the updates of an agent.
const INTERVAL_MIN: Duration = Duration::from_secs(15);

/// Target rate of updates from all agents together, per second.
const RATE: f64 = 64.0;

/// Returns the coordinate of this agent.
#[must_use]
pub fn own(lan: &Pool) -> Coordinate {
    to_model(&lan.coordinate())
}

/// Converts a coordinate to the format of the API.
#[must_use]
pub fn to_model(known: &crate::Coordinate) -> Coordinate {
    Coordinate {
        vec: known.vec.to_vec(),
        error: known.error,
        adjustment: known.adjustment,
        height: known.height,
    }
}

/// Sends updates until the task is canceled.
pub async fn run(backend: Backend, lan: Pool, node: NodeName, tokens: Arc<Tokens>) {
    send_updates(backend, node, tokens, || lan.member_count(), || own(&lan)).await;
}

/// Like [`run`], with functions that return the size of the pool and the coordinate.
pub async fn send_updates(
    backend: Backend,
    node: NodeName,
    tokens: Arc<Tokens>,
    member_count: impl Fn() -> usize,
    coordinate: impl Fn() -> Coordinate,
) {
    let (outage, mut has_failed) = (backend.outage(), false);
    loop {
        let wait = interval(member_count());
        // Add jitter, so that agents started at the same time do not send at the same time.
        let jitter: f64 = rand::rng().random();
        let is_back = tokio::select! {
            () = tokio::time::sleep(wait + wait.mul_f64(jitter)) => false,
            () = outage.end(), if has_failed => true,
        };
        if is_back {
            tokio::time::sleep(Duration::from_secs_f64(jitter * member_count() as f64 / RATE))
                .await;
        }
        let coordinate =
            NodeCoordinate { node: node.clone(), segment: String::new(), coord: coordinate() };
        let action = Action::Write(Write::Coordinate(coordinate));
        let request = Request { datacenter: String::new(), token: tokens.agent(), action };
        let result = backend.call(request).await;
        has_failed = result.is_err();
        if let Err(error) = result {
            if error.kind == server::request::ErrorKind::Denied {
                tracing::warn!(target: "agent::coordinates", %error, "Coordinate update blocked by ACLs; set acl.tokens.agent");
            } else {
                tracing::error!(target: "agent::coordinates", %error, "cannot send network coordinates, will retry");
            }
        }
    }
}

/// Returns the interval between updates in a pool of this size.
fn interval(members: usize) -> Duration {
    Duration::from_secs_f64(members as f64 / RATE).max(INTERVAL_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_update_rate_does_not_depend_on_the_number_of_agents() {
        assert_eq!(interval(3), INTERVAL_MIN);
        assert_eq!(interval(6400), Duration::from_secs(100));
    }
}
