//! Paths that are long and narrow, so that messages queue in a buffer.

use tidegate_sim_base::{Micros, Random};

/// The longest time for one direction, so that a round trip takes up to a second.
const MAX_ONE_WAY: u64 = 500_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Congestion {
    /// The time that a message travels once it has left the buffer.
    delay: Micros,
    /// The time for which a message occupies the path.
    per_message: Micros,
    /// The longest wait in the buffer.
    buffer: Micros,
}

impl Congestion {
    pub fn draw(random: &mut Random) -> Congestion {
        let delay = random.between(0..=MAX_ONE_WAY);
        let per_message = Micros(random.scale(100..=60_000));
        Congestion { delay: Micros(delay), per_message, buffer: Micros(MAX_ONE_WAY - delay) }
    }

    /// Returns the additional delay of a message that is sent at `now`, on a path that is occupied until `busy_until`.
    pub(super) fn enqueue(self, now: Micros, busy_until: &mut Micros) -> Micros {
        let wait = busy_until.since(now).after(self.per_message).min(self.buffer);
        *busy_until = now.after(wait);
        wait.after(self.delay)
    }
}
