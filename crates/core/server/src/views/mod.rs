//! Views: results that client agents keep, and that servers update with deltas.
//!
//! A read names the version of the agent's [`LocalView`]. It is authorized, routed and blocked like
//! any other read; only its body is shorter. So servers keep no queue for an agent, writes do no
//! work for it, and a slow one gets merged changes. A [`Topic`] signals when a view needs such a
//! read.
//!
//! Equal reads share a feed on the server, with the hashes of the rows and a log of recent changes.
//! If the log lacks the agent's version, the agent sends a summary of its rows, and gets the
//! buckets that differ. Versions and summaries describe contents, so another server, a restore,
//! changed permissions and a gap need no special case. The agent checks each update against the new
//! version.

mod feed;
mod feeds;
mod local;
mod rows;
mod summary;
mod topic;

pub use feeds::FeedHold;
pub(crate) use feeds::{FeedKey, Feeds};
pub use local::LocalView;
pub use rows::{VersionedRows, decode_instance};
pub(crate) use summary::hash;
pub use topic::{Dependencies, Topic, is_narrow};

use crate::request::{Page, Query, ReadOptions};

/// Returns whether servers can answer a read with a delta.
#[must_use]
pub fn has_deltas(options: &ReadOptions, query: &Query) -> bool {
    // The limit on the steps of an expensive filter applies to a whole evaluation.
    crate::endpoint::listing::row_source(query, options.form).is_some()
        && options.page == Page::default()
        && !filter::is_expensive(&options.filter)
}
