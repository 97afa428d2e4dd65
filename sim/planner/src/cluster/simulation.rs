//! Simulates a workload under a scenario with one seed.

use std::ops::ControlFlow;

use thiserror::Error;
use tidegate_scheduler::Limits;
use tidegate_scheduler::command::{ClientCommand, Observation};
use tidegate_scheduler::event::{Event, NodeChange, What};
use tidegate_scheduler::forecast::{Fork, IndexedFork, Simulation};
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::run_quota::QuotaUnit;
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Micros;

use super::arrival_jitter::arrival_jitter;
use super::binding::find_binding_limit;
use super::bookings::list_drains;
use super::identities::{self, BrokenIdentity, StateCounts};
use super::ledger::{Ledger, micros};
use super::outcome::{ClusterOutcome, Fate, Misfit, SimulatedJob};
use super::overtaking::blame_overtaking;
use super::results;
use super::set_up::set_up;
use super::submission::PoolChoice;
use super::teams::Teams;
use super::vms::Vms;
use super::waits::Limit;
use crate::scenario::{Scenario, ScenarioError};
use crate::workload::reading::MUCH_WORK;
use crate::workload::{Workload, WorkloadJob};

/// The number of ended jobs after which progress is reported to the caller and ended runs are dropped.
const ROUND: u64 = 4096;
/// The time after which a simulation ends if jobs are waiting but none has been queued or started. Whatever they are
/// waiting for will not come.
const STALL_TIMEOUT: Millis = Millis::seconds(30 * 24 * 3600);
/// A multiple of the longest run time. A simulation also ends when no job has arrived or ended for `STALL_TIMEOUT` and
/// this many times the longest run, because jobs that are evicted again and again may never end.
const LONGEST_RUNS: u64 = 20;

/// The progress of a simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SimulationProgress {
    pub seed: u64,
    /// The number of jobs that have ended or can never start.
    pub done: u64,
    pub jobs: u64,
}

/// A progress callback that a simulation calls periodically on its own thread. Returning `Break` ends the simulation
/// early.
pub type Watch<'a> = &'a (dyn Fn(SimulationProgress) -> ControlFlow<()> + Sync);

/// An error that prevents a simulation from producing an outcome.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SimulationError {
    #[error(transparent)]
    Scenario(#[from] ScenarioError),
    #[error(transparent)]
    Identity(#[from] BrokenIdentity),
}

struct ClusterSimulation<'a> {
    simulation: Simulation<Ledger<'a>>,
    counts: StateCounts,
    choice: PoolChoice<'a>,
    /// The jobs still to be submitted, as submission time and job number, the latest first.
    coming: Vec<(Millis, u32)>,
    /// The commands that drain and resume machines, the latest first.
    drains: Vec<(Millis, ClientCommand)>,
    /// The pool of each job that was submitted.
    pools: Vec<Option<u16>>,
    /// The core's pools for each pool of the scenario.
    core_pools: Vec<Vec<PoolId>>,
    /// Whether the core must know what has been spent, because an account has a monthly limit.
    is_metered: bool,
    /// The number of jobs that can never start.
    misfits: u64,
    /// The number of runs that had ended at the last progress report.
    reported: u64,
    /// The number of runs that had ended at the last step.
    ended: u64,
    /// The time at which a job last arrived or ended.
    last_progress: Millis,
    /// The maximum time for which the simulation continues after `last_progress`.
    endurance: Millis,
    seed: u64,
}

/// Simulates a workload under a scenario. The same arguments give the same outcome on every machine.
///
/// # Errors
/// The scenario is refused, or the simulator has counted wrongly.
pub fn simulate(
    workload: &Workload,
    scenario: &Scenario,
    seed: u64,
    watch: Watch<'_>,
) -> Result<ClusterOutcome, SimulationError> {
    scenario.check()?;
    let mut simulation = ClusterSimulation::begin(workload, scenario, seed)?;
    let end = scenario.length.unwrap_or(Millis::NEVER);
    let is_complete = simulation.run_until(end, watch).is_continue();
    simulation.finish(scenario.length.filter(|_| is_complete), is_complete)
}

/// Simulates like [`simulate`], but returns `None` as soon as `is_lost` returns `true` for the job outcomes so far.
/// `is_lost` is called a few dozen times.
pub(crate) fn simulate_unless(
    workload: &Workload,
    scenario: &Scenario,
    seed: u64,
    watch: Watch<'_>,
    is_lost: &dyn Fn(&[SimulatedJob], Micros) -> bool,
) -> Result<Option<ClusterOutcome>, SimulationError> {
    scenario.check()?;
    let mut simulation = ClusterSimulation::begin(workload, scenario, seed)?;
    let end = scenario.length.unwrap_or(Millis::NEVER);
    // The simulation stops before each submission anyway, so pausing there does not change the result.
    let coming = simulation.coming.iter().step_by(workload.jobs.len() / 32 + 1).rev();
    let pauses: Vec<Millis> = coming.map(|(at, _)| *at).filter(|at| *at < end).collect();
    for pause in pauses {
        if simulation.run_until(pause, watch).is_break() {
            return simulation.finish(None, false).map(Some);
        }
        if is_lost(&simulation.simulation.outside().jobs, micros(pause)) {
            return Ok(None);
        }
    }
    let is_complete = simulation.run_until(end, watch).is_continue();
    simulation.finish(scenario.length.filter(|_| is_complete), is_complete).map(Some)
}

