//! Settings of `consul snapshot agent` from its flags, its configuration file and the environment
//! variables of S3 tools, in this order. The file has the format of Consul's snapshot agent;
//! unsupported settings are reported.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use client::aws_endpoint::Service;
use client::aws_role::Credentials;
use lenient::{Decoder, Node, same_name};
use model::parse_duration;

use super::credentials::Source;
use super::s3::{Bucket, BucketSettings, is_host_label};
use super::store::Store;
use crate::command::{
    CA_FILE, CA_PATH, CLIENT_CERT, CLIENT_KEY, DATACENTER, HTTP_ADDR, STALE, TLS_SERVER_NAME,
    TOKEN, TOKEN_FILE,
};
use crate::flags::{Flag, Parsed, ValueKind};

const INTERVAL_DEFAULT: Duration = Duration::from_secs(3600);
const RETAIN_DEFAULT: u64 = 30;
const LOCK_DEFAULT: &str = "consul-snapshot/lock";
const PREFIX_DEFAULT: &str = "consul-snapshot";
const REGION_DEFAULT: &str = "us-east-1";

pub const KEY_ID: Flag = Flag::new(
    "aws-access-key-id",
    ValueKind::Text("string"),
    "Access key ID for S3. You can also set this with AWS_ACCESS_KEY_ID.",
);
pub const ENDPOINT: Flag = Flag::new(
    "aws-s3-endpoint",
    ValueKind::Text("url"),
    "URL of an S3-compatible store. You can also set this with AWS_S3_ENDPOINT or \
     AWS_ENDPOINT_URL_S3. Defaults to Amazon S3.",
);
pub const KEY_PREFIX: Flag = Flag::new(
    "aws-s3-key-prefix",
    ValueKind::Text("string"),
    "Prefix for the object names in the bucket. Defaults to consul-snapshot.",
);
pub const REGION: Flag = Flag::new(
    "aws-s3-region",
    ValueKind::Text("string"),
    "AWS region. You can also set this with AWS_REGION. Defaults to us-east-1.",
);
pub const STYLE: Flag = Flag::new(
    "aws-s3-style",
    ValueKind::Text("path|host"),
    "S3 addressing style: path or host. Defaults to host for Amazon S3 if the name of the bucket \
     allows it, and to path otherwise.",
);
pub const SECRET_KEY: Flag = Flag::new(
    "aws-secret-access-key",
    ValueKind::Text("string"),
    "Secret access key for S3. You can also set this with AWS_SECRET_ACCESS_KEY.",
);
pub const SCRATCH: Flag =
    Flag::new("local-scratch-path", ValueKind::Text("path"), "Directory for temporary files.");

const BUCKET: Flag = Flag::new("aws-s3-bucket", ValueKind::Text("string"), "Name of the bucket.");
const ENCRYPTION: Flag =
    Flag::new("aws-s3-server-side-encryption", ValueKind::Bool, "Enable server-side encryption.");
const CONFIG_DIR: Flag = Flag::new(
    "config-dir",
    ValueKind::Text("path"),
    "Directory with .hcl and .json configuration files. May be repeated.",
);
const CONFIG_FILE: Flag = Flag::new(
    "config-file",
    ValueKind::Text("path"),
    "Configuration file, in JSON or HCL. May be repeated.",
);
const INTERVAL: Flag = Flag::new(
    "interval",
    ValueKind::Text("1h"),
    "Interval between snapshots, such as 1h. Pass 0 to save one snapshot and exit.",
);
const LOCAL_PATH: Flag =
    Flag::new("local-path", ValueKind::Text("path"), "Directory for snapshots.");
const LOCK_KEY: Flag = Flag::new(
    "lock-key",
    ValueKind::Text("string"),
    "Key to lock for leader election. Defaults to consul-snapshot/lock.",
);
const NEXT_IN: Flag = Flag::new(
    "next-in",
    ValueKind::Text("24h"),
    "With -interval=0, the time until a timer runs this command again. The alert for old backups \
     uses it, and distinguishes schedules by their -lock-key.",
);
const RECEIPT: Flag = Flag::new(
    "receipt",
    ValueKind::Text("path"),
    "JSON file in which to record the name, index, size and SHA-256 of the latest snapshot.",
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
    CONFIG_DIR,
    CONFIG_FILE,
    INTERVAL,
    LOCAL_PATH,
    SCRATCH,
    LOCK_KEY,
    NEXT_IN,
    RECEIPT,
    RETAIN,
];

pub const SOURCE_BUCKET: Flag = Flag::new(
    "aws-s3-bucket",
    ValueKind::Text("string"),
    "Bucket that contains FILE, under -aws-s3-key-prefix.",
);

