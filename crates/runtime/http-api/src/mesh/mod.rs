//! Endpoints of the service mesh: config entries, intentions, discovery chains and the certificate
//! authority.

pub mod chain;
pub mod config;
pub mod connect_ca;
pub mod exports;
pub mod intentions;
pub mod proxies;

use model::Json;
use server::request::{Body, Form, MeshQuery, Query, ReadMeta, Rows};

use super::extract::Call;
use super::reply::{Failure, Reply};

/// Reads an object. Returns `None` if it does not exist.
async fn send_request(
    call: &Call<'_>,
    query: MeshQuery,
) -> Result<(ReadMeta, Option<Reply>), Failure> {
    call.document(Query::Mesh(query)).await
}

/// Reads an object as parsed JSON.
async fn read_json(call: &Call<'_>, query: MeshQuery) -> Result<Option<Json>, Failure> {
    let mut options = call.read_options()?;
    options.form = Form::Rows;
    match call.read(options, Query::Mesh(query)).await?.1 {
        Body::Rows(Rows::Document(document)) => Ok(document),
        _ => Err(Failure::internal("unexpected answer from the server in place of a document")),
    }
}
