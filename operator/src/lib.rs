//! Kubernetes operator that runs the servers, client agents and Services of a `ConsulCluster`.
//!
//! All decisions are pure functions (`cluster::build`, `cluster::plan`, `cluster::status`). `controller` and
//! `reconcile` do the IO.

pub mod act;
pub mod api_error;
pub mod applied;
pub mod backup;
pub mod cluster;
pub mod connect;
pub mod consul;
pub mod context;
pub mod controller;
pub mod custom_resources;
pub mod diagnosis;
pub mod dns;
pub mod events;
pub mod finalizers;
pub mod gossip_rotation;
pub mod hash;
pub mod health;
pub mod host_path;
pub mod lease;
pub mod manifest;
pub mod mesh;
pub mod mesh_services;
pub mod metrics;
pub mod node_access;
pub mod node_data;
pub mod operation;
pub mod outside_callers;
pub mod ownership;
pub mod readable;
pub mod reconcile;
pub mod removed_nodes;
pub mod resources;
pub mod scope;
pub mod secrets;
pub mod shutdown;
pub mod sync;
pub mod uninstall;
pub mod volumes;
pub mod webhook;
