//! Stack of the current thread, collected without allocating or locking, because signal handlers and the allocator use
//! it.
#![expect(unsafe_code, reason = "calls the unwinder of the C runtime")]

use std::ffi::{c_int, c_void};

/// Maximum number of frames in a stack; the innermost ones are kept.
pub const FRAMES_MAX: usize = 64;

/// Return value that stops the unwinder.
const STOP: c_int = 5;

/// Addresses of the frames, innermost first.
pub struct Stack {
    frames: [u64; FRAMES_MAX],
    len: usize,
}

type Visit = extern "C" fn(*mut c_void, *mut c_void) -> c_int;

unsafe extern "C" {
    fn _Unwind_Backtrace(visit: Visit, argument: *mut c_void) -> c_int;
    fn _Unwind_GetIPInfo(context: *mut c_void, is_before: *mut c_int) -> usize;
}

extern "C" fn keep(context: *mut c_void, argument: *mut c_void) -> c_int {
    let mut is_before = 0;
    // SAFETY: `context` comes from the unwinder, `argument` from `Stack::take`, which waits for it.
    let (address, stack) = unsafe { (_Unwind_GetIPInfo(context, &raw mut is_before), &mut *argument.cast::<Stack>()) };
    if is_before != 0 {
        // This frame was interrupted by a signal: discard the frames of the signal handler.
        stack.len = 0;
    }
    if address == 0 {
        return STOP;
    }
    let Some(slot) = stack.frames.get_mut(stack.len) else { return STOP };
    // For a caller this is the return address, which may belong to the next function.
    *slot = address as u64 - u64::from(is_before == 0);
    stack.len += 1;
    0
}

impl Stack {
    /// Captures the stack of the caller, or of the interrupted code in a signal handler.
    #[inline(never)]
    pub fn take() -> Self {
        let mut stack = Self { frames: [0; FRAMES_MAX], len: 0 };
        // SAFETY: `keep` has the type that the unwinder calls, and `stack` outlives the call.
        unsafe { _Unwind_Backtrace(keep, (&raw mut stack).cast()) };
        stack
    }

    /// Returns the addresses, innermost first.
    pub fn frames(&self) -> &[u64] {
        &self.frames[..self.len]
    }
}
