//! Simulates controllers whose disks are slow or hang, on a perfect network, and checks which controller is leader.
//!
//! In the main simulation other faults cause elections too, so it cannot show that a slow disk causes none.

use crate::verdict::SimulationVerdict;
use std::collections::VecDeque;
use tidegate_scheduler::consensus::{PeerMessage, Restored};
use tidegate_scheduler::time::{Millis, Moment, WallMicros};
use tidegate_scheduler::{Core, Effect, Input, Limits, Loaded, Member, State};
use tidegate_sim_base::Random;

const TICK: Millis = Millis(10);
/// The leader is given an entry to write at this interval.
const WRITE_EVERY: Millis = Millis(500);
const FAST_SYNC: Millis = Millis(0);
/// The duration of a sync that is overdue but does finish.
const OVERDUE_SYNC: Millis = Millis::seconds(7);

struct DiskWorld {
    now: Millis,
    controllers: Vec<TimedController>,
    messages: VecDeque<PeerMessage>,
    /// If set, the duration of a sync on whichever controller is leader.
    leaders_sync: Option<Millis>,
}

struct TimedController {
    core: Core,
    sync: Millis,
    /// The end of the sync in progress, and the number of its last write.
    syncing: Option<(Millis, u64)>,
    /// The number of the last write that waits for the next sync, if any.
    waiting: Option<u64>,
}

/// Simulates one scenario of slow or hanging disks, which `seed` selects.
pub fn simulate_slow_disks(seed: u64) -> SimulationVerdict {
    let mut random = Random::stream(seed, "slow disks");
    let mut world = DiskWorld::new(if random.flip() { 3 } else { 5 });
    let played = match random.below(4) {
        0 => world.play_slow_election(&mut random),
        1 => world.play_slow_disks(&mut random),
        2 => world.play_hung_leader(),
        _ => world.play_load_on_leader(),
    };
    played.err().unwrap_or(SimulationVerdict::Kept)
}

impl DiskWorld {
    fn new(count: u64) -> DiskWorld {
        let founders: Vec<u64> = (1..=count).collect();
        let start = |id: &u64| {
            let member = Member { id: *id, founders: founders.clone() };
            let loaded = Loaded::of(State::founded(&founders));
            let core =
                Core::new(&member, loaded, Restored::default(), Limits::default(), to_moment(Millis(0)));
            let core = core.expect("a core starts from an empty disk");
            TimedController { core, sync: FAST_SYNC, syncing: None, waiting: None }
        };
        let controllers = founders.iter().map(start).collect();
        DiskWorld { now: Millis(0), controllers, messages: VecDeque::new(), leaders_sync: None }
    }

    /// Checks that controllers with slow disks elect a leader that stays.
    fn play_slow_election(&mut self, random: &mut Random) -> Result<(), SimulationVerdict> {
        self.slow_down(random);
        for _ in 0..8 {
            if self.check_steady(Millis::seconds(15)).is_ok() {
                return Ok(());
            }
        }
        Err(to_stuck(format!("slow disks elect: no leader stays, and the term is {}", self.term())))
    }

    /// Checks that a leader stays when disks become slow.
    fn play_slow_disks(&mut self, random: &mut Random) -> Result<(), SimulationVerdict> {
        self.run(Millis::seconds(2));
        self.slow_down(random);
        self.check_steady(Millis::seconds(15))
    }

    /// Checks that the other controllers elect a new leader and continue when the leader's disk hangs.
    fn play_hung_leader(&mut self) -> Result<(), SimulationVerdict> {
        self.run(Millis::seconds(2));
        let hung = self
            .find_leader()
            .ok_or_else(|| to_stuck("hung disks are left: no controller leads at first"))?;
        self.controllers[hung].sync = Millis::seconds(3600);
        self.run(Millis::seconds(8));
        if self.find_leader().is_none_or(|leader| leader == hung) {
            return Err(to_stuck("hung disks are left: no controller with a working disk leads"));
        }
        self.check_steady(Millis::seconds(15))
    }

