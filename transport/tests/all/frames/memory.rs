//! Counts all allocations of the thread: the decoder must not reserve memory for lengths that are only claimed.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
};

use tidegate_transport::frame::{Decoder, read_frame};

use crate::frames::message::SampleMessage;

struct PeakAllocator;

thread_local! {
    static LARGEST: Cell<usize> = const { Cell::new(0) };
}

fn note(size: usize) {
    // This fails only while the thread is exiting, when nothing is being measured.
    let _ending = LARGEST.try_with(|largest| largest.set(largest.get().max(size)));
}

// SAFETY: every call is forwarded unchanged to the system's allocator; counting allocates nothing.
unsafe impl GlobalAlloc for PeakAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        note(layout.size());
        // SAFETY: the caller fulfils `alloc`'s contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn realloc(&self, old: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        note(size);
        // SAFETY: the caller fulfils `realloc`'s contract.
        unsafe { System.realloc(old, layout, size) }
    }

    unsafe fn dealloc(&self, old: *mut u8, layout: Layout) {
        // SAFETY: the caller fulfils `dealloc`'s contract.
        unsafe { System.dealloc(old, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: PeakAllocator = PeakAllocator;

fn largest_allocation(run: impl FnOnce()) -> usize {
    LARGEST.set(0);
    run();
    LARGEST.get()
}

fn framed(body: &[u8]) -> Vec<u8> {
    let mut frame = u32::try_from(body.len()).unwrap().to_be_bytes().to_vec();
    frame.extend_from_slice(body);
    frame
}

#[test]
fn claimed_frame_lengths_allocate_no_memory() {
    const MAX: usize = 64 << 20;
    let claims = [
        (MAX as u32).to_be_bytes().to_vec(),
        framed(b"\x81\xa5Table\xdd\x00\x0f\xff\xff"),
        framed(b"\x81\xa4Many\xdd\xff\xff\xff\xff"),
        framed(b"\x81\xa5Bytes\xc6\x7f\xff\xff\xff"),
        framed(b"\x81\xa5Start\x95\xdb\xff\xff\xff\xff"),
        framed(b"\xdf\xff\xff\xff\xff"),
    ];
    for claim in &claims {
        let peak = largest_allocation(|| {
            let mut decoder = Decoder::new(MAX);
            decoder.push(claim);
            assert!(!matches!(decoder.next::<SampleMessage>(), Ok(Some(_))));
        });
        assert!(peak < 4096, "allocated {peak} bytes at once for {claim:02x?}");
        let peak = largest_allocation(|| assert!(read_frame::<SampleMessage>(&claim[..], MAX).is_err()));
        assert!(peak <= 64 << 10, "allocated {peak} bytes at once for {claim:02x?}");
    }
}
