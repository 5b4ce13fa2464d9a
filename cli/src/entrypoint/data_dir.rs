//! The data directory of an agent in the image.
//!
//! `data_dir` in a file wins over the directory of the image, unless the agent would lose data.
//! Consul's image overrides that setting, so the volume of the image can hold the data although a
//! file names another place.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use config::{Format, Source};

use super::Form;
use crate::agent;
use crate::flags::{Parsed, parse};

/// Directory in which the agent stores its data.
pub(super) struct DataDir {
    pub(super) path: PathBuf,
    /// Reason why `data_dir` in a file, or the volume of the image, is not used.
    pub(super) notice: Option<String>,
    origin: Origin,
}

/// Source of a data directory.
#[derive(PartialEq, Eq)]
enum Origin {
    Arguments,
    File,
    Image,
}

impl DataDir {
    /// Returns the directory for an agent with the arguments `words`. `default` is the directory of
    /// the image, and `local` the configuration from the environment.
    pub(super) fn choose(
        default: &Path,
        form: Form,
        words: &[String],
        local: Option<&Source>,
    ) -> Result<Self> {
        let of_image = |notice| Self { path: default.to_owned(), notice, origin: Origin::Image };
        // The agent reports invalid arguments and files, and does not start.
        let parsed = parse(&agent::flags(), words).unwrap_or_default();
        if let Some(path) = of_arguments(&parsed) {
            return Ok(Self { path: path.into(), notice: None, origin: Origin::Arguments });
        }
        if let Some(pipe) = super::piped_config(&parsed) {
            bail!("{pipe} can only be read once, so its data_dir is unknown here; add -data-dir");
        }
        let inputs = agent::inputs(&parsed, &[], local).unwrap_or_default().0;
        let setting =
            inputs.files.iter().rev().find_map(|file| Some((file.data_dir()?, &file.name)));
        let Some((path, file)) =
            setting.filter(|(path, _)| !is_same(Path::new(path), default) && !path.is_empty())
        else {
            return Ok(of_image(None));
        };
        let (wanted, used) = (Path::new(&path), default.display());
        let reason = match (has_data(default), has_data(wanted)) {
            (true, true) => bail!(
                "both {used} and {path}, the data_dir in {file}, have the data of an agent; select \
                 one with -data-dir, or move the other one away"
            ),
            (true, false) => {
                format!(
                    "it has the data of this agent; stop the agent and move all of it to {path}"
                )
            }
            // A file that was written for Consul's image can name a place that nobody has mounted.
            (false, false)
                if form == Form::Short && !is_on_volume(wanted) && is_on_volume(default) =>
            {
                format!("{path} would vanish with the container; mount a volume there")
            }
            (false, _) => {
                let notice = (form == Form::Short && is_on_volume(default))
                    .then(|| format!("using {path}, the data_dir in {file}, instead of {used}"));
                return Ok(Self { path: path.into(), notice, origin: Origin::File });
            }
        };
        Ok(of_image(Some(format!(
            "using {used} instead of the data_dir in {file}, because {reason}, or remove the setting"
        ))))
    }

    /// Returns the flag that the agent needs to use this directory.
    pub(super) fn flag(&self) -> Option<String> {
        (self.origin == Origin::Image).then(|| format!("-data-dir={}", self.path.display()))
    }

    /// Returns the directory from a file if it is empty and on a volume, so that root may give it
    /// to the agent. Other directories stay as they are, because the agent can write that file.
    pub(super) fn on_new_volume(&self) -> Option<&PathBuf> {
        let is_new = self.origin == Origin::File
            && is_on_volume(&self.path)
            && fs::create_dir_all(&self.path)
                .and_then(|()| fs::read_dir(&self.path))
                // A new file system is not quite empty.
                .is_ok_and(|mut all| {
                    all.all(|it| it.is_ok_and(|it| it.file_name() == "lost+found"))
                });
        is_new.then_some(&self.path)
    }
}

/// Returns the directory in `-hcl` or `-data-dir`, which take precedence over all files.
fn of_arguments(parsed: &Parsed) -> Option<String> {
    let of_fragment = |text: &str| {
        Source { name: String::new(), format: Format::Hcl, text: text.to_owned() }.data_dir()
    };
    let of_flag = || Some(parsed.flags.iter().rfind(|(name, _)| *name == "data-dir")?.1.clone());
    parsed.values(agent::HCL).filter_map(of_fragment).last().or_else(of_flag)
}

fn is_same(one: &Path, other: &Path) -> bool {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    real(one) == real(other)
}

fn has_data(dir: &Path) -> bool {
    ["node-id", "raft"].iter().any(|name| dir.join(name).exists())
}

/// Returns whether a path is, or would be, outside of the file system of the container.
fn is_on_volume(path: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).ok().map(|it| it.dev());
    let path = std::path::absolute(path).unwrap_or_default();
    path.ancestors().find_map(device).is_some_and(|it| Some(it) != device(Path::new("/")))
}