pub const BACKUP: Flag = Flag::new(
    "backup",
    ValueKind::Text("path"),
    "New file, or directory, in which to save the state that the restore replaces. Defaults to \
     the directory of FILE, or to the current one for a bucket or a pipe.",
);
pub const NO_BACKUP: Flag =
    Flag::new("no-backup", ValueKind::Bool, "Do not save the state that the restore replaces.");

pub const REVIVE: Flag = Flag::new(
    "revive",
    ValueKind::Bool,
    "Bring back the tokens, intentions and other access that was revoked after the snapshot.",
);
pub const REVIVE_ONLY: Flag = Flag::new(
    "revive-only",
    ValueKind::Text("KIND/ID"),
    "Bring back only this object among those that -dry-run lists. Can be repeated.",
);
pub const DRY_RUN: Flag = Flag::new(
    "dry-run",
    ValueKind::Bool,
    "List the objects and tokens that the restore would keep, and change nothing.",
);
pub const KEEP_AGENT_TOKENS: Flag = Flag::new(
    "keep-agent-tokens",
    ValueKind::Bool,
    "Keep the tokens of agents and of their services, checks and watches, with their roles and policies.",
);
pub const FORCE: Flag =
    Flag::new("force", ValueKind::Bool, "Restore even if that locks out running agents.");
pub const REFUSE_ACLS: Flag = Flag::new(
    "refuse-acls",
    ValueKind::Bool,
    "Fail if the snapshot has ACL tokens, because a cluster without ACLs would open its data to everyone.",
);

/// The flags of `consul snapshot restore`.
pub const RESTORE_FLAGS: &[Flag] = &[
    KEY_ID,
    SOURCE_BUCKET,
    ENDPOINT,
    KEY_PREFIX,
    REGION,
    STYLE,
    SECRET_KEY,
    BACKUP,
    DRY_RUN,
    FORCE,
    KEEP_AGENT_TOKENS,
    SCRATCH,
    NO_BACKUP,
    REFUSE_ACLS,
    REVIVE,
    REVIVE_ONLY,
];

/// Settings of the command.
pub struct Plan {
    /// Destination of the snapshots.
    pub store: Store,
    /// Time between two; zero for one only.
    pub interval: Duration,
    /// Time from a snapshot to the next one, if it is known.
    pub next_in: Option<Duration>,
    /// Number of snapshots to keep; 0 keeps all.
    pub retain: usize,
    /// Key of the lock.
    pub lock: String,
    /// File for the receipt of the last snapshot.
    pub receipt: Option<PathBuf>,
}

/// Returns the flags with the settings of the configuration files before them, and the warnings.
pub fn with_files(parsed: &Parsed) -> Result<(Parsed, Vec<String>)> {
    let mut files = FileSettings::default();
    for (name, path) in &parsed.flags {
        if *name == CONFIG_DIR.name {
            for source in crate::sources::read(path, None)?.sources {
                files.add(&source.text).with_context(|| format!("Cannot use {}", source.name))?;
            }
        } else if *name == CONFIG_FILE.name && !path.is_empty() {
            let failed = || format!("Cannot use {path}");
            files.add(&text_file::read(path).with_context(failed)?).with_context(failed)?;
        }
    }
    let FileSettings { mut flags, warnings } = files;
    // A token file would take precedence over the flag.
    flags.retain(|(name, _)| *name != TOKEN_FILE.name || parsed.text(TOKEN).is_none());
    flags.extend(parsed.flags.iter().cloned());
    Ok((Parsed { flags, args: parsed.args.clone() }, warnings))
}

/// Keys below `snapshot_agent`, with the flags that they stand for.
const FILE_KEYS: &[(&str, Flag)] = &[
    ("http_addr", HTTP_ADDR),
    ("token", TOKEN),
    ("token_file", TOKEN_FILE),
    ("datacenter", DATACENTER),
    ("ca_file", CA_FILE),
    ("ca_path", CA_PATH),
    ("cert_file", CLIENT_CERT),
    ("key_file", CLIENT_KEY),
    ("tls_server_name", TLS_SERVER_NAME),
    ("snapshot.interval", INTERVAL),
    ("snapshot.retain", RETAIN),
    ("snapshot.stale", STALE),
    ("snapshot.lock_key", LOCK_KEY),
    ("snapshot.local_scratch_path", SCRATCH),
    ("local_storage.path", LOCAL_PATH),
    ("aws_storage.access_key_id", KEY_ID),
    ("aws_storage.secret_access_key", SECRET_KEY),
    ("aws_storage.s3_bucket", BUCKET),
    ("aws_storage.s3_endpoint", ENDPOINT),
    ("aws_storage.s3_key_prefix", KEY_PREFIX),
    ("aws_storage.s3_region", REGION),
    ("aws_storage.s3_server_side_encryption", ENCRYPTION),
    ("aws_storage.s3_style", STYLE),
];

