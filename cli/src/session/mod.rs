//! `consul session`.

mod holders;

use anyhow::{Context as _, bail};
use client::SessionRequest;
use model::{SessionBehavior, format_duration};
use serde_json::json;

use self::holders::{Holder, Holders, Selector};
use crate::advice::with_advice;
use crate::command::{Command, DATACENTER, Outcome, Report, Run, SharedFlags, usage_error};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::kv::name::LITERAL;
use crate::output::{FORMAT, fields, table};

/// Number of keys in a row of `list`.
const LOCKS_IN_ROW: usize = 3;

/// The row of the group.
pub const COMMAND: Command = Command {
    name: "session",
    synopsis: "Manages sessions and shows their locks",
    usage: "<subcommand> [options] [args]",
    about: "A session holds the locks of a program. Find out who holds a lock, and free the lock \
            of a program that has died:\n\n    $ consul session list\n    \
            $ consul session destroy -key=jobs/nightly",
    flags: &[],
    shared: SharedFlags::None,
    run: Run::Group,
};

const OF_NODE: Flag =
    Flag::new("node", ValueKind::Text("name"), "Show only sessions on the given node.");
const PREFIX: Flag = Flag::new(
    "prefix",
    ValueKind::Text("string"),
    "Show only locks on keys with the given prefix, and the sessions that hold them.",
);

/// The row of `list`.
pub const LIST: Command = Command {
    name: "session list",
    synopsis: "Lists sessions with the locks that they hold",
    usage: "[options]",
    about: "Lists the sessions, oldest first, with the keys that they have locked. The token \
            needs session:read for the sessions' nodes and key:read for the keys.",
    flags: &[FORMAT, LITERAL, OF_NODE, PREFIX],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(list),
};

const KEY: Flag = Flag::new(
    "key",
    ValueKind::Text("string"),
    "Select the session that holds the lock on this key, instead of passing SESSION. You can also \
     pass the prefix that was given to `consul lock`.",
);

/// The row of `read`.
pub const READ: Command = Command {
    name: "session read",
    synopsis: "Shows a session and its locks",
    usage: "[options] SESSION",
    about: "Shows a session, the conditions that end it, and all its locks. SESSION is an ID, an \
            ID prefix of at least eight characters, or a unique name.",
    flags: &[FORMAT, KEY, LITERAL],
    run: Run::Once(read),
    ..LIST
};

/// The row of `destroy`.
pub const DESTROY: Command = Command {
    name: "session destroy",
    synopsis: "Destroys a session and releases its locks",
    about: "Destroys a session. Its keys are released, or deleted if the session's behavior is \
            delete. Other sessions can lock them once the lock-delay has passed. SESSION is an \
            ID, an ID prefix of at least eight characters, or a unique name. The token needs \
            session:write for the session's node.\n\n\
            The command does not stop the program that owns the session. Make sure that the \
            program has exited, or two programs may act as the lock holder at the same time.",
    run: Run::Once(destroy),
    ..READ
};

/// The row of `renew`.
pub const RENEW: Command = Command {
    name: "session renew",
    synopsis: "Renews the TTL of a session",
    about: "Resets the TTL of a session. Fails if the session has ended. SESSION is an ID, an ID \
            prefix of at least eight characters, or a unique name.",
    flags: &[],
    run: Run::Once(renew),
    ..READ
};

const BEHAVIOR: Flag = Flag::new(
    "behavior",
    ValueKind::Text("release|delete"),
    "What to do with locked keys when the session ends: release or delete. Defaults to release.",
);
const LOCK_DELAY: Flag = Flag::new(
    "lock-delay",
    ValueKind::Text("duration"),
    "How long the session's keys cannot be locked again after the session ends. Defaults to 15s.",
);
const NAME: Flag = Flag::new("name", ValueKind::Text("string"), "Name of the session.");
const NODE: Flag = Flag::new(
    "node",
    ValueKind::Text("name"),
    "Node whose failure ends the session. Defaults to the agent's node.",
);
const TTL: Flag = Flag::new(
    "ttl",
    ValueKind::Text("duration"),
    "Time within which the session must be renewed, from 10s to 24h. By default, the session has \
     no TTL.",
);

/// The row of `create`.
pub const CREATE: Command = Command {
    name: "session create",
    synopsis: "Creates a session",
    about: "Creates a session for `consul kv put -acquire`, and prints its ID. To run a program \
            under a lock, use `consul lock` instead.",
    flags: &[BEHAVIOR, FORMAT, LOCK_DELAY, NAME, NODE, TTL],
    run: Run::Once(create),
    ..LIST
};

fn list(parsed: &Parsed) -> Outcome {
    with_advice(parsed, async |client| {
        let prefix = parsed.text(PREFIX);
        let mut found = Holders::read(&client, parsed, prefix.unwrap_or_default()).await?;
        found.all.retain(|holder| {
            parsed.text(OF_NODE).is_none_or(|node| node.eq_ignore_ascii_case(&holder.session.node))
                && (prefix.is_none() || !holder.locks.is_empty())
        });
        let mut notes = found.sessions_note;
        if prefix.is_some() || !found.all.is_empty() {
            notes.push_str(&found.locks_note);
        }
        let report = if found.all.is_empty() {
            Report { err: format!("No sessions found.\n{notes}"), ..Report::default() }
        } else {
            let rows = Vec::from_iter(found.all.iter().map(row));
            let header = ["ID", "Node", "TTL", "Locks", "Name"];
            Report { err: notes, ..Report::line(table(&header, &rows)) }
        };
        report.or_json(parsed, &found.all)
    })
}

