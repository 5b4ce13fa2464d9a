//! Signals to a process that must outlive its child.

use nix::sys::signal::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

/// Signals to this command, in the order in which they came.
pub(crate) struct Signals(mpsc::UnboundedReceiver<Signal>);

impl Signals {
    /// Catches all signals that would end this process.
    pub(crate) fn listen() -> std::io::Result<Self> {
        const ALL: [Signal; 16] = [
            Signal::SIGABRT,
            Signal::SIGALRM,
            Signal::SIGIO,
            Signal::SIGPROF,
            Signal::SIGSYS,
            Signal::SIGTRAP,
            Signal::SIGVTALRM,
            Signal::SIGXCPU,
            Signal::SIGXFSZ,
            Signal::SIGHUP,
            Signal::SIGINT,
            Signal::SIGQUIT,
            Signal::SIGTERM,
            Signal::SIGUSR1,
            Signal::SIGUSR2,
            Signal::SIGWINCH,
        ];
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut streams = Vec::new();
        for &kind in ALL.iter().chain(platform::OTHER_FATAL_SIGNALS) {
            streams.push((signal(SignalKind::from_raw(kind as i32))?, kind));
        }
        // Real-time signals would end this process too. Emulators reserve some of them.
        for number in platform::real_time_signals() {
            streams.extend(signal(SignalKind::from_raw(number)).map(|it| (it, Signal::SIGTERM)));
        }
        for (mut stream, kind) in streams {
            let sender = sender.clone();
            tokio::spawn(async move {
                while stream.recv().await.is_some() && sender.send(kind).is_ok() {}
            });
        }
        Ok(Self(receiver))
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> Signal {
        match self.0.recv().await {
            Some(came) => came,
            None => std::future::pending().await,
        }
    }

    /// Waits for a termination signal, and ignores all others.
    pub(crate) async fn stop_signal(&mut self) {
        while !is_stop(self.next().await) {}
    }
}

/// Returns whether a signal asks this command to stop.
pub(crate) fn is_stop(signal: Signal) -> bool {
    matches!(signal, Signal::SIGINT | Signal::SIGTERM)
}