impl<'a> ClusterSimulation<'a> {
    fn begin(
        workload: &'a Workload,
        scenario: &'a Scenario,
        seed: u64,
    ) -> Result<ClusterSimulation<'a>, SimulationError> {
        let teams = Teams::of(workload, scenario);
        let vms = Vms::new(scenario, seed, teams.count());
        let mut ledger = Ledger::new(workload, scenario, teams, vms);
        let state = set_up(scenario, &mut ledger, workload.begins.unwrap_or_default())?;
        // Disable the planner's retention, because ended runs are dropped after each round instead.
        let limits = Limits { retained_runs: u64::MAX, retention: Millis::NEVER, ..Limits::default() };
        let longest = workload.jobs.iter().map(|job| job.runs.0 / 1000).max().unwrap_or(0);
        let mut core_pools = vec![Vec::new(); scenario.pools.len()];
        state.pools().for_each(|(id, pool)| core_pools[ledger.pool_numbers[&pool.settings.name]].push(id));
        Ok(ClusterSimulation {
            core_pools,
            is_metered: scenario.accounts.iter().any(|account| account.max_monthly_cost.is_some()),
            simulation: Simulation::from(IndexedFork::of(Fork::of_state(&state, limits)), ledger),
            counts: StateCounts::default(),
            choice: PoolChoice::of(scenario),
            coming: submissions(workload, scenario, seed),
            drains: list_drains(&state, scenario),
            pools: vec![None; workload.jobs.len()],
            misfits: 0,
            reported: 0,
            ended: 0,
            last_progress: Millis(0),
            endurance: Millis(longest.saturating_mul(LONGEST_RUNS).saturating_add(STALL_TIMEOUT.0)),
            seed,
        })
    }

    /// Simulates until `end`, or until all jobs have ended. Returns `Break` if `watch` stopped the simulation.
    fn run_until(&mut self, end: Millis, watch: Watch<'_>) -> ControlFlow<()> {
        loop {
            let next = self.coming.last().map_or(Millis::NEVER, |(at, _)| *at);
            let next = self.drains.last().map_or(next, |(at, _)| next.min(*at));
            while let Some(events) = self.simulation.step_until(next.min(end)) {
                self.begin_billing(&events);
                self.count();
                self.report_progress(watch)?;
                if next == Millis::NEVER && end == Millis::NEVER && self.is_over() {
                    return ControlFlow::Continue(());
                }
            }
            if next >= end {
                return ControlFlow::Continue(());
            }
            while let Some((_, command)) = self.drains.pop_if(|(at, _)| *at == next) {
                let replies = self.simulation.ask_at(next, vec![command]);
                debug_assert!(replies.iter().all(Result::is_ok), "machines never leave: {replies:?}");
            }
            self.submit_jobs(next);
            self.last_progress = next;
            self.count();
        }
    }

    /// Tells the core that the provider has created the VMs which `events` request. Its meters cost time, so they run only
    /// where a limit reads them.
    fn begin_billing(&mut self, events: &[Event]) {
        for event in events {
            if let What::Node { node, change: NodeChange::Requested, .. } = event.what
                && self.is_metered
                && !self.simulation.outside().vms.is_refused(node)
            {
                self.simulation.observe(Observation::NodeCreated {
                    node,
                    vm: node.to_string(),
                    ago: Millis(0),
                });
            }
        }
    }

    /// Submits the jobs that arrive at `now`.
    fn submit_jobs(&mut self, now: Millis) {
        let (mut numbers, mut requests) = (Vec::new(), Vec::new());
        while let Some((_, number)) = self.coming.pop_if(|(at, _)| *at == now) {
            let ledger = self.simulation.outside();
            let job = &ledger.workload.jobs[number as usize];
            match self.choice.choose_pool(job) {
                Ok(pool) => {
                    self.pools[number as usize] = Some(pool as u16);
                    numbers.push(number);
                    requests.push(self.choice.submission(number, job, pool, &ledger.teams));
                }
                Err(misfit) => self.leave_out(number, misfit),
            }
        }
        let replies = self.simulation.ask_at(now, requests);
        // Only a limit on queued runs can refuse a job that its pool accepts. Any other refusal is caught by
        // `identities::check`.
        let quotas = &self.simulation.outside().scenario.run_quotas;
        if quotas.iter().any(|quota| quota.unit == QuotaUnit::QueuedRuns) {
            for (number, _) in numbers.into_iter().zip(replies).filter(|(_, reply)| reply.is_err()) {
                self.leave_out(number, Misfit::QueueFull);
            }
        }
    }

    fn leave_out(&mut self, number: u32, misfit: Misfit) {
        self.pools[number as usize] = None;
        self.simulation.outside_mut().jobs[number as usize].fate = Fate::NeverFits(misfit);
        self.misfits += 1;
    }

    /// Accounts for the time since the last step, and updates the limit that blocks the waiting jobs of each pool.
    fn count(&mut self) {
        let now = self.simulation.now();
        let ended = self.simulation.outside().ended;
        if ended > self.ended {
            self.ended = ended;
            self.last_progress = now;
        }
        self.counts.advance(now);
        self.counts.read(self.simulation.state());
        let pools = self.simulation.outside().vms.pools.len();
        for number in 0..pools {
            let gauge = &self.simulation.outside().vms.pools[number].gauge;
            if !gauge.has_changed {
                continue;
            }
            let state = self.simulation.state();
            let pools = self.core_pools[number].iter().filter_map(|id| Some((*id, state.pool(*id)?)));
            let pool = pools.max_by_key(|(_, pool)| pool.open_runs).filter(|_| gauge.jobs_waiting > 0);
            let limit = pool.map(|(id, pool)| {
                let is_held = self.simulation.present().waits_only_for_quota(id);
                if is_held { Limit::Quota } else { find_binding_limit(state, id, pool, gauge, now) }
            });
            let gauge = &mut self.simulation.outside_mut().vms.pools[number].gauge;
            gauge.advance(now);
            gauge.limit = limit;
            gauge.has_changed = false;
        }
    }

    /// Calls `watch` with the simulation's progress and drops ended runs, once every `ROUND` ended runs.
    fn report_progress(&mut self, watch: Watch<'_>) -> ControlFlow<()> {
        let ended = self.simulation.outside().ended;
        if ended < self.reported + ROUND {
            return ControlFlow::Continue(());
        }
        self.reported = ended;
        self.simulation.forget_ended();
        watch(SimulationProgress {
            seed: self.seed,
            done: ended + self.misfits,
            jobs: self.pools.len() as u64,
        })
    }

    /// Returns `true` if nothing that matters will happen any more: all jobs have ended and surplus VMs are gone, or no
    /// job can start or end.
    fn is_over(&self) -> bool {
        let ledger = self.simulation.outside();
        if ledger.open.is_empty() {
            let at_rest = |pool: &super::vms::PoolLedger<'_>| {
                pool.plan.idle == Millis::NEVER || pool.gauge.size() <= pool.plan.min_nodes
            };
            return ledger.vms.pools.iter().all(at_rest);
        }
        // Jobs may wait for the next month.
        let grace = if self.is_metered { STALL_TIMEOUT } else { Millis(0) };
        if self.simulation.now().since(self.last_progress) > self.endurance.after(grace) {
            return true;
        }
        self.simulation.now().since(ledger.last_change) > STALL_TIMEOUT.after(grace)
            && ledger.open.values().all(|job| job.attempt.is_none())
    }

    fn finish(mut self, end: Option<Millis>, is_complete: bool) -> Result<ClusterOutcome, SimulationError> {
        let end = end.unwrap_or(self.simulation.now()).max(self.simulation.now());
        self.counts.advance(end);
        let ledger = self.simulation.outside_mut();
        ledger.finish(end);
        let submitted = submissions(ledger.workload, ledger.scenario, self.seed);
        let mut moments = vec![Millis(0); submitted.len()];
        submitted.iter().for_each(|(at, number)| moments[*number as usize] = *at);
        let order: Vec<u32> = submitted.iter().rev().map(|(_, number)| *number).collect();
        blame_overtaking(ledger, &self.pools, &order, end);
        let pools = results::pools(ledger);
        let teams = results::teams(ledger);
        let jobs = std::mem::take(&mut ledger.jobs);
        let window = ledger.window;
        let ended = micros(end);
        let mut outcome = ClusterOutcome { seed: self.seed, jobs, pools, teams, window, ended, is_complete };
        let requested = self.pools.iter().flatten().count() as u64;
        identities::check(ledger, &self.counts, requested, &moments, &outcome)?;
        // If much work is still waiting, the cost covers the time until the scenario's end and not the jobs that
        // arrived in the window, so extend the window.
        if is_complete
            && ledger.scenario.length.is_some()
            && outcome.unpaid_work(ledger.workload).still_waits > MUCH_WORK
        {
            outcome.window.until = outcome.window.until.max(end);
        }
        Ok(outcome)
    }
}

/// Returns the submission time and number of each job, the latest first. Each seed delays each job by a different time
/// of at most the scenario's `shake`.
fn submissions(workload: &Workload, scenario: &Scenario, seed: u64) -> Vec<(Millis, u32)> {
    let later = arrival_jitter(scenario, seed);
    let moment = |number: u32, job: &WorkloadJob| {
        let submitted = job.submitted.after(later(number.into()));
        scenario.next_multiple(Millis(submitted.0 / 1000))
    };
    let jobs = (0..).zip(&workload.jobs);
    let mut all: Vec<(Millis, u32)> = jobs.map(|(number, job)| (moment(number, job), number)).collect();
    all.sort_unstable_by(|one, other| other.cmp(one));
    all
}

#[cfg(test)]
#[path = "replay_tests.rs"]
mod replay_tests;
