//! State store, with a single writer and any number of readers of the published state.

use std::io::Read;
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;

use crate::apply;
use crate::command::Command;
use crate::effect::{Effect, Observer, Step};
use crate::inventory::SnapshotError;
use crate::limits::RETIRED_BIG_VALUES;
use crate::origin::Origin;
use crate::outcome::Outcome;
use crate::restore::{Chunk, StoredChunk};
use crate::snapshot::{self, Snapshot};
use crate::tables::Draft;
use crate::view::View;

/// Writer of the state. See the crate documentation for its use.
pub struct Store {
    draft: Draft,
    published: Arc<ArcSwap<View>>,
    observer: Option<Observer>,
}

/// Handle for reading the published state. Cloning is cheap, and reading never waits for the
/// writer.
#[derive(Clone)]
pub struct Reader(Arc<ArcSwap<View>>);

/// Replaced version of the state. Dropping it frees the memory that no newer version and no reader
/// shares. After a restore, this can take a second, so drop it on a thread that may block if
/// [`Retired::is_big`] returns true.
pub struct Retired {
    view: Arc<View>,
    is_big: bool,
}

impl Retired {
    /// Returns whether dropping it can take long.
    #[must_use]
    pub fn is_big(&self) -> bool {
        self.is_big
    }

    /// Returns the index of the version.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.view.index()
    }
}

impl Default for Store {
    fn default() -> Self {
        Self::new()
    }
}

impl Store {
    /// Creates an empty store with an empty published view.
    #[must_use]
    pub fn new() -> Self {
        let draft = Draft::default();
        let published = Arc::new(ArcSwap::from_pointee(View { tables: draft.tables.clone() }));
        Self { draft, published, observer: None }
    }

    /// Reports each later step to an observer.
    pub fn observe(&mut self, observer: Observer) {
        self.observer = Some(observer);
        self.draft.changes.effects = Some(Vec::new());
    }

    /// Passes the effects since the state had `previous_index` to the observer.
    fn report(&mut self, previous_index: u64, command: &[u8]) {
        let Some(observer) = &self.observer else { return };
        let effects = &self.draft.changes.effects.replace(Vec::new()).unwrap_or_default();
        observer(&Step {
            previous_index,
            index: self.index(),
            origin: Origin::of(command),
            effects,
        });
    }

    /// Returns the index of the last applied command, whether published or not.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.draft.tables.index
    }

    /// Applies a command from the log. Indexes must increase. After a restore, the indexes of the
    /// state may be higher than the indexes of the log. This never panics, regardless of the input.
    /// The change is not visible before [`Self::publish`].
    pub fn apply(&mut self, index: u64, command: &[u8]) -> Outcome {
        let previous_index = self.index();
        let restore_index = self.draft.tables.restored.index;
        let outcome = apply::apply(&mut self.draft, index, command);
        let Draft { tables, changes, .. } = &mut self.draft;
        changes.note(|| (tables.restored.index != restore_index).then_some(Effect::Restore));
        changes.note(|| Command::elected_leader(command).map(Effect::Leader));
        self.report(previous_index, command);
        outcome
    }

    /// Moves the chunks of a restore in progress out of the memory, until `put` returns `None`. The
    /// contents of the state stay the same.
    pub fn store_chunks(&mut self, mut put: impl FnMut(&Bytes) -> Option<Arc<dyn StoredChunk>>) {
        let Some(staged) = &mut self.draft.tables.staged else { return };
        for chunk in &mut Arc::make_mut(staged).chunks {
            let Chunk::Held(bytes) = chunk else { continue };
            let Some(stored) = put(bytes) else { return };
            *chunk = Chunk::Stored(stored);
        }
    }

    /// Records that the log has reached an index without a command (membership changes and blank
    /// entries).
    pub fn advance(&mut self, index: u64) {
        let tables = &mut self.draft.tables;
        let previous_index = tables.index;
        tables.index = tables.index.max(index + tables.restored.offset);
        self.report(previous_index, &[]);
    }

    /// Publishes all applied changes and wakes waiting readers. Call this once per batch, before
    /// acknowledging its writes.
    pub fn publish(&mut self) -> Retired {
        let tables = self.draft.tables.clone();
        let values = tables.len();
        let restored = tables.restored;
        let published = &self.published;
        let view = self.draft.changes.publish_with(|| published.swap(Arc::new(View { tables })));
        let is_other = view.tables.restored != restored;
        let is_big = is_other || view.tables.len().abs_diff(values) >= RETIRED_BIG_VALUES;
        Retired { view, is_big }
    }

    /// Returns a handle for readers.
    #[must_use]
    pub fn reader(&self) -> Reader {
        Reader(Arc::clone(&self.published))
    }

    /// Returns a snapshot of the applied state, whether published or not. Takes constant time.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::new(self.draft.tables.clone())
    }

    /// Replaces the whole state with a snapshot and publishes it. All watches on the old state
    /// fire. The input is verified before anything is replaced, and it is not read beyond the end
    /// of the snapshot.
    ///
    /// # Errors
    /// Returns an error if the input is not a valid snapshot of a supported version. Nothing has
    /// changed in this case.
    pub fn restore(&mut self, input: impl Read) -> Result<Retired, SnapshotError> {
        let restored = snapshot::read(input)?;
        self.published.load().tables.touch_all(&mut self.draft.changes);
        self.draft.replace(restored);
        self.report(self.index(), &[]);
        let retired = self.publish();
        Ok(Retired { is_big: true, ..retired })
    }
}

impl Reader {
    /// Returns the latest published view.
    #[must_use]
    pub fn view(&self) -> Arc<View> {
        self.0.load_full()
    }

    /// Returns the latest published view for short use. This is cheaper than [`Self::view`], but
    /// the view must not be held across an await.
    #[must_use]
    pub fn load(&self) -> Guard<Arc<View>> {
        self.0.load()
    }
}
