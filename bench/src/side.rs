//! The compared programs.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// A compared program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Side {
    /// Concord.
    Concord,
    /// An earlier build of Concord, to show the effect of a change.
    Earlier,
    /// The real Consul.
    Consul,
    /// etcd, for KV workloads.
    Etcd,
    /// Unbound, for DNS workloads.
    Unbound,
    /// Envoy, for the service mesh.
    Envoy,
    /// The least that any server must do; see [`crate::floor`].
    Floor,
}

impl Side {
    /// Programs to which Concord can lose.
    pub const COMPETITORS: [Self; 4] = [Self::Consul, Self::Etcd, Self::Unbound, Self::Envoy];

    /// Returns the name for tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Concord => "Concord",
            Self::Earlier => "earlier Concord",
            Self::Envoy => "Envoy",
            Self::Floor => "floor",
            Self::Consul => "Consul",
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
    /// An earlier build of Concord, if it is compared.
    #[arg(long, value_name = "PATH")]
    pub earlier: Option<PathBuf>,
    /// The real Consul, if it is compared.
    #[arg(long, value_name = "PATH")]
    pub consul: Option<PathBuf>,
    /// etcd, if it is compared.
    #[arg(long, value_name = "PATH")]
    pub etcd: Option<PathBuf>,
    /// Unbound, if it is compared.
    #[arg(long, value_name = "PATH")]
    pub unbound: Option<PathBuf>,
    /// Envoy, if it is compared.
    #[arg(long, value_name = "PATH")]
    pub envoy: Option<PathBuf>,
}

impl Programs {
    /// Returns the given programs that have Consul's interfaces.
    pub fn agents(&self) -> impl Iterator<Item = (Side, &Path)> {
        self.all().filter(|(side, _)| matches!(side, Side::Concord | Side::Earlier | Side::Consul))
    }

    /// Returns the given programs.
    pub fn all(&self) -> impl Iterator<Item = (Side, &Path)> {
        let all = [
            (Side::Concord, Some(&self.concord)),
            (Side::Earlier, self.earlier.as_ref()),
            (Side::Consul, self.consul.as_ref()),
            (Side::Etcd, self.etcd.as_ref()),
            (Side::Unbound, self.unbound.as_ref()),
            (Side::Envoy, self.envoy.as_ref()),
        ];
        all.into_iter().filter_map(|(side, path)| Some((side, path?.as_path())))
    }
}
