//! `consul history`.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail};
use client::{Client, QueryOptions};
use diagnostics::history::{Arguments, Layout, lines, new_gaps, notes, with_older_pages};
use model::Timestamp;
use model::history::{HistoryPage, HistoryQuery};

use crate::command::{Command, Outcome, Report, Run, SharedFlags, usage_error};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input::too_many;
use crate::output;

/// Exit code if no change matches.
const EXIT_NO_CHANGES: u8 = 2;
/// Delay before `-follow` repeats a failed request.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Duration of a blocking query of `-follow`. A gap without entries appears after this time.
const FOLLOW_WAIT: Duration = Duration::from_secs(30);

const FOLLOW: Flag = Flag::new("follow", ValueKind::Bool, "Keep printing new changes.");
const FORMAT: Flag = Flag {
    help: "Output format: pretty or json. With -follow, each JSON line is a batch of changes.",
    ..output::FORMAT
};
const LIMIT: Flag = Flag::new(
    "limit",
    ValueKind::Uint,
    "Print only this many of the most recent changes; 0 prints all. Defaults to 100, or to no \
     limit with -since.",
);
const RECURSE: Flag = Flag::new(
    "recurse",
    ValueKind::Bool,
    "Treat NAME as a prefix. A name that ends with a slash is always a prefix.",
);
const SEARCH: Flag = Flag::new(
    "search",
    ValueKind::Text("words"),
    "Show only changes that contain all of the given words in their names, cause, caller or \
     details.",
);
const SINCE: Flag = Flag::new(
    "since",
    ValueKind::Text("time"),
    "Show only changes after the given time. Pass an RFC 3339 timestamp, or a duration such as 1h \
     or 2d to count back from now.",
);
const UNTIL: Flag = Flag::new(
    "until",
    ValueKind::Text("time"),
    "Show only changes before the given time. Pass an RFC 3339 timestamp, or a duration to count \
     back from now.",
);
const WIDE: Flag = Flag::new(
    "wide",
    ValueKind::Bool,
    "Print each change on one line, with full IDs, and do not collapse repeated changes.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "history",
    synopsis: "Lists what changed, when, by whom and why",
    usage: "[KIND [NAME]] [options]",
    about: "Lists recent changes, oldest first. The history covers about one week. This command \
            works even if the cluster has no leader.\n\n\
            KIND is service, instance, check, node, key, lock, config, intention, acl, token, \
            policy, role, auth-method, binding-rule, leader or restore.\n\n    \
            $ consul history service web -since 1h\n    \
            $ consul history key app/ -follow\n    \
            $ consul history config service-defaults/web\n\n\
            You only see changes to objects that your token can read. To see who made a change, \
            you also need operator:read. The exit code is 0 if changes were found, 2 if none were \
            found, and 1 after an error.",
    flags: &[FOLLOW, FORMAT, LIMIT, RECURSE, SEARCH, SINCE, UNTIL, WIDE],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

fn run(parsed: &Parsed) -> Outcome {
    let layout = Layout::new(output::format(parsed)?, parsed.is_set(WIDE));
    let query = query_of(parsed, layout)?;
    let options = query_options(parsed);
    with_agent(parsed, async |client| {
        let page = latest(&client, &query, &options).await.context("Error reading the history")?;
        if parsed.is_set(FOLLOW) {
            return follow(&client, query.clone(), &options, page, layout).await;
        }
        let code = if page.entries.is_empty() { EXIT_NO_CHANGES } else { 0 };
        if layout == Layout::Json {
            return Ok(Report { code, ..Report::line(serde_json::to_string_pretty(&page)?) });
        }
        Ok(Report { code, err: notes(&page), ..Report::lines(lines(&page, layout, true)) })
    })
}

fn query_of(parsed: &Parsed, layout: Layout) -> Result<HistoryQuery> {
    if parsed.args.len() > 2 {
        bail!(too_many("at most 2", parsed.args.len()));
    }
    let arguments = Arguments {
        kind: parsed.args.first().map(String::as_str),
        name: parsed.args.get(1).map(String::as_str),
        recurse: parsed.is_set(RECURSE),
        since: parsed.text(SINCE),
        until: parsed.text(UNTIL),
        search: parsed.text(SEARCH),
        limit: parsed.uint(LIMIT).map(usize::try_from).transpose()?,
        follow: parsed.is_set(FOLLOW),
    };
    arguments.query(layout, Timestamp(0).plus(UNIX_EPOCH.elapsed()?)).map_err(usage_error)
}

/// Reads pages up to the limit of the query, and returns their entries oldest first.
async fn latest(
    client: &Client,
    query: &HistoryQuery,
    options: &QueryOptions,
) -> Result<HistoryPage> {
    let first = client.history(query, options).await?;
    let all = first.rows;
    if !first.known_leader {
        eprintln!("The server {} has no leader, so it may lack the latest changes.", all.server);
    }
    with_older_pages(all, query, async |rest| Ok(client.history(&rest, options).await?.rows)).await
}

/// Prints a page and all later changes, until the output is closed or the request is refused.
async fn follow(
    client: &Client,
    mut query: HistoryQuery,
    options: &QueryOptions,
    mut page: HistoryPage,
    layout: Layout,
) -> Outcome {
    query.after = Some(page.end);
    query.limit = usize::MAX;
    query.fold = false;
    let mut options = QueryOptions { wait: Some(FOLLOW_WAIT), ..options.clone() };
    let mut known_gaps = Vec::new();
    let mut needs_header = true;
    loop {
        let gaps = new_gaps(page.gaps.clone(), &known_gaps);
        known_gaps = std::mem::replace(&mut page.gaps, gaps);
        let mut text = lines(&page, layout, needs_header);
        needs_header &= page.entries.is_empty();
        if layout == Layout::Json && !text.is_empty() {
            text = vec![serde_json::to_string(&page)?];
        }
        if !output::write_out(&Report::lines(text).out, false) {
            return Ok(Report::silent());
        }
        options.index = if page.next.is_some() { 0 } else { page.end.index.max(1) };
        page = loop {
            match client.history(&query, &options).await {
                Ok(response) => break response.rows,
                Err(
                    error @ (client::Error::Status { status: 400..=404, .. }
                    | client::Error::NeedsConcord { .. }),
                ) => {
                    return Err(error).context("Error reading the history");
                }
                Err(error) => eprintln!("Error reading the history, will retry: {error}"),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        query.after = query.after.max(page.next.or(Some(page.end)));
    }
}
