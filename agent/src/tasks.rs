//! Background tasks of an agent.

use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Spawns tasks that stop with the agent.
#[derive(Clone)]
pub(crate) struct Tasks {
    tracker: TaskTracker,
    pub(crate) stop: CancellationToken,
    failures: mpsc::Sender<anyhow::Error>,
}

impl Tasks {
    /// Creates an empty set of tasks, and the receiver for the failures of critical ones.
    pub(crate) fn new() -> (Self, mpsc::Receiver<anyhow::Error>) {
        let (failures, receiver) = mpsc::channel(1);
        (Self { tracker: TaskTracker::new(), stop: CancellationToken::new(), failures }, receiver)
    }

    /// Stops all tasks and waits for them.
    pub(crate) async fn shutdown(&self) {
        self.stop.cancel();
        self.tracker.close();
        self.tracker.wait().await;
    }

    /// Spawns a task that is cancelled when the agent stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    /// Not generic, so that Tokio's code for tasks is compiled once.
    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) {
        self.tracker.spawn(self.stop.clone().run_until_cancelled_owned(task));
    }

    /// Spawns a task whose failure stops the agent. It must return when `stop` is cancelled.
    pub(crate) fn spawn_critical<E: Into<anyhow::Error> + Send>(
        &self,
        task: impl Future<Output = Result<(), E>> + Send + 'static,
    ) {
        let failures = self.failures.clone();
        self.tracker.spawn::<BoxFuture<'static, ()>>(Box::pin(async move {
            if let Err(error) = task.await {
                // If the receiver is gone, the agent is already stopping.
                let _ = failures.send(error.into()).await;
            }
        }));
    }
}
