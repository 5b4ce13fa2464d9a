//! `consul connect ca`.

use anyhow::{Context as _, anyhow, bail};
use client::{Method, os_error_text};
use model::Json;
use serde::{Deserialize, Serialize};

use super::{datacenter, group};
use crate::command::{Command, Outcome, Report, Run, SharedFlags};
use crate::connect::{query_options, with_agent};
use crate::flags::{Flag, Parsed, ValueKind};
use crate::input;
use crate::output::{FORMAT_OF_JSON, is_json, pretty_json};

/// The row of `connect`.
pub const CONNECT: Command = group(
    "connect",
    "Runs service mesh proxies and manages the mesh CA",
    "Runs the proxies and gateways of the service mesh, and manages its certificate authority.",
);

/// The row of the group.
pub const COMMAND: Command = group(
    "connect ca",
    "Manages the mesh's certificate authority (CA)",
    "Shows and changes the settings of the certificate authority.\n\nChange them:\n\n    \
            $ consul connect ca set-config -config-file ca.json",
);

/// The row of `get-config`.
pub const GET_CONFIG: Command = Command {
    name: "connect ca get-config",
    synopsis: "Shows the configuration of the mesh CA",
    usage: "[options]",
    about: "Prints the settings of the service mesh's certificate authority.",
    flags: &[FORMAT_OF_JSON],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(get_config),
};

const CONFIG_FILE: Flag = Flag::new(
    "config-file",
    ValueKind::Text("string"),
    "JSON file that contains the new settings in the fields Provider and Config.",
);
const FORCE_WITHOUT_CROSS_SIGNING: Flag = Flag::new(
    "force-without-cross-signing",
    ValueKind::Bool,
    "Do not cross-sign the new root with the old one.",
);

/// The row of `set-config`.
pub const SET_CONFIG: Command = Command {
    name: "connect ca set-config",
    synopsis: "Replaces the configuration of the mesh CA",
    usage: "[options]",
    about: "Replaces the settings of the service mesh's certificate authority. Setting a new \
            PrivateKey or RootCert starts a root certificate rotation.",
    flags: &[CONFIG_FILE, FORCE_WITHOUT_CROSS_SIGNING],
    shared: SharedFlags::HttpAndServer,
    run: Run::Once(set_config),
};

fn get_config(parsed: &Parsed) -> Outcome {
    is_json(parsed)?;
    with_agent(parsed, async |client| {
        let found =
            client.document(&["connect", "ca", "configuration"], &[], &query_options(parsed)).await;
        let found: Json = found.context("Error querying CA configuration")?;
        let mut rendered = serde_json::Map::new();
        for field in ["Provider", "Config", "State", "CreateIndex", "ModifyIndex"] {
            rendered.insert(field.to_owned(), found.get(field).cloned().unwrap_or_default());
        }
        Ok(Report::line(pretty_json(&Json::Object(rendered), b"\t")))
    })
}

/// Contents of the file of `set-config`.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Settings {
    provider: String,
    config: Json,
    force_without_cross_signing: bool,
}

/// Skips the fields that only `get-config` prints, and refuses other unknown fields.
fn ignore_output(field: &lenient::Decoder<'_>) -> Result<(), lenient::Error> {
    let is_field = |name| lenient::same_name(name, field.name());
    if ["State", "CreateIndex", "ModifyIndex"].into_iter().any(is_field) {
        return Ok(());
    }
    lenient::refuse(field)
}

fn set_config(parsed: &Parsed) -> Outcome {
    let Some(path) = parsed.text(CONFIG_FILE) else {
        bail!("The -config-file flag is required");
    };
    let text = text_file::read(path).map_err(|error| {
        anyhow!("Error reading config file: open {path}: {}", os_error_text(&error))
    })?;
    let given = input::json(&text).context("Error parsing config file")?;
    let mut settings: Settings =
        lenient::decode(&(&given).into(), &ignore_output).context("Error parsing config file")?;
    settings.force_without_cross_signing |= parsed.is_set(FORCE_WITHOUT_CROSS_SIGNING);
    let body = model::to_value(&settings);
    with_agent(parsed, async |client| {
        let below = ["connect", "ca", "configuration"];
        let done = client.write_document(Method::Put, &below, &datacenter(parsed), &body).await;
        done.context("Error setting CA configuration")?;
        Ok(Report::line("Configuration updated!"))
    })
}
