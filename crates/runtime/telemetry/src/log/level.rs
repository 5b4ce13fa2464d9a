//! Log levels of the agent and of its libraries.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use tracing::level_filters::LevelFilter;
use tracing::{Level, Metadata};
use tracing_subscriber::layer::{Context, Filter as LayerFilter};

/// Error for an unknown log level.
#[derive(Debug, thiserror::Error)]
#[error("Unknown log level: {0}")]
pub struct UnknownLevel(pub String);

/// Configured log level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Verbosity(LevelFilter);

impl Verbosity {
    pub(super) fn parse(text: &str) -> Result<Self, UnknownLevel> {
        match text.to_ascii_lowercase().as_str() {
            "trace" => Ok(Self(LevelFilter::TRACE)),
            "debug" => Ok(Self(LevelFilter::DEBUG)),
            "info" => Ok(Self(LevelFilter::INFO)),
            "warn" | "warning" => Ok(Self(LevelFilter::WARN)),
            "err" | "error" => Ok(Self(LevelFilter::ERROR)),
            _ => Err(UnknownLevel(text.to_owned())),
        }
    }

    /// Returns the name used in the configuration.
    pub(super) fn as_str(self) -> &'static str {
        match self.0 {
            LevelFilter::TRACE => "TRACE",
            LevelFilter::DEBUG => "DEBUG",
            LevelFilter::WARN => "WARN",
            LevelFilter::ERROR => "ERR",
            _ => "INFO",
        }
    }

    /// Returns whether an event is logged. Our own events follow the level. Events of libraries are
    /// only logged as warnings, or with `trace`.
    pub(super) fn admits(self, target: &str, level: &Level) -> bool {
        let limit = match self.0 {
            level if is_own(target) => level,
            LevelFilter::TRACE => LevelFilter::DEBUG,
            level => level.min(LevelFilter::WARN),
        };
        *level <= limit
    }
}

/// Crates of this project that log.
const OWN_CRATES: &[&str] = &[
    "agent",
    "backend",
    "cli",
    "client",
    "dns_server",
    "gossip",
    "http_api",
    "local",
    "proxy",
    "raft",
    "rpc",
    "serf",
    "server_runtime",
    "telemetry",
];

fn is_own(target: &str) -> bool {
    OWN_CRATES.contains(&target.split("::").next().unwrap_or_default())
}

/// Interval in which a repeated warning of a library is logged once. Raft logs ten warnings per
/// second about each unreachable server.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// Rate limiter for repeated warnings of libraries.
#[derive(Debug, Default)]
pub(super) struct RepeatLimiter(HashMap<(&'static str, Option<u32>), Instant>);

impl RepeatLimiter {
    /// Returns whether to log an event from this target and line.
    pub(super) fn admits(
        &mut self,
        (target, line): (&'static str, Option<u32>),
        now: Instant,
    ) -> bool {
        if is_own(target) {
            return true;
        }
        let logged_at = self.0.get(&(target, line));
        let is_due = logged_at.is_none_or(|at| now.duration_since(*at) >= REPEAT_INTERVAL);
        if is_due {
            self.0.insert((target, line), now);
        }
        is_due
    }
}

/// Filter for all log outputs.
pub(super) struct Filter(pub(super) Verbosity);

impl<S> LayerFilter<S> for Filter {
    fn enabled(&self, metadata: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        self.0.admits(metadata.target(), metadata.level())
    }

    fn callsite_enabled(
        &self,
        metadata: &'static Metadata<'static>,
    ) -> tracing::subscriber::Interest {
        if self.0.admits(metadata.target(), metadata.level()) {
            tracing::subscriber::Interest::always()
        } else {
            tracing::subscriber::Interest::never()
        }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(self.0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_known_by_both_spellings() {
        assert_eq!(Verbosity::parse("ERR").ok(), Some(Verbosity(LevelFilter::ERROR)));
        assert_eq!(Verbosity::parse("warning").ok(), Some(Verbosity(LevelFilter::WARN)));
        assert!(
            Verbosity::parse("zz").is_err_and(|error| error.to_string() == "Unknown log level: zz")
        );
    }

    #[test]
    fn libraries_log_less_than_the_agent() {
        let info = Verbosity::parse("info").unwrap();
        assert!(
            info.admits("agent::dns", &Level::INFO) && info.admits("openraft::core", &Level::WARN)
        );
        assert!(
            !info.admits("openraft::core", &Level::INFO)
                && !info.admits("agent::dns", &Level::DEBUG)
        );
        assert!(!Verbosity::parse("debug").unwrap().admits("openraft::core", &Level::INFO));
        assert!(Verbosity::parse("trace").unwrap().admits("openraft::core", &Level::DEBUG));
    }

    #[test]
    fn a_library_repeats_a_warning_once_a_minute() {
        let mut limiter = RepeatLimiter::default();
        let start = Instant::now();
        let mut admits = |target, line, seconds| {
            limiter.admits((target, Some(line)), start + Duration::from_secs(seconds))
        };
        assert!(admits("openraft::core", 1, 0) && admits("openraft::core", 2, 1));
        assert!(
            !admits("openraft::core", 1, 59)
                && admits("openraft::core", 1, 60)
                && !admits("openraft::core", 1, 61)
        );
        assert!(admits("agent::dns", 1, 0) && admits("agent::dns", 1, 0));
    }
}
