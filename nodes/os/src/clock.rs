//! Reads the boot clock, which includes the time for which the machine was suspended.

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Returns the time of the boot clock in microseconds. This clock is the same for all processes, and keeps running
/// while the machine is suspended. The kernel uses it for the start times of processes.
pub fn boot_us() -> u64 {
    read_us(ClockId::Boottime)
}

/// Returns how long the machine has been suspended since it booted. An `Instant` does not advance during that time.
pub fn time_asleep() -> Duration {
    Duration::from_micros(boot_us().saturating_sub(read_us(ClockId::Monotonic)))
}

fn read_us(clock: ClockId) -> u64 {
    let now = clock_gettime(clock);
    now.tv_sec as u64 * 1_000_000 + now.tv_nsec as u64 / 1_000
}
