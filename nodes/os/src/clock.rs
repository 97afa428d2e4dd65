//! The boot clock.

use rustix::time::{ClockId, clock_gettime};

/// The boot clock in microseconds. It is the same for all processes, and goes on while the machine sleeps. The kernel records
/// the start of processes by it.
pub fn boot_us() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    now.tv_sec as u64 * 1_000_000 + now.tv_nsec as u64 / 1_000
}
