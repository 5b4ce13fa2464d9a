//! `consul kv import`.
//!
//! The file is checked first. Then the servers get each write as a trial that cannot take effect,
//! because only they know the permissions and the limits. Only then are the keys written.

use std::collections::HashMap;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, Condition, KvWrite, PutOptions};
use lenient::{Decoder, Node, same_name};
use model::{Json, Timestamp, printable};
use serde::Deserialize;

use crate::command::{Command, DATACENTER, Outcome, Report, Run, SharedFlags, error_text};
use crate::connect::with_agent;
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input::{text, too_many};

/// Most keys in a transaction. Consul 1.8 accepts 64 operations, and a trial needs one of them.
const BATCH_KEYS: usize = 63;
/// Largest transaction, in bytes. Agents accept 512 KiB by default.
const BATCH_BYTES: usize = 500 << 10;
/// Size of an operation without its key and value, in bytes.
const OPERATION_BYTES: usize = 100;

/// Fields of `GET /v1/kv/?recurse` that the servers set.
const READ_ONLY_FIELDS: [&str; 6] =
    ["CreateIndex", "CreateTime", "LockIndex", "ModifyIndex", "ModifyTime", "Session"];

const PREFIX: Flag = Flag::new(
    "prefix",
    ValueKind::Text("string"),
    "Folder to import into: with staging, the key app/color becomes staging/app/color.",
);

/// Name, help text and entry point of this command.
pub const COMMAND: Command = Command {
    name: "kv import",
    synopsis: "Imports keys from JSON into the KV store",
    usage: "[options] DATA",
    about: "Writes the entries printed by `consul kv export` or returned by `GET /v1/kv/?recurse`. \
            DATA is JSON, @FILE, or - for stdin. If an entry is invalid, too large or not \
            permitted, nothing is written.",
    flags: &[PREFIX],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(run),
};

/// One entry of an export.
#[derive(Deserialize)]
struct Exported {
    key: String,
    #[serde(default)]
    flags: u64,
    #[serde(default)]
    value: Option<String>,
    #[serde(default)]
    expire_time: Option<Timestamp>,
    #[serde(default)]
    namespace: String,
    #[serde(default)]
    partition: String,
}

/// Key to write.
#[derive(PartialEq)]
struct Entry {
    key: String,
    flags: u64,
    value: Vec<u8>,
    expire_time: Option<Timestamp>,
}

impl Entry {
    fn decode(item: &Json, prefix: &str) -> Result<Self> {
        let unknown = |field: &Decoder<'_>| {
            let is_known = READ_ONLY_FIELDS.iter().any(|name| same_name(name, field.name()));
            if is_known { Ok(()) } else { lenient::refuse(field) }
        };
        let Exported { key, flags, value, expire_time, namespace, partition } =
            lenient::decode(&Node::from(item), &unknown)?;
        if key.is_empty() {
            bail!("the key is empty");
        }
        if [namespace, partition].iter().any(|name| !matches!(name.as_str(), "" | "default")) {
            bail!("the key {key} is in another namespace or partition than the default one");
        }
        let value = model::decode_base64(value.unwrap_or_default())
            .with_context(|| format!("Error base 64 decoding value for key {key}"))?;
        let key = match prefix.trim_end_matches('/') {
            "" => key,
            folder => format!("{folder}/{}", key.strip_prefix('/').unwrap_or(&key)),
        };
        Ok(Self { key, flags, value, expire_time })
    }

    /// Returns the time until the key expires, which may be zero; `None` if it is permanent.
    fn time_left(&self) -> Option<Duration> {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        self.expire_time.map(|time| Duration::from_nanos(time.0).saturating_sub(now))
    }

    /// Returns the write, with a TTL that is rounded up to seconds.
    fn write(&self) -> KvWrite<'_> {
        let ttl = self.time_left().map(|left| format!("{}s", left.as_secs() + 1));
        KvWrite { key: &self.key, value: &self.value, flags: self.flags, ttl }
    }

    /// Estimates the size in a transaction, in bytes.
    fn size(&self) -> usize {
        OPERATION_BYTES + self.key.len() + self.value.len().div_ceil(3) * 4
    }

    fn failed(&self) -> String {
        format!("Failed writing data for key {}", self.key)
    }
}

