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