/// Keys that cause a warning. Other unknown keys with a value are errors, because they may name a
/// destination or its encryption.
const KEYS_WITHOUT_EFFECT: &[&str] = &[
    "license_path",
    "log",
    "snapshot.deregister_after",
    "snapshot.max_failures",
    "snapshot.service",
];

/// Returns whether a top-level key is meant for the snapshot agent. Ignoring it could delete
/// snapshots or turn off their encryption.
fn is_misplaced(key: &str) -> bool {
    key.to_ascii_lowercase().starts_with("snapshot")
        || ["aws_storage", "backup_destinations", "local_storage", "retain"]
            .iter()
            .any(|name| same_name(key, name))
}

/// Contents of the configuration files.
#[derive(Default)]
struct FileSettings {
    flags: Vec<(&'static str, String)>,
    warnings: Vec<String>,
}

impl FileSettings {
    fn add(&mut self, text: &str) -> Result<()> {
        let document = config::parse_document(text)?;
        let node = Node::from(&document);
        let root = Decoder::new(&node, &lenient::refuse);
        let start = self.flags.len();
        for block in root.entries()? {
            if same_name(block.name(), "snapshot_agent") {
                self.add_block("", &block)?;
            } else if is_misplaced(block.name()) {
                bail!("unknown key {}: the settings must be in snapshot_agent", block.path());
            } else {
                // The agent can share the files.
                self.warnings
                    .push(format!("Ignoring {}, which is not in snapshot_agent", block.path()));
            }
        }
        let mut earlier = HashMap::new();
        for (name, value) in &self.flags[start..] {
            if earlier.insert(name, value).is_some_and(|other| other != value) {
                bail!("the setting for -{name} has two values in this file; remove one of them");
            }
        }
        Ok(())
    }

