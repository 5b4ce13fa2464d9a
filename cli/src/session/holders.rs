//! Sessions together with their locks, and the selection of one session.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use client::Client;
use model::{Key, Session, SessionId, parse_nanos};
use serde::Serialize;
use state::limits::LOCK_DELAY_MAX_NANOS;

use crate::advice::Visibility;
use crate::connect::query_options;
use crate::flags::Parsed;
use crate::kv::name::{Scope, resolve};

/// Length of the shortest part of an ID that selects a session. A shorter text, such as `db`, is
/// more likely a mistyped name.
const ID_PREFIX_MIN: usize = 8;

/// Session with the keys that it has locked.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Holder {
    #[serde(flatten)]
    pub session: Session,
    /// Locked keys that the caller can read, sorted.
    pub locks: Vec<Key>,
    /// True if the caller cannot read all keys.
    pub may_have_hidden_locks: bool,
}

impl Holder {
    /// Returns the TTL, unless the session never expires.
    pub fn ttl(&self) -> Option<&str> {
        let ttl = self.session.ttl.as_str();
        parse_nanos(ttl).is_ok_and(|nanos| nanos > 0).then_some(ttl)
    }

    /// Returns the lock-delay that the servers apply.
    pub fn lock_delay(&self) -> Duration {
        let nanos = u64::try_from(self.session.lock_delay).unwrap_or_default();
        Duration::from_nanos(nanos.min(LOCK_DELAY_MAX_NANOS))
    }

    /// Returns the text for an empty list of locks.
    pub fn no_locks(&self) -> &'static str {
        if self.may_have_hidden_locks { "none visible" } else { "none" }
    }
}

/// Sessions that the caller can read.
pub(super) struct Holders {
    /// Sessions, oldest first.
    pub all: Vec<Holder>,
    /// Line for stderr if ACLs may hide sessions; otherwise empty.
    pub sessions_note: String,
    /// The same for locks.
    pub locks_note: String,
}

impl Holders {
    /// Reads all sessions, and their locks of keys with a prefix.
    pub async fn read(client: &Client, parsed: &Parsed, prefix: &str) -> Result<Self> {
        let listed = client.session_list(&query_options(parsed)).await;
        let listed = listed.context("Error listing sessions")?;
        Self::with_locks(client, parsed, prefix, (listed.rows, listed.is_filtered)).await
    }

    /// Adds their locks to sessions. `is_filtered` says whether ACLs hide further sessions.
    async fn with_locks(
        client: &Client,
        parsed: &Parsed,
        prefix: &str,
        (sessions, is_filtered): (Vec<Session>, bool),
    ) -> Result<Self> {
        let options = query_options(parsed);
        let visibility = Visibility::of(client, parsed).await;
        let prefix = resolve(client, parsed, prefix, Scope::Prefix).await?;
        let (entries, locks_note) = match client.kv_locked(&prefix, &options).await {
            Ok(found) => {
                (found.rows, visibility.note(found.is_filtered, "locks", "key:read for their keys"))
            }
            // A token may manage sessions without the permission to list all keys.
            Err(error) if error.status() == Some(403) && prefix.is_empty() => {
                (Vec::new(), visibility.note(true, "locks", "key:list for all keys"))
            }
            Err(error) => return Err(error).context("Error listing locks"),
        };
        let mut locks: HashMap<String, Vec<Key>> = HashMap::new();
        for entry in entries {
            // An entry has the ID in the spelling of the request that locked it.
            locks.entry(entry.session.to_lowercase()).or_default().push(entry.key);
        }
        let holder = |session: Session| Holder {
            locks: locks.remove(&session.id.to_lowercase()).unwrap_or_default(),
            may_have_hidden_locks: !locks_note.is_empty(),
            session,
        };
        let mut all = Vec::from_iter(sessions.into_iter().map(holder));
        all.sort_by_key(|holder| holder.session.create_index);
        let permission = "session:read for their nodes";
        let sessions_note = visibility.note(is_filtered, "sessions", permission);
        Ok(Self { all, sessions_note, locks_note })
    }
}

