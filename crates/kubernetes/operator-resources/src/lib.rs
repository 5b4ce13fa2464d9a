//! Resources that declare something in Consul: data, ACL objects, config entries and peerings.
//!
//! Start with [`declared`]. [`consul_k8s`] translates the resources of consul-k8s into those.

pub mod consul_k8s;
pub mod declared;
pub mod leftovers;
pub mod multi_cluster;
pub mod peering;