    fn add_block(&mut self, prefix: &str, block: &Decoder<'_>) -> Result<()> {
        for field in block.entries()?.filter(|field| *field.node() != Node::Null) {
            let key = format!("{prefix}{}", field.name());
            let is_key = |name: &&str| same_name(name, &key);
            if let Some((_, flag)) = FILE_KEYS.iter().find(|(name, _)| is_key(name)) {
                let value = match flag.takes {
                    ValueKind::Bool => field.decode::<bool>()?.to_string(),
                    ValueKind::Uint => field.decode::<u64>()?.to_string(),
                    _ => field.decode::<String>()?,
                };
                // Consul's sample file has `"token": ""`.
                if !value.is_empty() || ![TOKEN.name, TOKEN_FILE.name].contains(&flag.name) {
                    self.flags.push((flag.name, value));
                }
            } else if ["snapshot", "local_storage", "aws_storage"].iter().any(is_key) {
                self.add_block(&format!("{key}."), &field)?;
            } else if is_key(&"aws_storage.s3_force_path_style") {
                if field.decode::<bool>()? {
                    self.flags.push((STYLE.name, "path".to_owned()));
                }
            } else if is_key(&"backup_destinations") {
                self.add_block("", &field)?;
            } else if KEYS_WITHOUT_EFFECT.iter().any(is_key) {
                self.warnings.push(format!("Warning: {} has no effect", field.path()));
            } else if field.node().is_set() {
                bail!("{} is not supported: remove it", field.path());
            }
        }
        Ok(())
    }
}

/// Reads all settings from the result of [`with_files`]. `variable` looks up environment variables.
pub fn plan(parsed: &Parsed, variable: impl Fn(&str) -> Option<String>) -> Result<Plan> {
    let text = |flag: Flag| parsed.text(flag).map(str::to_owned);
    let interval = match text(INTERVAL).as_deref() {
        None => INTERVAL_DEFAULT,
        Some("0") => Duration::ZERO,
        Some(text) => parse_duration(text).context("Invalid -interval")?,
    };
    let next_in = text(NEXT_IN).map(|it| parse_duration(&it)).transpose();
    let next_in = match next_in.context("Invalid -next-in")? {
        Some(_) if !interval.is_zero() => bail!("-next-in needs -interval=0"),
        Some(Duration::ZERO) => bail!("Invalid -next-in: it must be longer than 0s"),
        given => given.or((!interval.is_zero()).then_some(interval)),
    };
    let scratch = text(SCRATCH);
    let scratch = scratch.map_or_else(std::env::temp_dir, PathBuf::from);
    let dir = text(LOCAL_PATH);
    let bucket = bucket(parsed, variable)?;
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
    let retain = parsed.uint(RETAIN).unwrap_or(RETAIN_DEFAULT);
    let lock = text(LOCK_KEY).unwrap_or_else(|| LOCK_DEFAULT.to_owned());
    let lock = lock.trim_matches('/').to_owned();
    let receipt = parsed.text(RECEIPT).map(PathBuf::from);
    Ok(Plan {
        store,
        interval,
        next_in,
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
    let bucket =
        bucket(parsed, variable)?.map(Bucket::new).transpose().map_err(anyhow::Error::msg)?;
    Ok(bucket.map(|bucket| (bucket, scratch)))
}

fn bucket(
    parsed: &Parsed,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<BucketSettings>> {
    let set = |name: &str| variable(name).filter(|value| !value.is_empty());
    let text = |flag: Flag| parsed.text(flag).map(str::to_owned);
    let Some(bucket) = text(BUCKET) else { return Ok(None) };
    let needed = |what: &str, flag: Flag, name: &str| {
        let found = text(flag).or_else(|| set(name));
        found.with_context(|| format!("There is no {what} for the bucket: give -{flag}, set {name}, or use a service account with an IAM role"))
    };
    let endpoint = text(ENDPOINT).filter(|url| !url.is_empty()).or_else(|| set("AWS_S3_ENDPOINT"));
    let endpoint = endpoint.or_else(|| Service::S3.configured_url(set));
    let host_style = match text(STYLE).as_deref() {
        Some("path") => false,
        Some("host") => true,
        None => endpoint.is_none() && is_host_label(&bucket),
        Some(other) => bail!("Invalid -aws-s3-style {other:?}: use path or host"),
    };
    let region = text(REGION);
    let region = region.or_else(|| set("AWS_REGION")).or_else(|| set("AWS_DEFAULT_REGION"));
    let region = region.unwrap_or_else(|| REGION_DEFAULT.to_owned());
    let has_key = text(KEY_ID).or_else(|| set("AWS_ACCESS_KEY_ID")).is_some();
    let credentials = match Source::role(set, &region).filter(|_| !has_key) {
        Some(role) => role,
        None => Source::Keys(Credentials {
            access_key: needed("access key", KEY_ID, "AWS_ACCESS_KEY_ID")?,
            secret_key: needed("secret", SECRET_KEY, "AWS_SECRET_ACCESS_KEY")?,
            session_token: set("AWS_SESSION_TOKEN").unwrap_or_default(),
        }),
    };
    let prefix = text(KEY_PREFIX).unwrap_or_else(|| PREFIX_DEFAULT.to_owned());
    let prefix = prefix.trim_matches('/');
    Ok(Some(BucketSettings {
        endpoint: endpoint.unwrap_or_else(|| Service::S3.url(&region, set)),
        region,
        bucket,
        prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
        host_style,
        encrypt: parsed.is_set(ENCRYPTION),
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
        plan(&with_files(&Parsed { flags, args: Vec::new() })?.0, found)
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
    fn the_endpoint_and_the_style_are_those_of_amazons_clients() {
        const AMAZON: &str = "https://s3.cn-north-1.amazonaws.com.cn";
        for (name, variable, expected) in [
            ("backups-1", "NONE", (AMAZON, true)),
            ("backups.example", "NONE", (AMAZON, false)),
            ("Old_Name", "NONE", (AMAZON, false)),
            ("backups", "AWS_S3_ENDPOINT", ("https://own", false)),
            ("backups", "AWS_ENDPOINT_URL_S3", ("https://own", false)),
            ("backups", "AWS_ENDPOINT_URL", ("https://own", false)),
        ] {
            let flags = [(BUCKET, name), (REGION, "cn-north-1"), (KEY_ID, "a"), (SECRET_KEY, "s")];
            let flags = flags.map(|(flag, value)| (flag.name, value.to_owned())).into();
            let environment = |it: &str| (it == variable).then(|| "https://own".to_owned());
            let found = bucket(&Parsed { flags, args: Vec::new() }, environment);
            let found = found.expect("valid settings").expect("a bucket");
            assert_eq!((&*found.endpoint, found.host_style), expected, "{name} {variable}");
        }
    }

    #[test]
    fn settings_outside_their_block_are_refused() {
        for text in [
            "snapshot { retain = 0 }",
            "snapshot_agnet { snapshot { retain = 0 } }",
            "aws_storage { s3_server_side_encryption = true }",
        ] {
            let error = FileSettings::default().add(text).expect_err(text).to_string();
            assert!(error.contains("must be in snapshot_agent"), "{error}");
        }
        FileSettings::default().add("raft_snapshot_threshold = 1").expect("a setting of the agent");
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
        std::fs::write(
            dir.path().join("bad.json"),
            r#"{"snapshot_agent": {"azure_storage": {"account_name": "a"}}}"#,
        )
        .expect("written");
        let bad = dir.path().join("bad.json").display().to_string();
        assert!(refusal(&[("config-file", &bad)]).contains("azure_storage"));
    }
}
