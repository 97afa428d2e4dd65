//! Simulates a week of training runs on 100 nodes, one of which makes runs hang, and measures how much of the runs'
//! time is work that is kept.
//!
//! The real core makes the decisions. The main simulation covers faults of controllers and links, so here there is one
//! controller, nodes send no heartbeats, and time jumps from event to event.

mod trainings;

use crate::quiet_cluster::QuietCluster;
use std::collections::BTreeMap;
use tidegate_scheduler::event::{NodeChange, What};
use tidegate_scheduler::ids::{Fence, NodeId, RunId};
use tidegate_scheduler::message::{End, FromWorker};
use tidegate_scheduler::stall::{StallAction, StallKind, StallReport, StallRule};
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::{Micros, Random};
use trainings::{HOUR, MINUTE, SimulatedTraining, TrainingFate};

const NODES: u32 = 100;
/// The target demand in nodes. Users submit another run whenever their open runs need fewer nodes than this.
const DEMAND: u32 = 88;
const WEEK: Millis = Millis(7 * 24 * HOUR);
/// The duration of a stall after which agents report it, and after which the stall rule applies.
const STALL_AFTER: Millis = Millis(30 * MINUTE);
/// The mean time until a run's owner notices that it hangs, in milliseconds.
const OWNER_LOOKS: u64 = 12 * HOUR;

/// How the cluster handles stalled runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StallHandling {
    /// Agents do not report stalls.
    Unnoticed,
    /// Stalls are reported and count against nodes, but only owners restart runs.
    Reported,
    /// Stalls are reported, and the pool also has a rule that restarts stalled runs.
    Restarted,
}

/// The result of a week. Times of runs are in node-milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GoodputWeek {
    /// The time for which runs held nodes.
    pub held: u64,
    /// The part of `held` that was work, and was completed or saved.
    pub kept: u64,
    /// The part of `held` during which runs hung.
    pub stalled: u64,
    pub attempts: u64,
    /// The time at which the bad node was quarantined, or `None` if it never was.
    pub found_after: Option<Millis>,
    /// The reason of each quarantine of a healthy node.
    pub false_quarantines: Vec<String>,
}

/// The current attempt of a run.
struct TrainingAttempt {
    members: Vec<(NodeId, Fence)>,
    started: Millis,
    /// The time at which the attempt completes, crashes or begins to hang.
    works_until: Millis,
}

/// What happens next to an attempt.
enum TrainingStep {
    End(End),
    ReportStall,
    /// The attempt ends if the core has ordered it to stop.
    ObeyStop,
    /// The run's owner notices that it hangs, and cancels it if the program is broken, or else requeues it.
    OwnerLooks,
}

struct TrainingWorld {
    handling: StallHandling,
    cluster: QuietCluster,
    bad_node: NodeId,
    /// The random number generator for submitted runs. It is separate so that each `StallHandling` gets the same runs.
    submissions: Random,
    fates: Random,
    submitted: u64,
    trainings: BTreeMap<RunId, SimulatedTraining>,
    attempts: BTreeMap<RunId, TrainingAttempt>,
    agenda: BTreeMap<(Millis, RunId), TrainingStep>,
    week: GoodputWeek,
}

/// Simulates one week with `seed` and the given stall `handling`.
pub fn simulate_goodput(seed: u64, handling: StallHandling) -> GoodputWeek {
    let rule = StallRule { after: STALL_AFTER, action: StallAction::Restart, max_restarts: 3 };
    let mut fates = Random::stream(seed, "fates of trainings");
    let mut world = TrainingWorld {
        handling,
        cluster: QuietCluster::with_stall_rule(NODES, (handling == StallHandling::Restarted).then_some(rule)),
        bad_node: NodeId(fates.between(1..=NODES.into())),
        submissions: Random::stream(seed, "trainings"),
        fates,
        submitted: 0,
        trainings: BTreeMap::new(),
        attempts: BTreeMap::new(),
        agenda: BTreeMap::new(),
        week: GoodputWeek::default(),
    };
    world.follow_core();
    while let Some(((at, run), step)) = world.agenda.pop_first().filter(|((at, _), _)| *at < WEEK) {
        world.cluster.now = at;
        world.take_step(run, step);
        world.follow_core();
    }
    // Attempts that are still working at the end of the week were not interrupted, so their work counts.
    world.cluster.now = WEEK;
    for (run, attempt) in std::mem::take(&mut world.attempts) {
        world.count(run, &attempt, attempt.works_until >= WEEK);
    }
    world.week
}