    /// Checks that elections come to an end although each new leader's disk becomes slow.
    fn play_load_on_leader(&mut self) -> Result<(), SimulationVerdict> {
        self.run(Millis::seconds(2));
        self.leaders_sync = Some(OVERDUE_SYNC);
        // Each controller may step down once.
        self.run(Millis::seconds(8 * self.controllers.len() as u64));
        self.check_steady(Millis::seconds(20))
    }

    fn slow_down(&mut self, random: &mut Random) {
        for controller in &mut self.controllers {
            controller.sync =
                if random.below(4) == 0 { FAST_SYNC } else { Millis(random.between(500..=4000)) };
        }
    }

    /// Runs for `span`, and checks that entries are applied and no election takes place.
    fn check_steady(&mut self, span: Millis) -> Result<(), SimulationVerdict> {
        let (term, applied) = (self.term(), self.applied());
        self.run(span);
        if self.term() != term || self.find_leader().is_none() {
            return Err(to_stuck(format!(
                "slow disks keep their leader: that of term {term} has not lasted {span}"
            )));
        }
        if self.applied() == applied {
            return Err(to_stuck(format!("slow disks make progress: no entry was applied in {span}")));
        }
        Ok(())
    }

    fn term(&self) -> u64 {
        self.controllers.iter().map(|controller| controller.core.term()).max().unwrap_or(0)
    }

    fn applied(&self) -> u64 {
        self.controllers.iter().map(|controller| controller.core.state().applied()).max().unwrap_or(0)
    }

    fn find_leader(&self) -> Option<usize> {
        self.controllers.iter().position(|controller| controller.core.is_leading())
    }

    fn run(&mut self, span: Millis) {
        let end = self.now.after(span);
        while self.now < end {
            self.now = self.now.after(TICK);
            for at in 0..self.controllers.len() {
                let now = self.now;
                if let Some((_, number)) = self.controllers[at].syncing.take_if(|(end, _)| *end <= now) {
                    self.step(at, Input::Persisted { number });
                }
                if now.0.is_multiple_of(WRITE_EVERY.0) {
                    self.step(at, Input::ProbeDisk);
                } else if self.controllers[at].core.next_wakeup().is_some_and(|due| due <= now) {
                    self.step(at, Input::Wake);
                }
            }
            while let Some(message) = self.messages.pop_front() {
                self.step(message.to as usize - 1, Input::Peer { message: Box::new(message) });
            }
        }
    }

    fn step(&mut self, at: usize, input: Input) {
        let controller = &mut self.controllers[at];
        controller.core.step(to_moment(self.now), input);
        while let Some(effect) = controller.core.poll_effect() {
            match effect {
                Effect::Persist(persist) if persist.must_sync => controller.waiting = Some(persist.number),
                Effect::SendPeer { message, .. } => self.messages.push_back(*message),
                // This scenario checks only which controller leads, so the other effects need no response.
                Effect::Persist(_)
                | Effect::SendSnapshot { .. }
                | Effect::Lead { .. }
                | Effect::Follow
                | Effect::Members
                | Effect::Installed { .. }
                | Effect::Removed
                | Effect::Unsupported(_)
                | Effect::Unreadable { .. }
                | Effect::Readable { .. }
                | Effect::SendWorker { .. }
                | Effect::Provision { .. }
                | Effect::Release { .. }
                | Effect::Reply { .. }
                | Effect::Record(_)
                | Effect::Snapshot { .. }
                | Effect::Compact { .. } => {}
            }
        }
        if controller.syncing.is_none() {
            let leads = controller.core.leader() == Some(controller.core.id());
            let sync = self.leaders_sync.filter(|_| leads).unwrap_or(controller.sync);
            controller.syncing = controller.waiting.take().map(|number| (self.now.after(sync), number));
        }
    }
}

fn to_moment(elapsed: Millis) -> Moment {
    Moment { elapsed, wall: WallMicros(elapsed.0 * 1000) }
}

fn to_stuck(what: impl Into<String>) -> SimulationVerdict {
    SimulationVerdict::Stuck { what: vec![what.into()] }
}
