//! Tests of behavior that must match Consul: recorded responses, formats and protocols. Most tests
//! also use the real Consul 1.8.7.

mod acl_lifecycle;
mod acl_matrix;
mod canary;
mod check_requests;
mod cli;
mod client_cases_interop;
mod clients_interop;
mod commands;
mod configurations;
mod dataplane_migration;
mod differences;
mod dns_cache;
mod dns_conformance;
mod dns_hostile;
mod encryption_interop;
mod events_interop;
mod going_back_migration;
mod gossip_interop;
mod http_api;
mod live_migration;
mod login;
mod mesh_migration;
mod metrics;
mod migration;
mod migration_report;
mod own_commands;
mod proxy_interop;
mod recorded;
mod reload;
mod restarts;
mod servers_first_migration;
mod streams;
mod switch_migration;
mod traces;
mod watches;
