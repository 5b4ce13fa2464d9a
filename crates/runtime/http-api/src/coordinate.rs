//! `/v1/coordinate`.

use http::StatusCode;
use model::{Coordinate, NodeCoordinate, NodeName};
use serde::Deserialize;
use server::operation;
use server::request::{Query, Write};

use super::extract::Call;
use super::reply::{Failure, HttpResult, Reply};

/// Body of `/v1/coordinate/update`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Update {
    datacenter: String,
    node: NodeName,
    segment: String,
    coord: Option<Position>,
}

/// Coordinate whose missing values are 0, not the initial values of a node.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Position {
    vec: Vec<f64>,
    error: f64,
    adjustment: f64,
    height: f64,
}

fn check_enabled(call: &Call<'_>) -> Result<(), Failure> {
    let refused = || Failure::new(StatusCode::UNAUTHORIZED, "Coordinate support disabled");
    if call.state.has_coordinates { Ok(()) } else { Err(refused()) }
}

/// Returns the coordinates of the servers of all datacenters.
pub async fn datacenters(call: &mut Call<'_>) -> HttpResult {
    check_enabled(call)?;
    Reply::json_of(&call.send_to("", operation::datacenter_coordinates()).await?)
}

/// Returns the coordinates of all nodes.
pub async fn nodes(call: &mut Call<'_>) -> HttpResult {
    check_enabled(call)?;
    let segment = call.query.get("segment").map(str::to_owned);
    read(call, Query::Coordinates { segment }, false).await
}

/// Returns the coordinates of a node, or 404 if it has none.
pub async fn node(call: &mut Call<'_>) -> HttpResult {
    check_enabled(call)?;
    let node = NodeName::new(String::from_utf8_lossy(call.path_suffix));
    let segment = call.query.get("segment").map(str::to_owned);
    read(call, Query::NodeCoordinates { node, segment }, true).await
}

async fn read(call: &Call<'_>, query: Query, needs_rows: bool) -> HttpResult {
    let options = call.read_options()?;
    let (meta, body) = call.read_json(options, query).await.map_err(Failure::with_read_headers)?;
    if needs_rows && !body.found {
        return Ok(Reply::empty(StatusCode::NOT_FOUND).with_read(&meta));
    }
    Ok(Reply::json(body.json).with_read(&meta))
}

/// Updates the coordinate of a node.
pub async fn update(call: &mut Call<'_>) -> HttpResult {
    check_enabled(call)?;
    let Update { datacenter, node, segment, coord } =
        call.json_with_token(|body| super::decode::rest(body)).await?;
    let Some(Position { vec, error, adjustment, height }) = coord else {
        return Err(Failure::bad_request("Missing Coord: where the node is"));
    };
    let coordinate =
        NodeCoordinate { node, segment, coord: Coordinate { vec, error, adjustment, height } };
    let datacenter = call.datacenter_or(&datacenter);
    call.write_in(&datacenter, Write::Coordinate(coordinate)).await?;
    Ok(Reply::empty(StatusCode::OK))
}
