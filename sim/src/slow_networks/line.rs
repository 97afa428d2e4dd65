//! One direction of a connection between two controllers, which delays messages but loses and reorders none.

use std::collections::VecDeque;
use tidegate_scheduler::consensus::PeerMessage;
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Random;

/// The longest round trip that the manual supports, including the time in buffers.
const MAX_ROUND_TRIP: u64 = 1000;
/// The time in which a large transfer fills a buffer, before a loss makes it back off.
const FILL_TIME: u64 = 4000;
/// The size of a message without its entries, in bytes.
const HEADER_BYTES: u64 = 100;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LineQuality {
    delay: Millis,
    /// The longest wait behind a large transfer that shares the line.
    buffer: Millis,
    /// The bytes that pass in a millisecond, or `None` for no limit.
    width: Option<u64>,
    /// The rate of packets that must be sent again, in millionths.
    loss: u32,
}

impl LineQuality {
    /// Draws a line on which a round trip takes at most as long as the manual supports.
    pub(super) fn draw_slow(random: &mut Random) -> LineQuality {
        let one_way =
            if random.flip() { MAX_ROUND_TRIP / 2 } else { random.between(50..=MAX_ROUND_TRIP / 2) };
        let is_narrow = random.flip();
        let buffer = if is_narrow { random.between(0..=one_way) } else { 0 };
        LineQuality {
            delay: Millis(one_way - buffer),
            buffer: Millis(buffer),
            width: is_narrow.then(|| random.scale(30..=1000)),
            loss: if random.flip() { 10_000 } else { 0 },
        }
    }

    /// Returns a line like this one to a place that may be nearer.
    pub(super) fn shorten(self, random: &mut Random) -> LineQuality {
        LineQuality { delay: Millis(random.between(0..=self.delay.0)), ..self }
    }
}

#[derive(Default)]
pub(super) struct Line {
    pub(super) quality: LineQuality,
    /// The time at which the last message has passed the narrow part.
    free_at: Millis,
    /// The messages on their way, each with its earliest arrival.
    messages: VecDeque<(Millis, PeerMessage)>,
}

impl Line {
    pub(super) fn send(&mut self, now: Millis, message: PeerMessage, random: &mut Random) {
        let LineQuality { delay, buffer, width, loss } = self.quality;
        let bytes = HEADER_BYTES + message.entries.iter().map(|entry| entry.data.len() as u64).sum::<u64>();
        self.free_at = self.free_at.max(now).after(Millis(width.map_or(0, |width| bytes / width)));
        let queued = buffer.0 / 2 + buffer.0 * (now.0 % FILL_TIME) / (2 * FILL_TIME);
        let one_way = delay.0 + queued;
        // The sender learns of a loss after a round trip, and later messages wait for the repeated one.
        let trips = if random.chance(loss) { 3 } else { 1 };
        self.messages.push_back((self.free_at.after(Millis(trips * one_way)), message));
    }

    pub(super) fn receive(&mut self, now: Millis) -> Option<PeerMessage> {
        self.messages.pop_front_if(|(at, _)| *at <= now).map(|(_, message)| message)
    }
}
