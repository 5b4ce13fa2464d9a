//! The compared programs.

use std::path::{Path, PathBuf};

/// A compared program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// Concord.
    Concord,
    /// An earlier build of Concord.
    Before,
    /// The real Consul 1.8.7.
    Consul,
    /// etcd, for KV workloads.
    Etcd,
    /// Unbound, for DNS workloads.
    Unbound,
    /// The least that any server must do; see [`crate::floor`].
    Floor,
}

impl Side {
    /// Returns the name for tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Concord => "Concord",
            Self::Before => "before",
            Self::Floor => "floor",
            Self::Consul => "Consul 1.8.7",
            Self::Etcd => "etcd",
            Self::Unbound => "Unbound",
        }
    }
}

/// Paths of the programs. Missing ones are not compared.
#[derive(Clone, Debug, clap::Args)]
pub struct Programs {
    /// Concord.
    #[arg(long, value_name = "PATH")]
    pub concord: PathBuf,
    /// The real Consul, if it is compared.
    #[arg(long, value_name = "PATH")]
    pub consul: Option<PathBuf>,
    /// An earlier build of Concord, if it is compared.
    #[arg(long, value_name = "PATH")]
    pub before: Option<PathBuf>,
    /// etcd, if it is compared.
    #[arg(long, value_name = "PATH")]
    pub etcd: Option<PathBuf>,
    /// Unbound, if it is compared.
    #[arg(long, value_name = "PATH")]
    pub unbound: Option<PathBuf>,
}

impl Programs {
    /// Returns the programs with Consul's API.
    pub fn consuls(&self) -> impl Iterator<Item = (Side, &Path)> {
        let all = [
            (Side::Concord, Some(&self.concord)),
            (Side::Before, self.before.as_ref()),
            (Side::Consul, self.consul.as_ref()),
        ];
        all.into_iter().filter_map(|(side, path)| Some((side, path?.as_path())))
    }
}
