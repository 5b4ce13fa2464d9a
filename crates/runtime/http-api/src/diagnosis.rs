//! `/v1/operator/diagnosis`, `/v1/operator/top` and `/v1/agent/dns`.

use diagnostics::cluster::diagnose;
use diagnostics::top::Order;
use inspection::Collector;

use super::extract::Call;
use super::reply::{Failure, HttpResult, Reply};

/// Number of callers without `?limit`.
const CALLERS_DEFAULT: usize = 10;

fn collector<'a>(call: &Call<'a>) -> Result<Collector<'a>, Failure> {
    if call.is_elsewhere() {
        return Err(Failure::bad_request(
            "An agent only inspects its own datacenter: ask an agent of the other one",
        ));
    }
    Ok(Collector {
        agent: &call.state.agent.inspector,
        backend: &call.state.backend,
        token: call.token(),
    })
}

/// Checks the datacenter for common problems.
pub async fn cluster(call: &Call<'_>) -> HttpResult {
    let caller = call.caller().await?;
    let evidence = collector(call)?.evidence(&caller).await;
    Reply::json_of(&diagnose(&evidence))
}

/// Returns the busiest callers.
pub async fn top(call: &Call<'_>) -> HttpResult {
    let order = call.query.text("sort").parse::<Order>().map_err(Failure::bad_request)?;
    let limit = match call.query.text("limit") {
        "" => CALLERS_DEFAULT,
        text => text.parse().map_err(|_| Failure::bad_request("Invalid limit"))?,
    };
    let top = collector(call)?.top(order, limit).await;
    Reply::json_of(&top)
}

/// Explains the response of this agent to a DNS query.
pub async fn dns(call: &Call<'_>) -> HttpResult {
    let name = call.name("Missing DNS name")?;
    let server = call.state.dns.as_ref().map(|current| current.load_full());
    let server = server
        .ok_or_else(|| Failure::bad_request("DNS is disabled on this agent: set ports.dns"))?;
    let token = call.token();
    let explanation = server.explain(&name, call.query.text("type"), &token);
    // It reads all instances of a service several times.
    let explanation = call.account().run_expensive(explanation).await?;
    Reply::json_of(&explanation)
}
