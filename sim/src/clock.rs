//! The clocks of simulated hosts, which differ from virtual time.

use tidegate_scheduler::time::{Millis, Moment, WallMicros};
use tidegate_sim_base::Micros;

/// The rate of an exact clock, in millionths.
pub const TRUE_RATE: u64 = 1_000_000;
/// The wall time at which every simulation starts, in microseconds since 1970. It is five minutes before midnight UTC,
/// so that each simulation sees a day end.
const WALL_BEGINS: u64 = 1_700_006_100_000_000;

/// Returns what a correct wall clock shows at the virtual time `now`.
pub(crate) fn read_true_wall(now: Micros) -> WallMicros {
    WallMicros(WALL_BEGINS + now.0)
}

/// The clocks of one host: a monotonic clock that may run fast or slow, and a wall clock that may also jump.
#[derive(Clone, Debug)]
pub struct HostClock {
    rate: u64,
    /// The virtual time since which `rate` has applied. `shown` is the reading of the monotonic clock at that time, in
    /// microseconds.
    since: Micros,
    shown: u64,
    wall_offset: i64,
}

impl HostClock {
    /// Starts the clocks at `now`, with `rate` in millionths of the true rate.
    pub fn start(now: Micros, rate: u64) -> HostClock {
        HostClock { rate, since: now, shown: 0, wall_offset: 0 }
    }

    /// Reads both clocks.
    pub fn moment(&self, now: Micros) -> Moment {
        let shown = self.read_at(now);
        let wall = read_true_wall(now).0.saturating_add_signed(self.wall_offset);
        Moment { elapsed: Millis(shown / 1000), wall: WallMicros(wall) }
    }

    fn read_at(&self, now: Micros) -> u64 {
        self.shown
            + (u128::from(now.since(self.since).0) * u128::from(self.rate) / u128::from(TRUE_RATE)) as u64
    }

    /// Returns the first virtual time at which the monotonic clock shows `elapsed`.
    pub fn time_at(&self, elapsed: Millis) -> Micros {
        let missing = u128::from(elapsed.0.saturating_mul(1000).saturating_sub(self.shown));
        let span = (missing * u128::from(TRUE_RATE)).div_ceil(u128::from(self.rate.max(1)));
        self.since.after(Micros(u64::try_from(span).unwrap_or(u64::MAX)))
    }

    /// Changes the rate from `now` on, in millionths.
    pub fn set_rate(&mut self, now: Micros, rate: u64) {
        self.shown = self.read_at(now);
        self.since = now;
        self.rate = rate;
    }

    /// Moves the wall clock forward or back.
    pub fn jump_wall(&mut self, micros: i64) {
        self.wall_offset = self.wall_offset.saturating_add(micros);
    }

    /// Resets the monotonic clock to 0, as a restart of the process does. The wall clock is not affected.
    pub fn restart(&mut self, now: Micros) {
        self.shown = 0;
        self.since = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drifting_clock_follows_its_rate_and_never_goes_back() {
        let mut clock = HostClock::start(Micros::seconds(5), 2 * TRUE_RATE);
        assert_eq!(clock.moment(Micros::seconds(6)).elapsed, Millis(2000));
        clock.set_rate(Micros::seconds(6), TRUE_RATE / 2);
        assert_eq!(clock.moment(Micros::seconds(6)).elapsed, Millis(2000));
        assert_eq!(clock.moment(Micros::seconds(8)).elapsed, Millis(3000));
    }

    #[test]
    fn a_clock_reading_converts_to_the_first_time_that_shows_it() {
        for rate in [TRUE_RATE, 3 * TRUE_RATE / 2, TRUE_RATE / 3, TRUE_RATE + 37] {
            let clock = HostClock::start(Micros(123_457), rate);
            for elapsed in [0, 1, 50, 399, 10_007] {
                let at = clock.time_at(Millis(elapsed));
                assert!(clock.moment(at).elapsed >= Millis(elapsed));
                assert!(elapsed == 0 || clock.moment(Micros(at.0 - 2)).elapsed < Millis(elapsed));
            }
        }
    }

    #[test]
    fn a_jump_of_the_wall_clock_does_not_move_the_monotonic_clock() {
        let mut clock = HostClock::start(Micros(0), TRUE_RATE);
        let before = clock.moment(Micros::seconds(1));
        clock.jump_wall(-3_600_000_000);
        let after = clock.moment(Micros::seconds(1));
        assert_eq!(before.elapsed, after.elapsed);
        assert_eq!(before.wall.0 - after.wall.0, 3_600_000_000);
    }
}
