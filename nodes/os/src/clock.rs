//! The boot clock.

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// The boot clock in microseconds. It is the same for all processes, and goes on while the machine sleeps. The kernel records
/// the start of processes by it.
pub fn boot_us() -> u64 {
    read_us(ClockId::Boottime)
}

/// How long the machine has slept since it booted. An `Instant` stands still meanwhile.
pub fn time_asleep() -> Duration {
    Duration::from_micros(boot_us().saturating_sub(read_us(ClockId::Monotonic)))
}

fn read_us(clock: ClockId) -> u64 {
    let now = clock_gettime(clock);
    now.tv_sec as u64 * 1_000_000 + now.tv_nsec as u64 / 1_000
}
