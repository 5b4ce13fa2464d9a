//! Syslog output: RFC 3164 messages to the local socket.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use tracing::Level;

/// Sockets of the syslog daemon.
const SOCKETS: [&str; 3] = ["/dev/log", "/run/systemd/journal/dev-log", "/var/run/syslog"];
/// Names of RFC 3164's facilities, indexed by their number.
const FACILITIES: [&str; 24] = [
    "KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV",
    "FTP", "NTP", "AUDIT", "ALERT", "CLOCK", "LOCAL0", "LOCAL1", "LOCAL2", "LOCAL3", "LOCAL4",
    "LOCAL5", "LOCAL6", "LOCAL7",
];

/// Connection to the local syslog daemon.
#[derive(Debug)]
pub struct Syslog {
    socket: UnixDatagram,
    facility: usize,
}

/// Reason for a failed connection to syslog.
#[derive(Debug, thiserror::Error)]
pub enum SyslogError {
    /// The configured facility is unknown.
    #[error("unknown syslog_facility {0:?}; use one of LOCAL0 to LOCAL7, DAEMON or USER")]
    Facility(String),
    /// No syslog daemon is running.
    #[error(
        "enable_syslog is set, but no syslog daemon is running ({0}); start one or remove enable_syslog"
    )]
    NoDaemon(io::Error),
}

impl Syslog {
    /// Connects to the local syslog daemon.
    ///
    /// # Errors
    /// If the facility is unknown or no daemon is running.
    pub fn connect(facility: &str) -> Result<Self, SyslogError> {
        let mut last = io::Error::from(io::ErrorKind::NotFound);
        for path in SOCKETS {
            match Self::connect_to(Path::new(path), facility) {
                Err(SyslogError::NoDaemon(error)) => last = error,
                other => return other,
            }
        }
        Err(SyslogError::NoDaemon(last))
    }

    fn connect_to(path: &Path, facility: &str) -> Result<Self, SyslogError> {
        let wanted = facility.to_ascii_uppercase();
        let found = FACILITIES.iter().position(|name| *name == wanted);
        let facility = found.ok_or_else(|| SyslogError::Facility(facility.to_owned()))?;
        let socket = UnixDatagram::unbound().map_err(SyslogError::NoDaemon)?;
        socket.connect(path).map_err(SyslogError::NoDaemon)?;
        socket.set_nonblocking(true).map_err(SyslogError::NoDaemon)?;
        Ok(Self { socket, facility })
    }

    /// Sends one message. It is lost if the daemon is overloaded or has stopped.
    pub(super) fn send(&self, level: Level, words: &str) {
        let severity = match level {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 6,
            Level::DEBUG | Level::TRACE => 7,
        };
        let priority = self.facility * 8 + severity;
        let _ = self
            .socket
            .send(format!("<{priority}>consul[{}]: {words}", std::process::id()).as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_priority_name_and_process() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let daemon = UnixDatagram::bind(&path).unwrap();
        let log = Syslog::connect_to(&path, "local0").unwrap();
        log.send(Level::WARN, "hello: a=1");
        let mut bytes = [0; 200];
        let length = daemon.recv(&mut bytes).unwrap();
        let wanted = format!("<132>consul[{}]: hello: a=1", std::process::id());
        assert_eq!(std::str::from_utf8(&bytes[..length]).unwrap(), wanted);
    }

    #[test]
    fn unknown_facilities_and_a_missing_daemon_are_errors() {
        let nowhere = Path::new("/nonexistent/log");
        assert!(matches!(Syslog::connect_to(nowhere, "LOCAL9"), Err(SyslogError::Facility(_))));
        assert!(matches!(Syslog::connect_to(nowhere, "LOCAL0"), Err(SyslogError::NoDaemon(_))));
    }
}
