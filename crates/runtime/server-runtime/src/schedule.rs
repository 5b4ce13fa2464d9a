//! Holder of the [`Board`] of the current term.

use std::sync::Arc;

use agentless::{Board, Settings};
use model::NodeName;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// State of a server for the checks that the cluster runs.
#[derive(Default)]
pub struct Schedule {
    pub(crate) settings: Arc<Settings>,
    /// Node name of this server.
    pub(crate) node: NodeName,
    /// Board with its term, while this server is the leader.
    board: Mutex<Option<(u64, Board)>>,
    /// Notified when the board has changes to write.
    pub(crate) changed: Notify,
    /// Notified when a runner offers to run the checks of external nodes.
    pub(crate) offered: Notify,
    /// Changes after each write of results.
    pub(crate) written: watch::Sender<()>,
}

impl Schedule {
    /// Creates the state of the server with this node name.
    #[must_use]
    pub fn new(node: NodeName, settings: Settings) -> Self {
        Self { settings: Arc::new(settings), node, ..Self::default() }
    }

    /// Runs a function on the board. A later term starts with a new one, so all TTLs start again.
    pub(crate) fn with_board<T>(&self, term: u64, work: impl FnOnce(&mut Board) -> T) -> T {
        let mut slot = self.board.lock();
        slot.take_if(|(own, _)| *own < term);
        let (_, board) = slot.get_or_insert_with(|| (term, Board::new(Arc::clone(&self.settings))));
        let result = work(board);
        if board.has_changes() {
            self.changed.notify_one();
        }
        result
    }

    /// Drops the board at the end of a leadership.
    pub(crate) fn clear(&self) {
        self.board.lock().take();
        self.written.send_replace(());
    }

    /// Returns the number of checks that this server schedules, and that of their runners.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        let slot = self.board.lock();
        slot.as_ref().map_or((0, 0), |(_, board)| board.counts())
    }
}
