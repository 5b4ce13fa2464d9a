//! Types and checks that the readers of all kinds of records share.

use model::{ConfigEntry, Json};

use super::value::{Value, invalid};

/// Handling of a record.
pub(super) enum RecordHandling {
    Taken,
    LeftOut,
    /// Skipped, and counted under this name, because other records of its type are imported.
    LeftOutAs(&'static str),
}

/// Converts the fields of a config entry, with durations in nanoseconds and all empty fields, to
/// the stored format. The caller provides this function, because this crate does not know the
/// fields of config entries.
pub type EntryReader = fn(&Json) -> Result<ConfigEntry, Box<dyn std::error::Error + Send + Sync>>;

/// Refuses data of another namespace or partition of Consul Enterprise, which would be merged with
/// the data of `default`.
pub(super) fn refuse_tenancy(record: &Value) -> std::io::Result<()> {
    for field in ["Namespace", "Partition"] {
        let name = record.get(field).text();
        if !name.is_empty() && !name.eq_ignore_ascii_case("default") {
            return Err(invalid(format!(
                "it belongs to the {} {name:?}, and Concord only has \"default\": move or delete that data in Consul, and \
                 save another snapshot",
                field.to_lowercase()
            )));
        }
    }
    let parts = ["EnterpriseMeta", "Service", "ServiceName", "Check"].map(|part| record.get(part));
    parts.into_iter().filter(|part| !part.is_nil()).try_for_each(refuse_tenancy)
}
