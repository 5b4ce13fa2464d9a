//! Settings of `consul snapshot agent` from its flags, its configuration file and the environment
//! variables of S3 tools, in this order. The file has the format of Consul's snapshot agent;
//! unsupported settings are reported.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use client::aws_role::Credentials;
use model::{Json, parse_duration};
use serde::Deserialize;

use super::credentials::Source;
use super::s3::{Bucket, BucketSettings};
use super::store::Store;
use crate::flags::{Flag, Parsed, ValueKind};

const INTERVAL_DEFAULT: Duration = Duration::from_secs(3600);
const RETAIN_DEFAULT: u64 = 30;
const LOCK_DEFAULT: &str = "consul-snapshot/lock";
const PREFIX_DEFAULT: &str = "consul-snapshot";
const REGION_DEFAULT: &str = "us-east-1";

const KEY_ID: Flag = Flag::new(
    "aws-access-key-id",
    ValueKind::Text("string"),
    "Access key ID for S3. Also AWS_ACCESS_KEY_ID.",
);
const ENDPOINT: Flag = Flag::new(
    "aws-s3-endpoint",
    ValueKind::Text("url"),
    "URL of an S3-compatible store. Defaults to Amazon S3.",
);
const KEY_PREFIX: Flag = Flag::new(
    "aws-s3-key-prefix",
    ValueKind::Text("string"),
    "Prefix of the object names. Defaults to consul-snapshot.",
);
const REGION: Flag = Flag::new(
    "aws-s3-region",
    ValueKind::Text("string"),
    "AWS region. Also AWS_REGION. Defaults to us-east-1.",
);
const STYLE: Flag = Flag::new(
    "aws-s3-style",
    ValueKind::Text("path|host"),
    "Position of the bucket name in the URL: path or host. Defaults to path with an endpoint, otherwise to host.",
);
const SECRET_KEY: Flag = Flag::new(
    "aws-secret-access-key",
    ValueKind::Text("string"),
    "Secret access key for S3. Also AWS_SECRET_ACCESS_KEY.",
);
const SCRATCH: Flag =
    Flag::new("local-scratch-path", ValueKind::Text("path"), "Directory for temporary files.");

const BUCKET: Flag = Flag::new("aws-s3-bucket", ValueKind::Text("string"), "Name of the bucket.");
const ENCRYPTION: Flag =
    Flag::new("aws-s3-server-side-encryption", ValueKind::Bool, "Enable server-side encryption.");
const CONFIG_FILE: Flag =
    Flag::new("config-file", ValueKind::Text("path"), "File with these settings, in JSON or HCL.");
const INTERVAL: Flag = Flag::new(
    "interval",
    ValueKind::Text("1h"),
    "Interval between snapshots. 0 saves one snapshot and exits.",
);
const LOCAL_PATH: Flag =
    Flag::new("local-path", ValueKind::Text("path"), "Directory for snapshots.");
const LOCK_KEY: Flag = Flag::new(
    "lock-key",
    ValueKind::Text("string"),
    "Key prefix of the lock. Defaults to consul-snapshot/lock.",
);
const RECEIPT: Flag = Flag::new(
    "receipt",
    ValueKind::Text("path"),
    "File for the name, index, size and SHA-256 of the latest snapshot, as JSON.",
);
const RETAIN: Flag = Flag::new(
    "retain",
    ValueKind::Uint,
    "Number of snapshots to keep. Defaults to 30; 0 keeps all.",
);

/// The flags of the agent.
pub const FLAGS: &[Flag] = &[
    KEY_ID,
    BUCKET,
    ENDPOINT,
    KEY_PREFIX,
    REGION,
    ENCRYPTION,
    STYLE,
    SECRET_KEY,
    CONFIG_FILE,
    INTERVAL,
    LOCAL_PATH,
    SCRATCH,
    LOCK_KEY,
    RECEIPT,
    RETAIN,
];

const SOURCE_BUCKET: Flag = Flag::new(
    "aws-s3-bucket",
    ValueKind::Text("string"),
    "Bucket that contains FILE, below the prefix.",
);

/// The flags of `consul snapshot restore`.
pub const SOURCE_FLAGS: &[Flag] =
    &[KEY_ID, SOURCE_BUCKET, ENDPOINT, KEY_PREFIX, REGION, STYLE, SECRET_KEY, SCRATCH];

