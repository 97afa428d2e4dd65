//! The same allocator as in `tidegate`, which also counts allocated memory here.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

thread_local! {
    static ALLOCATED: Cell<u64> = const { Cell::new(0) };
}

/// The bytes that this thread has allocated, minus those that it has freed. Only differences between two
/// calls are meaningful.
pub(crate) fn allocated_bytes() -> u64 {
    ALLOCATED.get()
}

/// Counts each thread separately, because a shared counter would be slower than the allocator.
struct CountingAllocator;

impl CountingAllocator {
    fn count(given: usize, returned: usize) {
        ALLOCATED.set(ALLOCATED.get().wrapping_add(given as u64).wrapping_sub(returned as u64));
    }
}

// SAFETY: every call is forwarded to mimalloc; the counter allocates nothing, since it needs neither initialisation nor
// cleanup.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        CountingAllocator::count(layout.size(), 0);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        CountingAllocator::count(0, layout.size());
        // SAFETY: the caller upholds the contract of `GlobalAlloc::dealloc`.
        unsafe { MiMalloc.dealloc(pointer, layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        CountingAllocator::count(layout.size(), 0);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc_zeroed`.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        CountingAllocator::count(size, layout.size());
        // SAFETY: the caller upholds the contract of `GlobalAlloc::realloc`.
        unsafe { MiMalloc.realloc(pointer, layout, size) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_allocations_are_counted() {
        let before = allocated_bytes();
        let mut kept = Vec::<u64>::with_capacity(1000);
        assert_eq!(allocated_bytes() - before, 8000);
        kept.reserve_exact(2000);
        assert_eq!(allocated_bytes() - before, 16_000);
        drop(kept);
        assert_eq!(allocated_bytes(), before);
    }
}
