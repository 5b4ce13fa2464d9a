//! Progress output: one line per step, with its duration. Steps can run at the same time.

use std::io::Write;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::Result;
use parking_lot::{Mutex, MutexGuard};

/// Time between two progress lines of long work.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Name of the step whose line is not finished, if any.
static OPEN: Mutex<Option<String>> = Mutex::new(None);

/// Runs one step and prints `name ... 1.2 s`, or `failed` when it returns an error.
pub fn step<T>(name: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    begin(name);
    let start = Instant::now();
    let result = work();
    end(name, start.elapsed(), result.is_ok());
    result
}

/// Like [`step`], but also prints the expected duration while the step runs.
pub fn long_step<T>(name: &str, minutes: u32, work: impl FnOnce() -> Result<T>) -> Result<T> {
    step(&format!("{name}, about {minutes} min"), work)
}

/// Runs `work`, and prints its `status` twice a minute, unless that is `None`. Each report is a
/// whole line, so it also works in the log of a CI job.
pub fn report_while<T>(
    name: &str,
    status: impl Fn() -> Option<String> + Send,
    work: impl FnOnce() -> T,
) -> T {
    let start = Instant::now();
    std::thread::scope(|scope| {
        // The reports end when this sender is dropped, also by a panic.
        let (_working, ended) = channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(REPORT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Some(status) = status() {
                    let _output = lock_output();
                    println!("      {name} after {} s: {status}", start.elapsed().as_secs());
                }
            }
        });
        work()
    })
}

/// Ends an unfinished line. Other steps and stages print nothing until the guard is dropped.
pub fn lock_output() -> MutexGuard<'static, Option<String>> {
    let mut open = OPEN.lock();
    if open.take().is_some() {
        println!();
    }
    open
}

fn begin(name: &str) {
    let mut open = lock_output();
    print!("  {name:<70}");
    // The name must be visible while the step runs. A closed terminal does not stop the command.
    let _ = std::io::stdout().flush();
    *open = Some(name.to_owned());
}

fn end(name: &str, duration: Duration, is_ok: bool) {
    let mut open = OPEN.lock();
    if open.as_deref() != Some(name) {
        if open.take().is_some() {
            println!();
        }
        // Another step has printed its name in the meantime.
        print!("  {name:<70}");
    }
    println!("{:>8}{}", seconds(duration), if is_ok { "" } else { " failed" });
    *open = None;
}

/// Formats a duration, such as `0.3 s` or `12.0 s`.
pub fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}
