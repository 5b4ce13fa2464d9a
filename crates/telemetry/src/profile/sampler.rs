//! Stack sampling of threads with signal handlers, either periodically by CPU time or once for each thread.
#![expect(unsafe_code, reason = "signal handlers, timers and signals to threads are C functions")]

use std::ptr::null_mut;
use std::sync::atomic::{AtomicPtr, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use nix::libc::{self, c_int};
use tokio::time::{Instant, sleep};

use super::recording::{Recording, Sample};
use super::stack::Stack;

/// CPU time between two samples.
pub const PERIOD: Duration = Duration::from_millis(10);
/// Maximum number of samples in one recording; later ones are dropped.
const SAMPLES_MAX: usize = 100_000;
/// Maximum number of threads whose stacks are recorded.
const THREADS_MAX: usize = 4096;
/// Maximum time to wait for the threads; one that waits for the disk does not respond.
const RESPONSE_MAX: Duration = Duration::from_secs(1);

/// Reason for a failed profile.
#[derive(Debug, thiserror::Error)]
pub enum SamplerError {
    /// A profile of the same type is being recorded.
    #[error("another profile of this type is being recorded; try again later")]
    Busy,
    /// A system call failed.
    #[error("cannot record the profile: {0}")]
    System(#[from] std::io::Error),
}

/// Slot for the active recording that signal handlers write to; empty if there is none.
pub struct Slot {
    recording: AtomicPtr<Recording>,
    /// Number of handlers that may be writing to the recording.
    writers: AtomicUsize,
}

/// Active CPU profile.
pub static PROFILE: Slot = Slot::new();
/// Active timeline.
pub static TIMELINE: Slot = Slot::new();
/// Active recording of all threads.
static THREADS: Slot = Slot::new();
/// Number of recordings that use the timer.
static TIMER_USERS: Mutex<usize> = Mutex::new(0);

impl Slot {
    const fn new() -> Self {
        Self { recording: AtomicPtr::new(null_mut()), writers: AtomicUsize::new(0) }
    }

    fn write(&self, thread: i32, nanos: u64, stack: &Stack) {
        self.writers.fetch_add(1, Ordering::SeqCst);
        // SAFETY: `Recorded::drop` frees a recording only after it was taken out and no writer is left.
        if let Some(recording) = unsafe { self.recording.load(Ordering::SeqCst).as_ref() } {
            recording.write(thread, nanos, stack);
        }
        self.writers.fetch_sub(1, Ordering::SeqCst);
    }

    /// Starts a recording, which ends when the returned value is dropped.
    fn begin(&'static self, samples: usize) -> Result<Recorded, SamplerError> {
        let new = Box::into_raw(Box::new(Recording::new(samples)));
        match self.recording.compare_exchange(null_mut(), new, Ordering::SeqCst, Ordering::SeqCst) {
            Ok(_) => Ok(Recorded(self)),
            Err(_) => {
                // SAFETY: no other code has seen the pointer.
                drop(unsafe { Box::from_raw(new) });
                Err(SamplerError::Busy)
            }
        }
    }
}

/// Active recording in its slot.
struct Recorded(&'static Slot);

impl Recorded {
    fn samples(&self) -> Vec<Sample> {
        // SAFETY: only `drop` frees it.
        unsafe { self.0.recording.load(Ordering::SeqCst).as_ref() }.map(Recording::samples).unwrap_or_default()
    }
}

impl Drop for Recorded {
    fn drop(&mut self) {
        let recording = self.0.recording.swap(null_mut(), Ordering::SeqCst);
        while self.0.writers.load(Ordering::SeqCst) != 0 {
            std::thread::yield_now();
        }
        // SAFETY: the pointer came from a box, and no handler uses it or can still find it.
        drop(unsafe { Box::from_raw(recording) });
    }
}

fn here() -> (i32, u64) {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: both functions only read process state, and `time` is valid for writes.
    let thread = unsafe {
        libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut time);
        libc::gettid()
    };
    (thread, time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64)
}

extern "C" fn on_timer(_: c_int) {
    let ((thread, nanos), stack) = (here(), Stack::take());
    PROFILE.write(thread, nanos, &stack);
    TIMELINE.write(thread, nanos, &stack);
}

extern "C" fn on_question(_: c_int) {
    let ((thread, nanos), stack) = (here(), Stack::take());
    THREADS.write(thread, nanos, &stack);
}

/// Installs a signal handler. It is never removed, because a late signal without a handler would end the process.
fn handle(signal: c_int, handler: extern "C" fn(c_int)) -> std::io::Result<()> {
    // The first use of the unwinder may allocate, which is not allowed in a handler.
    Stack::take();
    // SAFETY: an action of zeros is valid, and the handlers neither lock nor allocate.
    let result = unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = handler as *const () as usize;
        action.sa_flags = libc::SA_RESTART;
        libc::sigaction(signal, &raw const action, null_mut())
    };
    if result == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
}

/// CPU timer, active while it has users.
struct Timer;

impl Timer {
    fn start() -> std::io::Result<Self> {
        handle(libc::SIGPROF, on_timer)?;
        let mut users = TIMER_USERS.lock().unwrap_or_else(PoisonError::into_inner);
        if *users == 0 {
            set_timer(PERIOD)?;
        }
        *users += 1;
        Ok(Self)
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        let mut users = TIMER_USERS.lock().unwrap_or_else(PoisonError::into_inner);
        *users -= 1;
        if *users == 0
            && let Err(error) = set_timer(Duration::ZERO)
        {
            tracing::warn!(target: "agent::profile", %error, "cannot stop the timer of the CPU profile");
        }
    }
}

fn set_timer(period: Duration) -> std::io::Result<()> {
    let period = libc::timeval { tv_sec: 0, tv_usec: i64::from(period.subsec_micros()) };
    let timer = libc::itimerval { it_interval: period, it_value: period };
    // SAFETY: it reads the given timer.
    let result = unsafe { libc::setitimer(libc::ITIMER_PROF, &raw const timer, null_mut()) };
    if result == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
}

/// Samples the running thread after each [`PERIOD`] of CPU time.
pub async fn record(slot: &'static Slot, duration: Duration) -> Result<Vec<Sample>, SamplerError> {
    let recorded = slot.begin(SAMPLES_MAX)?;
    let timer = Timer::start()?;
    sleep(duration).await;
    drop(timer);
    Ok(recorded.samples())
}

/// Takes one sample of each thread.
pub async fn threads() -> Result<Vec<Sample>, SamplerError> {
    let recorded = THREADS.begin(THREADS_MAX)?;
    handle(libc::SIGURG, on_question)?;
    let mut asked = 0;
    for entry in std::fs::read_dir("/proc/self/task")? {
        let Some(thread) = entry?.file_name().to_str().and_then(|name| name.parse::<i32>().ok()) else { continue };
        // SAFETY: the signal has a handler. If the thread has ended, the error is harmless.
        let sent = unsafe { libc::syscall(libc::SYS_tgkill, libc::getpid(), thread, libc::SIGURG) };
        asked += usize::from(sent == 0);
    }
    let end = Instant::now() + RESPONSE_MAX;
    loop {
        let samples = recorded.samples();
        if samples.len() >= asked || Instant::now() >= end {
            return Ok(samples);
        }
        sleep(Duration::from_millis(1)).await;
    }
}
