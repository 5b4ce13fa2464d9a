//! Allocator that records the stack of about one allocation per [`SAMPLE_BYTES`] bytes.
//!
//! The system allocator returns addresses that are multiples of 16. Sampled blocks are shifted by 8 bytes, so that they
//! can be recognized when they are freed, without a lookup for other blocks.
#![expect(unsafe_code, reason = "an allocator is unsafe by nature")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use super::stack::Stack;

/// Average number of bytes that a thread allocates between two samples.
pub const SAMPLE_BYTES: usize = 512 << 10;
/// Offset of a sampled block from the address returned by the system.
const SHIFT: usize = 8;
/// Alignment of the system allocator.
const ALIGN: usize = 16;
/// Value that disables sampling on a thread.
const NEVER: isize = isize::MAX;

thread_local! {
    /// Bytes until the next sample.
    static LEFT: Cell<isize> = const { Cell::new(SAMPLE_BYTES as isize) };
}

struct Block {
    size: usize,
    stack: Vec<u64>,
}

/// Live sampled blocks by address.
static BLOCKS: Mutex<BTreeMap<usize, Block>> = Mutex::new(BTreeMap::new());

/// System allocator with sampling.
pub struct SamplingAllocator;

/// Stops sampling on this thread. Commands that serve no profiles save a megabyte of tables for reading stacks.
pub fn exclude_this_thread() {
    LEFT.set(NEVER);
}

/// Counts allocated bytes. Returns whether to sample this allocation.
#[inline]
fn is_due(size: usize, align: usize) -> bool {
    let left = LEFT.with(|left| {
        left.set(left.get().wrapping_sub(size as isize));
        left.get()
    });
    left < 0 && align <= SHIFT
}

#[inline]
fn is_remembered(pointer: *mut u8) -> bool {
    !(pointer as usize).is_multiple_of(ALIGN)
}

/// Returns the system's layout of a sampled block.
fn shifted(size: usize) -> Layout {
    // SAFETY: 16 is a power of two, and a size near the limit is refused by the system.
    unsafe { Layout::from_size_align_unchecked(size.saturating_add(ALIGN), ALIGN) }
}

/// Accesses the sampled blocks with sampling disabled on this thread.
fn with_blocks<T>(work: impl FnOnce(&mut BTreeMap<usize, Block>) -> T) -> T {
    let before = LEFT.with(|left| left.replace(NEVER));
    let result = work(&mut BLOCKS.lock().unwrap_or_else(PoisonError::into_inner));
    LEFT.with(|left| left.set(before));
    result
}

/// Records a block from the system and returns the address for the program.
fn remember(block: *mut u8, size: usize) -> *mut u8 {
    if block.is_null() {
        return block;
    }
    let pointer = block.wrapping_add(SHIFT);
    with_blocks(|blocks| blocks.insert(pointer as usize, Block { size, stack: Stack::take().frames().to_vec() }));
    // Vary the distance, so that a loop cannot always allocate between two samples.
    let distance = SAMPLE_BYTES / 2 + (pointer as usize / ALIGN).wrapping_mul(0x9E37_79B9) % SAMPLE_BYTES;
    LEFT.with(|left| left.set(distance as isize));
    pointer
}

/// Removes a block and returns the address for the system.
fn forget(pointer: *mut u8) -> *mut u8 {
    drop(with_blocks(|blocks| blocks.remove(&(pointer as usize))));
    pointer.wrapping_sub(SHIFT)
}

#[cold]
unsafe fn alloc_remembered(size: usize) -> *mut u8 {
    // SAFETY: the size is not 0.
    remember(unsafe { System.alloc(shifted(size)) }, size)
}

#[cold]
unsafe fn alloc_zeroed_remembered(size: usize) -> *mut u8 {
    // SAFETY: the size is not 0.
    remember(unsafe { System.alloc_zeroed(shifted(size)) }, size)
}

#[cold]
unsafe fn dealloc_remembered(pointer: *mut u8, layout: Layout) {
    // SAFETY: the block was allocated with this layout.
    unsafe { System.dealloc(forget(pointer), shifted(layout.size())) }
}

/// Reallocates a block if it or its replacement is sampled.
#[cold]
unsafe fn realloc_remembered(pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
    // SAFETY: the caller upholds the contract of `realloc`; both blocks are at least as large as the copied data.
    unsafe {
        if is_remembered(pointer) && size >= SAMPLE_BYTES {
            let block = System.realloc(forget(pointer), shifted(layout.size()), shifted(size).size());
            return remember(block, size);
        }
        let new = SamplingAllocator.alloc(Layout::from_size_align_unchecked(size, layout.align()));
        if !new.is_null() {
            std::ptr::copy_nonoverlapping(pointer, new, layout.size().min(size));
            SamplingAllocator.dealloc(pointer, layout);
        }
        new
    }
}

// SAFETY: every block is allocated by `System` and returned to it with the same layout.
unsafe impl GlobalAlloc for SamplingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of this method.
        unsafe {
            match is_due(layout.size(), layout.align()) {
                true => alloc_remembered(layout.size()),
                false => System.alloc(layout),
            }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of this method.
        unsafe {
            match is_due(layout.size(), layout.align()) {
                true => alloc_zeroed_remembered(layout.size()),
                false => System.alloc_zeroed(layout),
            }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of this method.
        unsafe {
            match is_remembered(pointer) {
                true => dealloc_remembered(pointer, layout),
                false => System.dealloc(pointer, layout),
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let is_due = is_due(size.saturating_sub(layout.size()), layout.align());
        // SAFETY: the caller upholds the contract of this method.
        unsafe {
            match is_due || is_remembered(pointer) {
                true => realloc_remembered(pointer, layout, size),
                false => System.realloc(pointer, layout, size),
            }
        }
    }
}

/// Returns the stacks (innermost frame first) and sizes of the live sampled blocks.
#[must_use]
pub fn live() -> Vec<(Vec<u64>, usize)> {
    with_blocks(|blocks| blocks.values().map(|block| (block.stack.clone(), block.size)).collect())
}
