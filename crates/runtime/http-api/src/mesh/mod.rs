//! Endpoints of the service mesh: config entries, intentions, discovery chains and the certificate
//! authority.

pub mod call;
pub mod chain;
pub mod config;
pub mod connect_ca;
pub mod exports;
pub mod intentions;
pub mod proxies;

use server::operation::TypedQuery;
use server::request::{MeshQuery, Query, ReadMeta};

use super::extract::Call;
use super::reply::{Failure, Reply};

/// Returns this agent's own default for intentions, unless the request is for another datacenter.
pub(crate) fn own_default(call: &Call<'_>) -> Option<bool> {
    call.state.default_intention_allow.filter(|_| !call.is_elsewhere())
}

/// Returns whether calls without an intention are allowed, from the metadata of a server. `None`
/// if that server has an earlier version, and this agent has no default of its own.
fn allows_by_default(call: &Call<'_>, meta: &ReadMeta) -> Option<bool> {
    let own = own_default(call);
    meta.defaults.map(|servers| servers.allows_calls(own)).or(own)
}

/// Reads an object. Returns `None` if it does not exist.
async fn send_request(
    call: &Call<'_>,
    query: MeshQuery,
) -> Result<(ReadMeta, Option<Reply>), Failure> {
    call.document(Query::Mesh(query)).await
}

/// Returns the result of a query, with the read options of the request.
async fn fetch<T>(call: &Call<'_>, query: TypedQuery<T>) -> Result<T, Failure> {
    Ok(call.read(call.read_options()?, query).await?.1)
}
