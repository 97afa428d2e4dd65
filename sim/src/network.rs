//! The simulated network, which decides whether and when a message arrives.
//!
//! `toss` may lose, duplicate and reorder messages, and is used for those that the protocols must be able to lose.
//! `carry` keeps the order and loses nothing while its path is open; its caller breaks the connection when the path
//! stays closed.

mod blocks;
mod congestion;
mod host;

pub use blocks::Block;
pub use congestion::Congestion;
pub use host::{HostSet, SimulatedHost};

use blocks::Blocks;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

/// The delays and fault rates of all network paths. Rates are in millionths, and apply to the messages that are sent
/// with `toss`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quality {
    /// Each message takes at least this long.
    pub delay_min: Micros,
    /// Mean of the additional delay, which is exponentially distributed.
    pub delay_mean: Micros,
    /// Rate of tossed messages that are lost.
    pub loss: u32,
    /// Rate of tossed messages that arrive twice.
    pub duplicate: u32,
    /// Rate of tossed messages that may arrive out of order.
    pub reorder: u32,
    /// The maximum number of tossed messages in flight on one path; further ones are lost. `None` means no limit.
    pub queue: Option<usize>,
}

/// Arrival times of a tossed message: none, one or two.
pub type Arrivals = [Option<Micros>; 2];

#[derive(Debug)]
pub struct SimulatedNetwork {
    quality: Quality,
    random: Random,
    blocks: Blocks,
    /// The hosts whose messages never arrive.
    silenced: HostSet,
    /// The hosts that never receive a message.
    unreachable: HostSet,
    /// The slow paths, each with its slowdown factor and the number of the fault.
    slow: BTreeMap<(SimulatedHost, SimulatedHost), (u32, u32)>,
    /// The clogged paths, each with the end of the clog and the number of the fault.
    clogged: BTreeMap<(SimulatedHost, SimulatedHost), (Micros, u32)>,
    congestion: Option<Congestion>,
    /// The time until which each congested path is occupied.
    busy_until: BTreeMap<(SimulatedHost, SimulatedHost), Micros>,
    last: BTreeMap<(SimulatedHost, SimulatedHost), Micros>,
    /// The arrival times of the messages in flight on each path. Tracked only if queues are limited.
    under_way: BTreeMap<(SimulatedHost, SimulatedHost), Vec<Micros>>,
    tally: NetworkTally,
    /// The numbers of the faults that have stopped or delayed a message.
    effective_faults: RefCell<BTreeSet<u32>>,
}

/// Counts of what happened to tossed messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetworkTally {
    pub lost: u64,
    pub doubled: u64,
    pub overtaken: u64,
    /// The number of messages that were lost because a queue was full.
    pub overflowed: u64,
}

impl SimulatedNetwork {
    /// Creates a network whose only faults are those in `quality`.
    pub fn new(quality: Quality, random: Random) -> SimulatedNetwork {
        SimulatedNetwork {
            quality,
            random,
            blocks: Blocks::default(),
            silenced: HostSet::new(),
            unreachable: HostSet::new(),
            slow: BTreeMap::new(),
            clogged: BTreeMap::new(),
            congestion: None,
            busy_until: BTreeMap::new(),
            last: BTreeMap::new(),
            under_way: BTreeMap::new(),
            tally: NetworkTally::default(),
            effective_faults: RefCell::default(),
        }
    }

    /// Sends a message that may be lost, duplicated or reordered, and returns its arrival times.
    pub fn toss(&mut self, now: Micros, from: SimulatedHost, to: SimulatedHost) -> Arrivals {
        if !self.is_open(from, to) {
            return [None, None];
        }
        if self.random.chance(self.quality.loss) {
            self.tally.lost += 1;
            return [None, None];
        }
        if self.is_full(now, from, to) {
            self.tally.overflowed += 1;
            return [None, None];
        }
        let arrival = self.draw_arrival(now, from, to);
        let last = self.last.entry((from, to)).or_default();
        let at = if self.random.chance(self.quality.reorder) { arrival } else { arrival.max(*last) };
        self.tally.overtaken += u64::from(at < *last);
        *last = at.max(*last);
        let twice = self.random.chance(self.quality.duplicate);
        self.tally.doubled += u64::from(twice);
        let again = twice.then(|| self.draw_arrival(at, from, to));
        if self.quality.queue.is_some() {
            self.under_way.entry((from, to)).or_default().extend([Some(at), again].into_iter().flatten());
        }
        [Some(at), again]
    }

    fn is_full(&mut self, now: Micros, from: SimulatedHost, to: SimulatedHost) -> bool {
        let Some(max) = self.quality.queue else { return false };
        let Some(under_way) = self.under_way.get_mut(&(from, to)) else { return false };
        under_way.retain(|at| *at > now);
        under_way.len() >= max
    }

