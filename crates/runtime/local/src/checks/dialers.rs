//! TLS settings of checks, which follow a reload and a renewal of the agent's certificate files.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use client::dial::{CheckTls, Reach};
use client::tls::TlsSettings;
use parking_lot::Mutex;

use crate::limits::TLS_FILES_INTERVAL;

/// Source of the connections of all checks.
pub struct Dialers {
    restricted: Reach,
    current: Mutex<Loaded>,
}

struct Loaded {
    /// `None` if checks do not use the agent's certificates.
    settings: Option<TlsSettings>,
    /// Modification times of their files.
    versions: Vec<Option<SystemTime>>,
    compared_at: Instant,
    any: Arc<CheckTls>,
    restricted: Arc<CheckTls>,
}

impl Loaded {
    fn new(settings: Option<TlsSettings>, reach: Reach) -> Self {
        let tls = settings.clone().unwrap_or_default();
        Self {
            versions: versions(settings.as_ref()),
            settings,
            compared_at: Instant::now(),
            restricted: Arc::new(CheckTls::restricted(tls.clone(), reach)),
            any: Arc::new(CheckTls::new(tls)),
        }
    }
}

fn versions(settings: Option<&TlsSettings>) -> Vec<Option<SystemTime>> {
    let files =
        settings.into_iter().flat_map(|it| [&it.ca_file, &it.ca_path, &it.cert_file, &it.key_file]);
    files.flatten().map(|path| path.metadata().and_then(|it| it.modified()).ok()).collect()
}

impl Dialers {
    /// Creates the dialers with the agent's certificates, if checks use them, and the reach of
    /// restricted checks.
    #[must_use]
    pub fn new(settings: Option<TlsSettings>, restricted: Reach) -> Self {
        Self { restricted, current: Mutex::new(Loaded::new(settings, restricted)) }
    }

    /// Reads the agent's certificates again, if checks use them.
    pub fn reload(&self, settings: TlsSettings) {
        let mut current = self.current.lock();
        if current.settings.is_some() {
            *current = Loaded::new(Some(settings), self.restricted);
        }
    }

    /// Returns the dialer for restricted or for other checks.
    pub(crate) fn get(&self, is_restricted: bool) -> Arc<CheckTls> {
        let mut current = self.current.lock();
        if current.compared_at.elapsed() >= TLS_FILES_INTERVAL {
            current.compared_at = Instant::now();
            if versions(current.settings.as_ref()) != current.versions {
                *current = Loaded::new(current.settings.take(), self.restricted);
            }
        }
        Arc::clone(if is_restricted { &current.restricted } else { &current.any })
    }

    /// Returns the addresses that restricted checks may connect to.
    pub(crate) fn restricted_reach(&self) -> Reach {
        self.restricted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_read_again_after_a_reload_or_a_renewal() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let settings = TlsSettings { ca_file: Some(file.path().into()), ..TlsSettings::default() };
        let dialers = Dialers::new(Some(settings.clone()), Reach::remote());
        let is_replaced_by = |change: &dyn Fn()| {
            let before = dialers.get(false);
            change();
            dialers.current.lock().compared_at -= TLS_FILES_INTERVAL;
            !Arc::ptr_eq(&before, &dialers.get(false))
        };
        assert!(!is_replaced_by(&|| ()));
        assert!(is_replaced_by(&|| dialers.reload(settings.clone())));
        assert!(is_replaced_by(&|| file.as_file().set_modified(std::time::UNIX_EPOCH).unwrap()));
    }
}
