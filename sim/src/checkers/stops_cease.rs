//! Once arrivals and faults cease, no run is stopped in a cycle.
//!
//! In the second phase all attempts end within moments, which would hide a cycle. So a fork of the state is played on now and then,
//! without clients and faults, and with attempts that save regularly and end only if they are asked to.

use crate::agent::report;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::runs::running_allowance;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::command::{Command, Entry, Observation};
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::{ContentId, RunId};
use tidegate_scheduler::index::Index;
use tidegate_scheduler::message::{End, StopCause, ToWorker};
use tidegate_scheduler::plan::{self, DrainMode, PlanInput};
use tidegate_scheduler::state::apply::Changes;
use tidegate_scheduler::state::nodes::NodePhase;
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_scheduler::{Limits, State};
use tidegate_sim_base::Micros;

/// The least time between two forks.
const INTERVAL: Millis = Millis::seconds(110);
/// The time between two rounds of a fork, which is longer than a pool rests after a preemption.
const ROUND: Millis = Millis::seconds(15);
/// Yields go on for hours, although ever more rarely, so a fork is not always played until it has settled.
const MAX_ROUNDS: usize = 40;
/// A fork has settled after this many rounds without a start or a stop. They outlast every simulated `min_run_time`.
const QUIET_ROUNDS: usize = 3;
const PASSES_PER_ROUND: usize = 4;
/// A scene that occurs this often is a cycle.
const CYCLE: u32 = 3;

/// The runs that a pass stops in one pool, and how many attempts each run of the cluster has at that moment.
type StopScene = (BTreeSet<RunId>, BTreeMap<RunId, u32>);

#[derive(Default)]
pub(crate) struct StopsCease {
    sampled: Millis,
}

/// A copy of the cluster that is left alone.
struct UndisturbedCluster {
    state: State,
    limits: Limits,
    /// How often each scene has occurred in a pool since its nodes last changed, or a run yielded or was stopped for another cause.
    scenes: BTreeMap<String, BTreeMap<StopScene, u32>>,
}

impl UndisturbedCluster {
    fn apply(&mut self, elapsed: Millis, commands: Vec<Command>) -> Changes {
        let wall = WallMicros(self.state.wall().0.saturating_add(elapsed.0 * 1000));
        let entry = Entry { now: self.state.now().after(elapsed), wall, commands };
        let changes = self.state.apply(self.state.applied() + 1, &entry);
        for event in &changes.events {
            if let What::Node { pool, .. } = &event.what {
                self.scenes.remove(pool);
            }
        }
        changes
    }

    /// Lists what agents and providers report within one round.
    fn list_observations(&self) -> Vec<Command> {
        let (state, mut content) = (&self.state, [0xff; 32]);
        content[..8].copy_from_slice(&state.applied().to_be_bytes());
        let of_attempts = state.attempts().filter_map(|(fence, attempt)| {
            if attempt.stopping.is_some() {
                let report = Box::new(report(fence, End::Stopped, Micros(0), Micros(0)));
                return Some(Observation::Ended { node: attempt.node, report });
            }
            let run = state.run(attempt.slot.run)?;
            let saves = run.elastic().is_some() || run.checkpoint(attempt.slot.element).is_some();
            saves.then_some(Observation::Checkpointed { fence, content: ContentId(content) })
        });
        let of_vms = state.nodes().filter(|(id, _)| !state.is_own_machine(*id)).filter_map(|(id, node)| {
            let gone = (node.phase == NodePhase::Leaving).then_some(Observation::NodeGone { node: id });
            node.is_coming().then_some(Observation::NodeReady { node: id, incarnation: 1 }).or(gone)
        });
        of_attempts.chain(of_vms).map(Command::Observed).collect()
    }

    fn plan(&self) -> Vec<Command> {
        let (state, limits, silent) = (&self.state, &self.limits, &BTreeSet::new());
        let input =
            PlanInput { state, now: state.now(), wall: state.wall(), silent, drain: DrainMode::No, limits };
        let pools: BTreeSet<_> = state.pools().map(|(id, _)| id).collect();
        plan::plan(&input, &mut Index::of(state), &pools).commands.into_iter().map(Command::Plan).collect()
    }

    /// Records the stops of a pass, and describes those that close a cycle.
    fn record_stops(&mut self, changes: &Changes, coverage: &mut Coverage) -> Option<String> {
        let (state, mut stopped) = (&self.state, BTreeMap::<&String, BTreeSet<RunId>>::new());
        for (_, message) in &changes.sends {
            let ToWorker::Stop { fence, .. } = message else { continue };
            let Some(attempt) = state.attempt(*fence) else { continue };
            let pool = state.pool(state.run(attempt.slot.run)?.pool)?;
            let counts = match attempt.stopping {
                // Ignore preemptions under a workspace limit, which may void a claim. The cap on preemptions per
                // element bounds those repeats.
                Some(StopCause::Preempted) => running_allowance(state, pool.workspace) == u32::MAX,
                Some(StopCause::Relocated | StopCause::Growing | StopCause::Shrinking) => true,
                _ => false,
            };
            if counts {
                stopped.entry(&pool.settings.name).or_default().insert(attempt.slot.run);
            } else {
                self.scenes.remove(&pool.settings.name);
            }
        }
        let mut running: BTreeMap<RunId, u32> = BTreeMap::new();
        state.attempts().for_each(|(_, attempt)| *running.entry(attempt.slot.run).or_default() += 1);
        for (pool, runs) in stopped {
            coverage.mark(Mark::SettlingJudged);
            let seen = self
                .scenes
                .entry(pool.clone())
                .or_default()
                .entry((runs.clone(), running.clone()))
                .or_default();
            *seen += 1;
            if *seen >= CYCLE {
                return Some(format!(
                    "{runs:?} would be stopped in pool {pool} again and again, with the attempts {running:?}"
                ));
            }
        }
        None
    }

    /// Plays rounds until the cluster has settled, and describes a cycle if there is one.
    fn find_cycle(&mut self, coverage: &mut Coverage) -> Option<String> {
        let mut quiet_rounds = 0;
        for _ in 0..MAX_ROUNDS {
            self.apply(ROUND, self.list_observations());
            quiet_rounds += 1;
            for _ in 0..PASSES_PER_ROUND {
                let commands = self.plan();
                if commands.is_empty() {
                    break;
                }
                let changes = self.apply(Millis(0), commands.clone());
                if let Some(cycle) = self.record_stops(&changes, coverage) {
                    return Some(format!("{cycle}, last by {commands:?}"));
                }
                if changes
                    .sends
                    .iter()
                    .any(|(_, message)| matches!(message, ToWorker::Start(_) | ToWorker::Stop { .. }))
                {
                    quiet_rounds = 0;
                }
            }
            if quiet_rounds >= QUIET_ROUNDS {
                break;
            }
        }
        None
    }
}

impl Checker for StopsCease {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        if at.after.now() < self.sampled.after(INTERVAL) || at.silent.is_none() {
            return;
        }
        self.sampled = at.after.now();
        // Use the default number of steps per pass, because a lower limit would need many more rounds.
        let limits =
            Limits { placements_per_pass: Limits::default().placements_per_pass, ..at.limits.clone() };
        let cycle = UndisturbedCluster { state: at.after.fork(), limits, scenes: BTreeMap::new() }
            .find_cycle(coverage);
        problems.extend(
            cycle.map(|cycle| format!("stops cease: entry {}: if nothing else happened, {cycle}", at.index)),
        );
    }
}