    /// Returns when a message arrives on an ordered connection. The path must be open. `last` is the latest
    /// arrival on this connection.
    pub fn carry(
        &mut self,
        now: Micros,
        from: SimulatedHost,
        to: SimulatedHost,
        last: &mut Micros,
    ) -> Micros {
        *last = self.draw_arrival(now, from, to).max(*last);
        *last
    }

    /// Returns `true` if messages get through from `from` to `to`.
    pub fn is_open(&self, from: SimulatedHost, to: SimulatedHost) -> bool {
        let block = self.blocks.stop(from, to);
        self.effective_faults.borrow_mut().extend(block);
        block.is_none() && !self.silenced.contains(&from) && !self.unreachable.contains(&to)
    }

    /// Returns whether a fault cuts the path between two hosts in either direction. The fault does not count as effective.
    pub fn is_cut(&self, one: SimulatedHost, other: SimulatedHost) -> bool {
        self.blocks.stop(one, other).or(self.blocks.stop(other, one)).is_some()
    }

    /// Returns whether the path between two hosts is so slow that heartbeats alone may fill its queue.
    pub fn is_jammed(&self, one: SimulatedHost, other: SimulatedHost) -> bool {
        let is_slow = [(one, other), (other, one)].iter().any(|path| self.slow.contains_key(path));
        self.quality.queue.is_some() && (is_slow || self.congestion.is_some())
    }

    fn draw_arrival(&mut self, now: Micros, from: SimulatedHost, to: SimulatedHost) -> Micros {
        let Quality { delay_min, delay_mean, .. } = self.quality;
        let mut delay = delay_min.0 + self.random.exponential(delay_mean.0);
        if let Some((times, number)) = self.slow.get(&(from, to)) {
            delay = delay.saturating_mul(u64::from(*times));
            self.effective_faults.get_mut().insert(*number);
        }
        if let Some(congestion) = self.congestion {
            delay = delay
                .saturating_add(congestion.enqueue(now, self.busy_until.entry((from, to)).or_default()).0);
        }
        let arrival = now.after(Micros(delay));
        match self.clogged.get(&(from, to)) {
            Some((until, number)) if *until > now => {
                self.effective_faults.get_mut().insert(*number);
                until.after(Micros(delay))
            }
            _ => arrival,
        }
    }

    /// Blocks paths until `unblock` is called with the same number.
    pub fn block(&mut self, number: u32, block: Block) {
        self.blocks.add(number, block);
    }

    /// Lifts the block with this `number`. Returns `false` if there was none.
    pub fn unblock(&mut self, number: u32) -> bool {
        self.blocks.lift(number)
    }

    /// Permanently drops all messages from `host`. Unlike a [`Block`], this also covers hosts that start later.
    pub fn block_all_from(&mut self, host: SimulatedHost) {
        self.silenced.insert(host);
    }

    /// Permanently drops all messages to `host`. Unlike a [`Block`], this also covers hosts that start later.
    pub fn block_all_to(&mut self, host: SimulatedHost) {
        self.unreachable.insert(host);
    }

    /// Ends every [`Block`], clog and slowdown between the hosts in `among`.
    pub fn heal(&mut self, among: &HostSet) {
        self.blocks.spare(among);
        self.slow.retain(|(from, to), _| !(among.contains(from) && among.contains(to)));
        self.clogged.retain(|(from, to), _| !(among.contains(from) && among.contains(to)));
    }

    /// Ends random loss, duplication and reordering, congestion, and the limit on queues.
    pub fn end_faults(&mut self) {
        self.congestion = None;
        self.quality = Quality { loss: 0, duplicate: 0, reorder: 0, queue: None, ..self.quality };
    }

    /// Holds back the messages from `from` to `to` until `until`. `number` identifies the fault.
    pub fn clog(&mut self, number: u32, from: SimulatedHost, to: SimulatedHost, until: Micros) {
        self.clogged.insert((from, to), (until, number));
    }

    /// Makes all paths long and narrow; `None` restores them.
    pub fn congest(&mut self, congestion: Option<Congestion>) {
        self.congestion = congestion;
    }

    /// Slows a path down by a factor; 1 restores its speed.
    pub fn slow(&mut self, number: u32, from: SimulatedHost, to: SimulatedHost, times: u32) {
        match times {
            0 | 1 => self.slow.remove(&(from, to)),
            times => self.slow.insert((from, to), (times, number)),
        };
    }

    pub fn tally(&self) -> NetworkTally {
        self.tally
    }

    /// Returns the numbers of the faults that stopped or delayed a message since the last call.
    pub fn take_effective_faults(&mut self) -> BTreeSet<u32> {
        self.effective_faults.take()
    }

    /// Returns the maximum number of tossed messages that a path, or a paused controller, holds. `None` means no limit.
    pub fn queue(&self) -> Option<usize> {
        self.quality.queue
    }
}

#[cfg(test)]
mod tests;
