//! Versions reported by the agent: the Consul API version and its own version.

/// Version of Consul whose API and behavior this agent implements. Clients read it from
/// `Config.Version` of `/v1/agent/self` and from the `build` tag, and compare it with the minimum
/// versions of the features they need.
pub const CONSUL_API_VERSION: &str = "2.0.0";

/// Version of Concord.
pub const CONCORD_VERSION: &str = env!("CARGO_PKG_VERSION");

/// Warning about this build, which the programs log when they start. The Dockerfile sets it for an
/// unoptimized image.
pub const BUILD_WARNING: Option<&str> = option_env!("CONCORD_BUILD_WARNING");

/// Build date, RFC 3339. The default is the date that Consul reports if it was built without one.
pub const BUILD_DATE: &str = match option_env!("CONCORD_BUILD_DATE") {
    Some(date) => date,
    None => "1970-01-01T00:00:01Z",
};
