//! `/v1/history`.

use model::Timestamp;
use model::history::{
    EntryId, HistoryQuery, ObjectKind, SEARCH_BYTES_MAX, parse_since, parse_until,
};
use server::operation;

use super::extract::Call;
use super::reply::{Failure, HttpResult, Reply};

/// Returns a page of the history of changes.
pub async fn list(call: &mut Call<'_>) -> HttpResult {
    let query = parse(call).map_err(Failure::bad_request)?;
    let read = operation::history(query.clone());
    let (meta, mut page) = call.read(call.read_options_of_all()?, read).await?;
    // The leader may have filled its gaps from the pages of other servers.
    page.fold_again(&query);
    Ok(Reply::json_of(&page)?.with_read(&meta))
}

fn parse(call: &Call<'_>) -> Result<HistoryQuery, String> {
    let query = &call.query;
    let given = |name: &str| query.get(name).filter(|text| !text.is_empty());
    if query.text("search").len() > SEARCH_BYTES_MAX {
        return Err(format!("search is longer than {SEARCH_BYTES_MAX} bytes: use fewer words"));
    }
    if query.has("fold") && (given("after").is_some() || query.has("current")) {
        return Err("fold cannot be combined with after or current".to_owned());
    }
    let now = backend::tokens::now();
    let since = given("since").map_or(Ok(Timestamp(0)), |it| parse_since(it, now))?;
    let until = given("until").map(|it| parse_until(it, now)).transpose()?;
    if until.is_some_and(|until| until < since) {
        return Err("until is earlier than since: swap their values".to_owned());
    }
    let mut kinds = std::collections::BTreeSet::new();
    for name in query.all("kind").flat_map(|list| list.split_terminator(',')) {
        kinds.extend(ObjectKind::parse(name)?);
    }
    let limit = given("limit").map_or(Ok(0), str::parse::<usize>);
    Ok(HistoryQuery {
        kinds: kinds.into_iter().collect(),
        name: query.text("name").to_owned(),
        recurse: query.has("recurse"),
        service: query.text("service").to_owned(),
        node: query.text("node").to_owned(),
        since,
        until,
        search: query.text("search").to_owned(),
        fold: query.has("fold"),
        before: given("before").map(str::parse::<EntryId>).transpose()?,
        after: given("after").map(str::parse::<EntryId>).transpose()?,
        limit: limit.map_err(|_| "Invalid limit")?,
        current: query.has("current"),
    })
}
