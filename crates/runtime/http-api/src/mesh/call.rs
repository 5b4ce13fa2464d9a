//! `/v1/agent/connect/call`.

use diagnostics::call::CallQuery;
use xds::call::{Investigation, Place};
use xds_server::CallExplainer;

use crate::extract::Call;
use crate::reply::{Failure, HttpResult, Reply};

/// Explains a call in the service mesh.
pub async fn explain(call: &Call<'_>) -> HttpResult {
    if call.is_elsewhere() {
        return Err(Failure::bad_request(
            "An agent only explains calls from its own datacenter: ask an agent of the other one",
        ));
    }
    let (state, caller) = (call.state, call.caller().await?);
    let [source, destination, method, path] =
        ["source", "destination", "method", "path"].map(|it| call.query.text(it).to_owned());
    let port =
        Some(call.query.text("port")).filter(|it| !it.is_empty()).map(str::parse).transpose();
    let port = port.map_err(|_| Failure::bad_request("port must be a number up to 65535"))?;
    let headers = call.query.all("header").map(str::to_owned).collect();
    // The same server gives the Envoy proxies of this agent their default.
    let resolved = state.backend.send("", call.token(), backend::authentication::request()).await;
    let default = super::allows_by_default(call, &resolved.map(|it| it.0).unwrap_or_default());
    let place = Place {
        datacenter: state.datacenter.clone(),
        allows_by_default: default.unwrap_or(caller.allows_by_default()),
        sync_reports: serf::member_tags::sync_reports(&state.agent.lan.members()),
    };
    let investigation =
        Investigation::new(CallQuery { source, destination, port, method, path, headers }, place)
            .map_err(|error| Failure::bad_request(error.to_string()))?;
    let explainer = CallExplainer {
        backend: &state.backend,
        token: call.token(),
        caller,
        account: call.account(),
    };
    Reply::json_of(&Box::pin(explainer.explain(investigation)).await?)
}