/// Settings of the command.
pub struct Plan {
    /// Destination of the snapshots.
    pub store: Store,
    /// Time between two; zero for one only.
    pub interval: Duration,
    /// Number of snapshots to keep; 0 keeps all.
    pub retain: usize,
    /// Prefix of the lock.
    pub lock: String,
    /// File for the receipt of the last snapshot.
    pub receipt: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct File {
    snapshot_agent: FileAgent,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FileAgent {
    snapshot: FileSnapshot,
    local_storage: FileDir,
    aws_storage: FileBucket,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FileSnapshot {
    interval: Option<String>,
    retain: Option<u64>,
    lock_key: Option<String>,
    local_scratch_path: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FileDir {
    path: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FileBucket {
    access_key_id: Option<String>,
    secret_access_key: Option<String>,
    s3_bucket: Option<String>,
    s3_endpoint: Option<String>,
    s3_key_prefix: Option<String>,
    s3_region: Option<String>,
    s3_server_side_encryption: bool,
    s3_style: Option<String>,
}

fn read_file(path: &str) -> Result<FileAgent> {
    let root = config::parse_document(&std::fs::read_to_string(path)?)?;
    let root = unblocked(root);
    let file: File = lenient::decode(&lenient::Node::from(&root), &lenient::refuse)?;
    Ok(file.snapshot_agent)
}

/// Blocks of HCL are lists of one object each; the settings here have none of several.
fn unblocked(value: Json) -> Json {
    match value {
        Json::Array(mut items) if items.len() == 1 && items[0].is_object() => {
            unblocked(items.remove(0))
        }
        Json::Object(fields) => {
            fields.into_iter().map(|(name, value)| (name, unblocked(value))).collect()
        }
        other => other,
    }
}

/// Reads all settings. `variable` looks up environment variables.
pub fn plan(parsed: &Parsed, variable: impl Fn(&str) -> Option<String>) -> Result<Plan> {
    let read = |path| read_file(path).with_context(|| format!("Cannot use {path}"));
    let file = parsed.text(CONFIG_FILE).map(read).transpose()?.unwrap_or_default();
    let FileAgent { snapshot, local_storage, aws_storage } = file;
    let text = |flag: Flag, file: Option<String>| parsed.text(flag).map(str::to_owned).or(file);
    let interval = match text(INTERVAL, snapshot.interval).as_deref() {
        None => INTERVAL_DEFAULT,
        Some("0") => Duration::ZERO,
        Some(text) => parse_duration(text).context("Invalid -interval")?,
    };
    let scratch = text(SCRATCH, snapshot.local_scratch_path);
    let scratch = scratch.map_or_else(std::env::temp_dir, PathBuf::from);
    let dir = text(LOCAL_PATH, local_storage.path);
    let bucket = bucket(parsed, aws_storage, variable)?;
    let store = match (dir, bucket) {
        (Some(dir), None) => Store::Folder(PathBuf::from(dir)),
        (None, Some(settings)) => {
            Store::Bucket(Box::new(Bucket::new(settings).map_err(anyhow::Error::msg)?), scratch)
        }
        (None, None) => {
            bail!("Give -local-path or -aws-s3-bucket: where are snapshots to be kept?");
        }
        (Some(_), Some(_)) => {
            bail!("Give -local-path or -aws-s3-bucket, not both; run two agents");
        }
    };
    let retain = parsed.uint(RETAIN).or(snapshot.retain).unwrap_or(RETAIN_DEFAULT);
    let lock = text(LOCK_KEY, snapshot.lock_key).unwrap_or_else(|| LOCK_DEFAULT.to_owned());
    let lock = lock.trim_matches('/').to_owned();
    let receipt = parsed.text(RECEIPT).map(PathBuf::from);
    Ok(Plan {
        store,
        interval,
        retain: usize::try_from(retain).unwrap_or(usize::MAX),
        lock,
        receipt,
    })
}

/// Returns the bucket from the flags and the download directory, or `None` without a bucket.
pub fn source(
    parsed: &Parsed,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<(Bucket, PathBuf)>> {
    let scratch = parsed.text(SCRATCH).map_or_else(std::env::temp_dir, PathBuf::from);
    let bucket = bucket(parsed, FileBucket::default(), variable)?
        .map(Bucket::new)
        .transpose()
        .map_err(anyhow::Error::msg)?;
    Ok(bucket.map(|bucket| (bucket, scratch)))
}

fn bucket(
    parsed: &Parsed,
    file: FileBucket,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<BucketSettings>> {
    let set = |name: &str| variable(name).filter(|value| !value.is_empty());
    let text = |flag: Flag, file: Option<String>| parsed.text(flag).map(str::to_owned).or(file);
    let Some(bucket) = text(BUCKET, file.s3_bucket) else { return Ok(None) };
    let needed = |what: &str, flag: Flag, name: &str, file: Option<String>| {
        let found = text(flag, file).or_else(|| set(name));
        found.with_context(|| format!("There is no {what} for the bucket: give -{flag}, set {name}, or use a service account with an IAM role"))
    };
    let endpoint = text(ENDPOINT, file.s3_endpoint).unwrap_or_default();
    let host_style = match text(STYLE, file.s3_style).as_deref() {
        Some("path") => false,
        Some("host") => true,
        None => endpoint.is_empty(),
        Some(other) => bail!("Invalid -aws-s3-style {other:?}: use path or host"),
    };
    let region = text(REGION, file.s3_region);
    let region = region.or_else(|| set("AWS_REGION")).or_else(|| set("AWS_DEFAULT_REGION"));
    let region = region.unwrap_or_else(|| REGION_DEFAULT.to_owned());
    let has_key =
        text(KEY_ID, file.access_key_id.clone()).or_else(|| set("AWS_ACCESS_KEY_ID")).is_some();
    let credentials = match Source::role(set, &region).filter(|_| !has_key) {
        Some(role) => role,
        None => Source::Keys(Credentials {
            access_key: needed("access key", KEY_ID, "AWS_ACCESS_KEY_ID", file.access_key_id)?,
            secret_key: needed(
                "secret",
                SECRET_KEY,
                "AWS_SECRET_ACCESS_KEY",
                file.secret_access_key,
            )?,
            session_token: set("AWS_SESSION_TOKEN").unwrap_or_default(),
        }),
    };
    let prefix = text(KEY_PREFIX, file.s3_key_prefix).unwrap_or_else(|| PREFIX_DEFAULT.to_owned());
    let prefix = prefix.trim_matches('/');
    Ok(Some(BucketSettings {
        endpoint,
        region,
        bucket,
        prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
        host_style,
        encrypt: parsed.is_set(ENCRYPTION) || file.s3_server_side_encryption,
        credentials,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(flags: &[(&'static str, &str)], variables: &[(&str, &str)]) -> Result<Plan> {
        let flags = flags.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        let found = |name: &str| {
            variables.iter().find(|(it, _)| *it == name).map(|(_, value)| (*value).to_owned())
        };
        plan(&Parsed { flags, args: Vec::new() }, found)
    }

    fn refusal(flags: &[(&'static str, &str)]) -> String {
        format!("{:#}", planned(flags, &[]).err().expect("it is refused"))
    }

    #[test]
    fn what_is_missing_or_wrong_is_named() {
        assert!(refusal(&[]).contains("-local-path"));
        assert!(refusal(&[("interval", "x"), ("local-path", "/x")]).contains("-interval"));
        assert!(refusal(&[("aws-s3-bucket", "b")]).contains("AWS_ACCESS_KEY_ID"));
        assert!(
            refusal(&[("aws-s3-bucket", "b"), ("aws-access-key-id", "a")])
                .contains("AWS_SECRET_ACCESS_KEY")
        );
        let both =
            [("aws-s3-bucket", "b"), ("aws-access-key-id", "a"), ("aws-secret-access-key", "s")];
        assert!(refusal(&[&both[..], &[("local-path", "/x")]].concat()).contains("not both"));
        assert!(refusal(&[&both[..], &[("aws-s3-style", "x")]].concat()).contains("path or host"));
        assert!(refusal(&[("config-file", "/none.json")]).contains("/none.json"));
    }

    #[test]
    fn flags_come_before_the_file_and_that_before_the_environment() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("agent.hcl");
        let text = "snapshot_agent { snapshot { interval = \"10m\" retain = 5 }\n\
                    aws_storage { s3_bucket = \"b\" s3_region = \"r1\" access_key_id = \"file\" } }";
        std::fs::write(&path, text).expect("it is written");
        let path = path.display().to_string();
        let variables = [
            ("AWS_ACCESS_KEY_ID", "env"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_SESSION_TOKEN", "token"),
        ];
        let plan = planned(&[("config-file", &path), ("retain", "7")], &variables).expect("a plan");
        assert_eq!(
            (plan.interval, plan.retain, &*plan.lock),
            (Duration::from_secs(600), 7, LOCK_DEFAULT)
        );
        let Store::Bucket(bucket, _) = plan.store else { panic!("it is a bucket") };
        assert_eq!(bucket.location(), "s3://b/consul-snapshot/");
        std::fs::write(dir.path().join("bad.json"), r#"{"snapshot_agent": {"azure_storage": {}}}"#)
            .expect("written");
        let bad = dir.path().join("bad.json").display().to_string();
        assert!(refusal(&[("config-file", &bad)]).contains("azure_storage"));
    }
}
