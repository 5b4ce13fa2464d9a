//! The operating system of a simulated thread: clocks, random numbers, timeouts, and files that can
//! lose data.
//!
//! This module replaces functions of the C library, only in the test program. On simulated threads,
//! they use the simulation; on all other threads, they call the system. The tested code therefore
//! runs unchanged, including the clocks, random numbers and file operations of the standard library
//! and all dependencies.

#![expect(unsafe_code, reason = "defines functions of the C library")]

use std::cell::{Cell, RefCell};
use std::ffi::{CStr, OsStr, c_char, c_int, c_uint, c_void};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::task::Waker;

use fault_injection::is_simulated;
use nix::libc;

use super::disk::{self, Handle};
use super::world;

/// Initial clock values of a simulated machine, in seconds.
const MONOTONIC_START: i64 = 1_000_000;
const CALENDAR_START: i64 = 1_800_000_000;

/// Number of polls at the same instant after which a runtime is considered to be in a busy loop.
const POLLS_MAX: u32 = 200_000;

thread_local! {
    static NOW: Cell<u64> = const { Cell::new(0) };
    static CHANCE: Cell<u64> = const { Cell::new(0) };
    /// Set when the running machine is idle: milliseconds until its next timer, negative for none.
    static PARKED: Cell<Option<c_int>> = const { Cell::new(None) };
    static POLLS: Cell<u32> = const { Cell::new(0) };
    static WAKER: RefCell<Option<Waker>> = const { RefCell::new(None) };
}

/// Makes this thread a simulated one permanently. All its random numbers depend on the seed.
pub fn simulate(seed: u64) {
    CHANCE.set(seed ^ 0x5DEE_CE66_D1CE_4E5B);
    fault_injection::simulate(world::disk_delay, super::disk::is_full);
}

/// Returns the simulated time in nanoseconds since the start.
pub fn now() -> u64 {
    NOW.get()
}

/// Sets the clock.
pub fn set_now(now: u64) {
    NOW.set(now);
}

/// Future that completes when its runtime is idle, with the time of the next timer.
pub struct Idle;

impl Future for Idle {
    type Output = Option<u64>;