/// Way in which a command line names one session.
#[derive(Clone, Copy)]
pub(super) enum Selector<'a> {
    /// ID, start of an ID, or name.
    IdOrName(&'a str),
    /// Locked key, or prefix of `consul lock`.
    Key(&'a str),
}

impl Selector<'_> {
    /// Returns the session, and [`Holders::locks_note`].
    pub async fn find(self, client: &Client, parsed: &Parsed) -> Result<(Holder, String)> {
        let text = match self {
            Self::IdOrName(text) => text.to_owned(),
            Self::Key(key) => holder_of(client, parsed, key).await?.to_string(),
        };
        let mut exact = None;
        if text.parse::<uuid::fmt::Hyphenated>().is_ok() {
            let found = client.session_info(&text.as_str().into(), &query_options(parsed)).await;
            exact = found.context("Error reading the session")?;
        }
        let Holders { all, sessions_note, locks_note } = match exact {
            Some(session) => {
                Holders::with_locks(client, parsed, "", (vec![session], false)).await?
            }
            None => Holders::read(client, parsed, "").await?,
        };
        let Some(holder) = only_match(all, &text)? else {
            let text = format!(
                "No session has this ID or name; it may have ended. `consul session list` shows \
                 the sessions.\n{sessions_note}"
            );
            bail!("{}", text.trim_end());
        };
        Ok((holder, locks_note))
    }
}

/// Returns the session that has locked `key`, or else the key of `consul lock` below it.
async fn holder_of(client: &Client, parsed: &Parsed, key: &str) -> Result<SessionId> {
    for name in [key.to_owned(), format!("{}/.lock", key.trim_end_matches('/'))] {
        let name = resolve(client, parsed, &name, Scope::Key).await?;
        let found = client.kv_get(&name, &query_options(parsed)).await;
        let entry = found.context("Error reading the key")?.rows;
        if let Some(entry) = entry.filter(|entry| !entry.session.is_empty()) {
            return Ok(entry.session);
        }
    }
    bail!(
        "No session has locked {key:?}. `consul session list -prefix={key}` shows the locks below \
         it, such as those of a semaphore."
    )
}

/// Returns the session with this ID, or the only one with this name or start of an ID.
fn only_match(mut all: Vec<Holder>, text: &str) -> Result<Option<Holder>> {
    let id = text.to_lowercase();
    if let Some(at) = all.iter().position(|it| it.session.id.to_lowercase() == id) {
        return Ok(Some(all.swap_remove(at)));
    }
    all.retain(|Holder { session, .. }| {
        session.name == text || id.len() >= ID_PREFIX_MIN && session.id.starts_with(&id)
    });
    if all.len() > 1 {
        bail!(
            "{} sessions match {text:?}. Use a whole ID from `consul session list`, or -key.",
            all.len()
        );
    }
    Ok(all.pop())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(text: &str) -> Result<Option<String>> {
        let sessions = [("db000000-1", "job"), ("db000000-2", "job"), ("aaaaaaaa-3", "db000000-1")];
        let all = sessions.map(|(id, name)| Holder {
            session: Session { id: id.into(), name: name.to_owned(), ..Session::default() },
            ..Holder::default()
        });
        Ok(only_match(all.into(), text)?.map(|holder| holder.session.id.to_string()))
    }

    #[test]
    fn only_an_unambiguous_text_selects_a_session() {
        assert_eq!(select("DB000000-1").unwrap().unwrap(), "db000000-1");
        assert_eq!(select("aaaaaaaa").unwrap().unwrap(), "aaaaaaaa-3");
        assert_eq!(select("aa").unwrap(), None);
        for ambiguous in ["job", "db000000"] {
            assert!(select(ambiguous).unwrap_err().to_string().starts_with("2 sessions match"));
        }
    }
}