fn row(holder: &Holder) -> Vec<String> {
    let mut locks = Vec::from_iter(holder.locks.iter().take(LOCKS_IN_ROW).map(ToString::to_string));
    if holder.locks.len() > LOCKS_IN_ROW {
        locks.push(format!("and {} more", holder.locks.len() - LOCKS_IN_ROW));
    }
    vec![
        holder.session.id.to_string(),
        holder.session.node.to_string(),
        holder.ttl().unwrap_or("none").to_owned(),
        if locks.is_empty() { holder.no_locks().to_owned() } else { locks.join(", ") },
        holder.session.name.clone(),
    ]
}

fn selector(parsed: &Parsed) -> anyhow::Result<Selector<'_>> {
    match (parsed.args.as_slice(), parsed.text(KEY)) {
        ([text], None) if !text.is_empty() => Ok(Selector::IdOrName(text)),
        ([], Some(key)) => Ok(Selector::Key(key)),
        _ => Err(usage_error("Name exactly one session; `consul session list` shows them.")),
    }
}

fn read(parsed: &Parsed) -> Outcome {
    let selector = selector(parsed)?;
    with_advice(parsed, async |client| {
        let (holder, err) = selector.find(&client, parsed).await?;
        Report { err, ..Report::lines(describe(&holder)) }.or_json(parsed, &holder)
    })
}

fn describe(holder: &Holder) -> Vec<String> {
    let session = &holder.session;
    let mut checks = Vec::from_iter(session.bound_checks().map(|check| check.as_str()));
    checks.sort_unstable();
    checks.dedup();
    let behavior = match session.behavior {
        SessionBehavior::Release => "release",
        SessionBehavior::Delete => "delete",
    };
    let no_ttl = "none, so the session outlives a program that dies";
    let mut rows = vec![
        ("ID", session.id.to_string()),
        ("Name", session.name.clone()),
        ("Node", session.node.to_string()),
        ("TTL", holder.ttl().unwrap_or(no_ttl).to_owned()),
        ("Checks", if checks.is_empty() { "none".to_owned() } else { checks.join(", ") }),
        ("Behavior", behavior.to_owned()),
        ("Lock-delay", format_duration(holder.lock_delay())),
    ];
    rows.extend(holder.locks.iter().map(|key| ("Lock", key.to_string())));
    if holder.locks.is_empty() {
        rows.push(("Locks", holder.no_locks().to_owned()));
    }
    fields(&rows)
}

fn destroy(parsed: &Parsed) -> Outcome {
    let selector = selector(parsed)?;
    with_advice(parsed, async |client| {
        let (holder, err) = selector.find(&client, parsed).await?;
        let session = &holder.session;
        let ended = client.session_destroy(&session.id, datacenter(parsed)).await;
        ended.context("Error destroying the session")?;
        let effect = match session.behavior {
            SessionBehavior::Release => "Released lock",
            SessionBehavior::Delete => "Deleted key",
        };
        let mut lines = vec![format!("Destroyed session: {}", session.id)];
        lines.extend(holder.locks.iter().map(|key| format!("{effect}: {key}")));
        if !holder.lock_delay().is_zero() && (holder.may_have_hidden_locks || lines.len() > 1) {
            let delay = format_duration(holder.lock_delay());
            lines.push(format!("Others can lock its keys after the lock-delay of {delay}."));
        }
        Report { err, ..Report::lines(lines) }.or_json(parsed, &holder)
    })
}

fn renew(parsed: &Parsed) -> Outcome {
    let selector = selector(parsed)?;
    with_advice(parsed, async |client| {
        let id = selector.find(&client, parsed).await?.0.session.id;
        let renewed = client.session_renew(&id, datacenter(parsed)).await;
        if renewed.context("Error renewing the session")?.is_none() {
            bail!("The session has ended. Stop the work that its locks protected.");
        }
        Ok(Report::line(format!("Renewed session: {id}")))
    })
}

fn create(parsed: &Parsed) -> Outcome {
    let text = |flag| parsed.text(flag).unwrap_or_default().to_owned();
    let request = SessionRequest {
        name: text(NAME),
        node: text(NODE).into(),
        ttl: text(TTL),
        lock_delay: text(LOCK_DELAY),
        behavior: match parsed.text(BEHAVIOR) {
            None | Some("release") => SessionBehavior::Release,
            Some("delete") => SessionBehavior::Delete,
            Some(other) => bail!("Invalid behavior {other:?}: use release or delete"),
        },
    };
    with_advice(parsed, async |client| {
        let created = client.session_create(&request, datacenter(parsed)).await;
        let id = created.context("Error creating the session")?;
        let mut report = Report::line(id.as_str());
        if request.ttl.is_empty() {
            report
                .err
                .push_str("Without -ttl, the session keeps its locks if your program dies.\n");
        }
        report.or_json(parsed, &json!({"ID": id}))
    })
}

fn datacenter(parsed: &Parsed) -> &str {
    parsed.text(DATACENTER).unwrap_or_default()
}