    fn poll(
        self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<u64>> {
        match PARKED.take() {
            Some(wait) => {
                POLLS.set(0);
                std::task::Poll::Ready(
                    u64::try_from(wait).ok().map(|wait| now() + wait * 1_000_000),
                )
            }
            None => {
                WAKER.set(Some(context.waker().clone()));
                std::task::Poll::Pending
            }
        }
    }
}

fn fail(code: c_int) -> c_int {
    nix::errno::Errno::from_raw(code).set();
    -1
}

/// Returns the path in a C string if this thread is simulated.
///
/// # Safety
/// `path` must be a valid C string, as the C library requires.
unsafe fn simulated_path<'a>(path: *const c_char) -> Option<&'a Path> {
    // SAFETY: the caller guarantees a valid C string.
    is_simulated().then(|| Path::new(OsStr::from_bytes(unsafe { CStr::from_ptr(path) }.to_bytes())))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    if !is_simulated() {
        // SAFETY: the arguments are passed on unchanged.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int;
    }
    let start = if clock == libc::CLOCK_REALTIME { CALENDAR_START } else { MONOTONIC_START };
    let seconds = now() / 1_000_000_000;
    let rest = now() % 1_000_000_000;
    // SAFETY: the caller provides a valid pointer.
    unsafe { *time = libc::timespec { tv_sec: start + seconds as i64, tv_nsec: rest as i64 } };
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    if !is_simulated() {
        // SAFETY: the arguments are passed on unchanged.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as isize;
    }
    // SAFETY: the caller provides a buffer of this length.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
    for chunk in bytes.chunks_mut(8) {
        let number = next_chance().to_le_bytes();
        chunk.copy_from_slice(&number[..chunk.len()]);
    }
    length as isize
}

/// Returns the next random number (SplitMix64).
fn next_chance() -> u64 {
    let state = CHANCE.get().wrapping_add(0x9E37_79B9_7F4A_7C15);
    CHANCE.set(state);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(
    poll: c_int,
    events: *mut libc::epoll_event,
    most: c_int,
    wait: c_int,
) -> c_int {
    let is_simulated = is_simulated();
    let real_wait = if is_simulated { 0 } else { wait };
    let no_mask = std::ptr::null::<c_void>();
    // SAFETY: the arguments are passed on unchanged, except for the timeout.
    let found =
        unsafe { libc::syscall(libc::SYS_epoll_pwait, poll, events, most, real_wait, no_mask, 8) }
            as c_int;
    if is_simulated {
        POLLS.set(POLLS.get() + 1);
        assert!(POLLS.get() < POLLS_MAX, "a task spins at {} ns", now());
        if found == 0 && wait != 0 {
            PARKED.set(Some(wait));
            if let Some(waker) = WAKER.take() {
                waker.wake();
            }
        }
    }
    found
}

#[unsafe(no_mangle)]
unsafe extern "C" fn open64(path: *const c_char, flags: c_int, mode: libc::mode_t) -> c_int {
    // SAFETY: the arguments are passed on unchanged; the path is a C string.
    unsafe {
        let real = || libc::syscall(libc::SYS_openat, libc::AT_FDCWD, path, flags, mode) as c_int;
        match simulated_path(path) {
            Some(path) => disk::open(path, flags, real).unwrap_or_else(fail),
            None => real(),
        }
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn close(file: c_int) -> c_int {
    if is_simulated() {
        disk::close(file);
    }
    // SAFETY: the argument is passed on unchanged.
    unsafe { libc::syscall(libc::SYS_close, file) as c_int }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn write(file: c_int, bytes: *const c_void, length: usize) -> isize {
    // SAFETY: the arguments are passed on unchanged, or with a smaller length.
    let real =
        |length: usize| unsafe { libc::syscall(libc::SYS_write, file, bytes, length) as isize };
    if !is_simulated() {
        return real(length);
    }
    disk::write(file, None, length, real).unwrap_or_else(|code| fail(code) as isize)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pwrite64(
    file: c_int,
    bytes: *const c_void,
    length: usize,
    offset: i64,
) -> isize {
    // SAFETY: the arguments are passed on unchanged, or with a smaller length.
    let real = |length: usize| unsafe {
        libc::syscall(libc::SYS_pwrite64, file, bytes, length, offset) as isize
    };
    if !is_simulated() {
        return real(length);
    }
    disk::write(file, u64::try_from(offset).ok(), length, real)
        .unwrap_or_else(|code| fail(code) as isize)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn ftruncate64(file: c_int, length: i64) -> c_int {
    // SAFETY: the arguments are passed on unchanged.
    let real = || unsafe { libc::syscall(libc::SYS_ftruncate, file, length) as c_int };
    if !is_simulated() {
        return real();
    }
    disk::truncate(file, u64::try_from(length).unwrap_or(0), real).unwrap_or_else(fail)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fsync(file: c_int) -> c_int {
    if is_simulated() && disk::has(file) {
        return disk::sync(file).map_or_else(fail, |()| 0);
    }
    // SAFETY: the argument is passed on unchanged.
    unsafe { libc::syscall(libc::SYS_fsync, file) as c_int }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fdatasync(file: c_int) -> c_int {
    if is_simulated() && disk::has(file) {
        return disk::sync(file).map_or_else(fail, |()| 0);
    }
    // SAFETY: the argument is passed on unchanged.
    unsafe { libc::syscall(libc::SYS_fdatasync, file) as c_int }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    // SAFETY: the arguments are passed on unchanged; both are C strings.
    unsafe {
        let real = || {
            libc::syscall(libc::SYS_renameat2, libc::AT_FDCWD, from, libc::AT_FDCWD, to, 0) as c_int
        };
        match (simulated_path(from), simulated_path(to)) {
            (Some(from), Some(to)) => disk::rename(from, to, real).unwrap_or_else(fail),
            _ => real(),
        }
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn unlink(path: *const c_char) -> c_int {
    // SAFETY: the argument is passed on unchanged and is a C string.
    unsafe {
        let real = || libc::syscall(libc::SYS_unlinkat, libc::AT_FDCWD, path, 0) as c_int;
        match simulated_path(path) {
            Some(path) => disk::remove(path, real).unwrap_or_else(fail),
            None => real(),
        }
    }
}

/// Opens a file for the simulation itself, bypassing the functions above.
pub fn open_untracked(path: &Path) -> Option<Handle> {
    let path = std::ffi::CString::new(path.as_os_str().as_bytes()).ok()?;
    let flags = libc::O_RDWR | libc::O_CLOEXEC;
    // SAFETY: the path is a C string that outlives the call.
    let file = unsafe { libc::syscall(libc::SYS_openat, libc::AT_FDCWD, path.as_ptr(), flags, 0) }
        as c_int;
    (file >= 0).then_some(Handle(file))
}

/// Closes a file opened by [`open_untracked`].
pub fn close_untracked(file: c_int) {
    // SAFETY: the calling handle owns the file descriptor.
    unsafe { libc::syscall(libc::SYS_close, file) };
}

/// Writes to a file, bypassing the functions above.
pub fn write_untracked(file: c_int, offset: u64, bytes: &[u8]) {
    // SAFETY: the buffer outlives the call.
    let done =
        unsafe { libc::syscall(libc::SYS_pwrite64, file, bytes.as_ptr(), bytes.len(), offset) };
    assert_eq!(done, bytes.len() as i64, "the disk below the simulation is full");
}

/// Sets the length of a file, bypassing the functions above.
pub fn truncate_untracked(file: c_int, length: u64) {
    // SAFETY: the call takes no pointers.
    unsafe { libc::syscall(libc::SYS_ftruncate, file, length) };
}

/// Returns the position of the next `write` to a file.
pub fn position(file: c_int) -> u64 {
    // SAFETY: the call takes no pointers.
    let position = unsafe { libc::lseek(file, 0, libc::SEEK_CUR) };
    u64::try_from(position).unwrap_or(0)
}
