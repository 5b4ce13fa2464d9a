//! Background thread that writes the log, so that a blocked pipe or disk cannot stop the agent.
//! Lines that do not fit into the queue are dropped and counted, and the count is logged once there
//! is space again.

use std::io::Write;

use super::file::RotatingFile;
use super::line::Line;
use super::syslog::Syslog;

/// Log outputs.
pub(super) struct Sinks<W> {
    /// Standard output.
    pub(super) out: W,
    /// Use JSON lines instead of text.
    pub(super) json: bool,
    /// Log file, if enabled.
    pub(super) file: Option<RotatingFile>,
    /// Syslog connection, if enabled.
    pub(super) syslog: Option<Syslog>,
}

impl<W: Write> Sinks<W> {
    /// Writes a line, preceded by the number of missing lines, if any.
    pub(super) fn take(&mut self, line: Option<&Line>, missing: u64) {
        let gap = (missing > 0).then(|| Line::lost(missing));
        gap.iter().chain(line).for_each(|line| self.write(line));
    }

    fn write(&mut self, line: &Line) {
        let text = if self.json { line.json() } else { line.text() };
        // Ignore a closed standard output or a full disk: the agent continues without its log.
        let _ = self.out.write_all(text.as_bytes());
        if let Some(file) = &mut self.file {
            let _ = file.write(text.trim_start().as_bytes());
        }
        if let Some(syslog) = &self.syslog {
            syslog.send(line.level(), &line.words());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::mpsc::{Receiver, sync_channel};
    use std::time::Duration;

    use parking_lot::Mutex;

    use super::super::output::write_to;
    use super::*;
    use crate::background_writer::WAITING_MAX;

    /// Writer that blocks until the test allows a write.
    struct Slow(Receiver<()>, Arc<Mutex<String>>);

    impl Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            // Once the sender is dropped, every write succeeds immediately.
            let _ = self.0.recv();
            self.1.lock().push_str(std::str::from_utf8(bytes).unwrap());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_blocked_output_delays_nothing_and_lost_lines_are_reported() {
        let (let_go, held) = sync_channel(0);
        let text = Arc::new(Mutex::new(String::new()));
        let out = Slow(held, text.clone());
        let lines = write_to(Sinks { out, json: false, file: None, syslog: None }).unwrap();
        for _ in 0..WAITING_MAX + 10 {
            lines.put(Line::lost(1));
        }
        assert!(!lines.flush(Duration::from_millis(100)));
        assert_eq!(*text.lock(), "", "nothing could be written");
        drop(let_go);
        assert!(lines.flush(Duration::from_secs(60)));
        let text = text.lock();
        let lost = WAITING_MAX + 11 - text.lines().count();
        assert!((9..=10).contains(&lost), "one was on its way: {lost}");
        assert!(
            text.contains(&format!("[WARN]  agent: {lost} lines of the log are missing")),
            "{}",
            &text[..200]
        );
    }
}