fn run(parsed: &Parsed) -> Outcome {
    let argument = match parsed.args.as_slice() {
        [] => bail!("Error! Missing DATA argument"),
        [argument] => argument,
        more => bail!(too_many("1", more.len())),
    };
    let prefix = parsed.value(PREFIX).unwrap_or_default();
    super::key_to_write(prefix).context("Error! Invalid -prefix")?;
    let document = text(argument).map_err(|cause| anyhow!("Error! {}", error_text(&cause)))?;
    let (expired, entries): (Vec<Entry>, Vec<Entry>) = decode(&document, prefix)
        .context("Cannot unmarshal data")?
        .into_iter()
        .partition(|entry| entry.time_left().is_some_and(|left| left.is_zero()));
    let datacenter = parsed.value(DATACENTER).unwrap_or_default();
    with_agent(parsed, async |client| {
        let mut trial = Pass { client: &client, datacenter, is_trial: true, done: 0 };
        trial.send(&entries).await.context("Error! Nothing was imported")?;
        for entry in &expired {
            println!("Skipped, because it has expired: {}", printable::line(&entry.key));
        }
        let mut import = Pass { is_trial: false, done: 0, ..trial };
        import.send(&entries).await.with_context(|| {
            let (done, all) = (import.done, entries.len());
            format!("Error! The import has stopped after {done} of {all} keys; you can repeat it")
        })?;
        Ok(Report::silent())
    })
}

/// Returns the entries of an export, with their final names.
fn decode(document: &str, prefix: &str) -> Result<Vec<Entry>> {
    let items: Vec<Json> = serde_json::from_str(document)?;
    let decode = |(at, item): (usize, Json)| {
        Entry::decode(&item, prefix).with_context(|| format!("entry {}", at + 1))
    };
    let entries = items.into_iter().enumerate().map(decode).collect::<Result<Vec<_>>>()?;
    let mut earlier = HashMap::new();
    for entry in &entries {
        if earlier.insert(&entry.key, entry).is_some_and(|other| other != entry) {
            bail!("two different entries have the key {}; remove one of them", entry.key);
        }
    }
    Ok(entries)
}

/// One round of requests with all entries.
struct Pass<'a> {
    client: &'a Client,
    datacenter: &'a str,
    /// Only check the writes.
    is_trial: bool,
    /// Number of entries that the servers have accepted.
    done: usize,
}

impl Pass<'_> {
    async fn send(&mut self, entries: &[Entry]) -> Result<()> {
        let mut bytes_max = BATCH_BYTES;
        while let rest @ [first, ..] = &entries[self.done..] {
            let mut bytes = 0;
            let fits = |entry: &&Entry| {
                bytes += entry.size();
                bytes <= bytes_max
            };
            let mut batch = &rest[..rest.iter().take(BATCH_KEYS).take_while(fits).count()];
            if batch.is_empty() {
                batch = &rest[..1];
                self.put(first).await.with_context(|| first.failed())?;
            } else if !self.transact(batch).await? {
                bytes_max = batch.iter().map(Entry::size).sum::<usize>() / 2;
                continue;
            }
            self.done += batch.len();
            for entry in batch.iter().filter(|_| !self.is_trial) {
                println!("Imported: {}", printable::line(&entry.key));
            }
        }
        Ok(())
    }

    /// Writes entries in one transaction. Returns false if it is too large for the agent.
    async fn transact(&self, batch: &[Entry]) -> Result<bool> {
        let writes = Vec::from_iter(batch.iter().map(Entry::write));
        match self.client.kv_set_all(&writes, self.is_trial, self.datacenter).await {
            Ok(None) => Ok(true),
            Ok(Some(refusal)) => {
                let entry = batch.get(refusal.op_index).unwrap_or(&batch[0]);
                Err(anyhow!(refusal.what).context(entry.failed()))
            }
            Err(error) if error.status() == Some(413) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes an entry that does not fit into a transaction, where base64 makes its value larger.
    async fn put(&self, entry: &Entry) -> Result<()> {
        let options = PutOptions {
            // No key has this index.
            condition: if self.is_trial { Condition::Index(u64::MAX) } else { Condition::Always },
            flags: entry.flags,
            ttl: entry.write().ttl.unwrap_or_default(),
            datacenter: self.datacenter.to_owned(),
        };
        let key = super::key_to_write(&entry.key)?;
        if !self.client.kv_put(&key, entry.value.clone(), &options).await? && !self.is_trial {
            bail!("the agent has answered false");
        }
        Ok(())
    }
}