impl TrainingWorld {
    /// Acts on the core's decisions, and submits runs until the demand is reached.
    fn follow_core(&mut self) {
        loop {
            for what in self.cluster.settle() {
                match what {
                    What::Started { slot, .. } if slot.element == 0 => self.start(slot.run),
                    What::RunEnded { run, .. } => {
                        self.trainings.remove(&run);
                    }
                    What::Node { node, change: NodeChange::Cordoned { .. }, .. } if node == self.bad_node => {
                        self.week.found_after.get_or_insert(self.cluster.now);
                    }
                    What::Node { change: NodeChange::Cordoned { reason }, .. } => {
                        self.week.false_quarantines.push(reason)
                    }
                    _ => {}
                }
            }
            if self.trainings.values().map(|training| training.nodes).sum::<u32>() >= DEMAND {
                return;
            }
            self.submitted += 1;
            let training = SimulatedTraining::draw(&mut self.submissions);
            self.cluster.request(training.submission(self.submitted));
            self.trainings.insert(RunId(self.submitted), training);
        }
    }

    fn start(&mut self, run: RunId) {
        let members = self.cluster.members(run);
        let is_on_bad_node = members.iter().any(|(node, _)| *node == self.bad_node);
        let (lasts, fate) = self.trainings[&run].draw_fate(is_on_bad_node, &mut self.fates);
        let started = self.cluster.now;
        let works_until = started.after(lasts);
        let (ends, end) = match fate {
            TrainingFate::Completes => (works_until, TrainingStep::End(End::Succeeded)),
            TrainingFate::Crashes => (works_until, TrainingStep::End(End::Exited { code: 1 })),
            TrainingFate::Hangs => {
                if self.handling != StallHandling::Unnoticed {
                    let noticed = works_until.after(STALL_AFTER);
                    self.agenda.insert((noticed, run), TrainingStep::ReportStall);
                    self.agenda.insert((noticed.after(Millis(MINUTE)), run), TrainingStep::ObeyStop);
                }
                let found = works_until.after(Millis(self.fates.exponential(OWNER_LOOKS)));
                (found, TrainingStep::OwnerLooks)
            }
        };
        self.agenda.insert((ends, run), end);
        self.attempts.insert(run, TrainingAttempt { members, started, works_until });
    }

    fn take_step(&mut self, run: RunId, step: TrainingStep) {
        match step {
            TrainingStep::End(end) => self.end(run, &end),
            TrainingStep::ReportStall => {
                for (rank, (node, fence)) in self.attempts[&run].members.iter().enumerate() {
                    let kind = if rank == 0 { StallKind::NoProgress } else { StallKind::Silent };
                    let stall = StallReport { fence: *fence, kind, quiet: STALL_AFTER };
                    self.cluster.receive(*node, FromWorker::Stalls(vec![stall]));
                }
            }
            TrainingStep::OwnerLooks => {
                if self.trainings[&run].is_broken() {
                    self.cluster.cancel(run);
                }
                self.end(run, &End::GivenBack { reason: "it hangs".into() });
            }
            TrainingStep::ObeyStop => {
                if self.cluster.wants_stop(self.attempts[&run].members[0].1) {
                    self.end(run, &End::Stopped);
                }
            }
        }
    }

    fn end(&mut self, run: RunId, end: &End) {
        let Some(attempt) = self.attempts.remove(&run) else { return };
        self.agenda.retain(|(_, other), _| *other != run);
        self.count(run, &attempt, *end == End::Succeeded);
        for (node, fence) in attempt.members {
            let report = crate::agent::report(fence, end.clone(), Micros(1), Micros(1));
            self.cluster.receive(node, FromWorker::Ended(Box::new(report)));
        }
    }

    fn count(&mut self, run: RunId, attempt: &TrainingAttempt, keeps_all: bool) {
        let Some(training) = self.trainings.get_mut(&run) else { return };
        let now = self.cluster.now;
        let nodes = u64::from(training.nodes);
        self.week.attempts += 1;
        self.week.held += nodes * now.since(attempt.started).0;
        self.week.stalled += nodes * now.since(attempt.works_until).0;
        self.week.kept +=
            nodes * training.keep(attempt.works_until.min(now).since(attempt.started), keeps_all);
    }
}
