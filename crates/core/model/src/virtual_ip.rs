//! Virtual IP addresses of mesh services. Transparent proxies use them to identify the destination
//! of a connection.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::ServiceName;

/// Name of the tagged address with the virtual IP of the service.
pub const VIRTUAL_ADDRESS_TAG: &str = "consul-virtual";

/// Virtual IP addresses of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VirtualIps {
    /// Service name.
    pub service: ServiceName,
    /// Address allocated by the servers from 240.0.0.0/4; none while the service has no mesh
    /// instance and no config entry.
    pub allocated: Option<Ipv4Addr>,
    /// Addresses assigned by users.
    pub manual: BTreeSet<String>,
}

/// Assignment of addresses to a service. It replaces the previously assigned ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VirtualIpChange {
    /// Service name.
    pub service: ServiceName,
    /// Addresses to assign.
    pub addresses: BTreeSet<String>,
    /// Services that may lose some of these addresses. If another service has one of them, nothing
    /// is changed.
    pub taken_from: BTreeSet<ServiceName>,
}
