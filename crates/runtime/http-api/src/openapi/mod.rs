//! `/v1/openapi.json`: the OpenAPI description of the API.
//!
//! A test generates `openapi.json` from the route table, from `operations` and from the types of
//! the bodies, and fails if the file is outdated. The agent contains only the file, not the code
//! that generates schemas.

#[cfg(test)]
mod operations;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use crate::extract::Call;
use crate::reply::{HttpResult, Reply};

const DESCRIPTION: &str = include_str!("../../openapi.json");

/// Returns the description.
pub async fn description(_: &Call<'_>) -> HttpResult {
    Ok(Reply::json(Bytes::from_static(DESCRIPTION.as_bytes())))
}
