//! Buffer for samples that are written by signal handlers and read afterwards.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use super::stack::{FRAMES_MAX, Stack};

/// Words per sample: number of frames + 1 (0 until the sample is complete), thread, time, frames.
const WORDS: usize = 3 + FRAMES_MAX;

/// Stack of one thread at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sample {
    /// ID of the thread.
    pub thread: i32,
    /// Monotonic time in nanoseconds.
    pub nanos: u64,
    /// Addresses, innermost first.
    pub stack: Vec<u64>,
}

/// Buffer for a fixed number of samples. Unused memory is never touched.
pub struct Recording {
    taken: AtomicUsize,
    words: Box<[AtomicU64]>,
}

impl Recording {
    /// Creates a buffer for this many samples; later ones are dropped.
    #[expect(unsafe_code, reason = "zeroed memory comes from the system without being written")]
    pub fn new(samples: usize) -> Self {
        let words = Box::<[AtomicU64]>::new_zeroed_slice(samples * WORDS);
        // SAFETY: an `AtomicU64` of zeros is 0.
        Self { taken: AtomicUsize::new(0), words: unsafe { words.assume_init() } }
    }

    /// Writes a sample without locking or allocating.
    pub fn write(&self, thread: i32, nanos: u64, stack: &Stack) {
        let start = self.taken.fetch_add(1, Ordering::Relaxed).saturating_mul(WORDS);
        let Some([len, of_thread, time, frames @ ..]) = self.words.get(start..start.saturating_add(WORDS)) else {
            return;
        };
        of_thread.store(thread as u64, Ordering::Relaxed);
        time.store(nanos, Ordering::Relaxed);
        frames.iter().zip(stack.frames()).for_each(|(slot, frame)| slot.store(*frame, Ordering::Relaxed));
        len.store(stack.frames().len() as u64 + 1, Ordering::Release);
    }

    /// Returns the complete samples.
    pub fn samples(&self) -> Vec<Sample> {
        let taken = self.taken.load(Ordering::Relaxed);
        let read = |words: &[AtomicU64]| {
            let [len, thread, time, frames @ ..] = words else { return None };
            let len = usize::try_from(len.load(Ordering::Acquire)).ok()?.checked_sub(1)?;
            Some(Sample {
                thread: thread.load(Ordering::Relaxed) as i32,
                nanos: time.load(Ordering::Relaxed),
                stack: frames.iter().take(len).map(|frame| frame.load(Ordering::Relaxed)).collect(),
            })
        };
        self.words.chunks_exact(WORDS).take(taken).filter_map(read).collect()
    }
}
