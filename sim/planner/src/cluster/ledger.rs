//! Tracks the jobs of a simulation through the core's events, and supplies the core with the durations of boots,
//! attempts, checkpoints and stops.

use std::collections::BTreeMap;

use tidegate_scheduler::State;
use tidegate_scheduler::event::{Ending, Event, What};
use tidegate_scheduler::forecast::{DurationModel, NodeLoss};
use tidegate_scheduler::ids::{NodeId, RunId, Slot};
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::resources::{Resources, Tier};
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::runs::Attempt;
use tidegate_scheduler::time::Millis;

use super::costs::{HeldResources, TeamUse};
use super::outcome::{Fate, SimulatedJob};
use super::teams::Teams;
use super::vms::Vms;
use super::waits::{Limit, WaitsByLimit};
use super::window::CostWindow;
use super::work::{AttemptWork, WorkDone};
use crate::scenario::elastic::scale_time;
use crate::scenario::{PlannedPool, Scenario};
use crate::workload::{Workload, WorkloadJob};
use tidegate_sim_base::Micros;

/// The time that an attempt takes to stop if it saves no checkpoint.
const STOPS: Millis = Millis::seconds(1);

/// The jobs and VMs of a simulation.
#[derive(Debug)]
pub(super) struct Ledger<'a> {
    pub(super) workload: &'a Workload,
    pub(super) scenario: &'a Scenario,
    pub(super) teams: Teams<'a>,
    pub(super) vms: Vms<'a>,
    /// The index in the scenario of each of the core's pools, by name. An offer has a further pool for each team with a quota.
    pub(super) pool_numbers: BTreeMap<String, usize>,
    pub(super) window: CostWindow,
    pub(super) jobs: Vec<SimulatedJob>,
    /// How long each job works in all, with the number of instances that it has in the workload.
    work: Vec<u64>,
    /// The job number of each run, in the order in which the runs were submitted.
    of_run: Vec<u32>,
    pub(super) open: BTreeMap<u32, OpenJob>,
    /// The total time that instances have spent on VMs, in milliseconds.
    pub(super) held: u64,
    /// The number of runs that have ended.
    pub(super) ended: u64,
    /// Whether the core is told of the checkpoints of jobs with a fixed size. Each is a step of the simulation, so it is told only
    /// if a policy needs them.
    reports_checkpoints: bool,
    now: Millis,
    /// The time at which any job was last queued or started.
    pub(super) last_change: Millis,
    /// All log entries, from which a test rebuilds the state.
    #[cfg(test)]
    pub(super) log: Vec<tidegate_scheduler::command::Entry>,
}

/// How an instance leaves its VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leaves {
    Done,
    Failed,
    /// The instance is queued again.
    Queued,
}

/// A job that was submitted and has not ended.
#[derive(Debug)]
pub(super) struct OpenJob {
    pub(super) pool: usize,
    /// The fraction of a VM that one instance takes, in thousandths.
    part: u64,
    /// The work that is left to do, summed over all instances.
    left: u64,
    /// The number of instances of its run in the core, which changes only for an elastic job.
    size: u32,
    /// The number of instances of its last attempt that has ended.
    last_size: Option<u32>,
    /// The time at which the job was last queued, and the pool's wait clocks at that time.
    queued: (Millis, WaitsByLimit),
    pub(super) attempt: Option<JobAttempt>,
}

/// The current attempt of a job whose instances are on VMs.
#[derive(Debug)]
pub(super) struct JobAttempt {
    started_at: Millis,
    /// The number of its instances.
    size: u32,
    work: AttemptWork,
    /// The VM of each instance, and `None` for one that has ended.
    vms: Vec<Option<NodeId>>,
    /// The number of instances that have not ended.
    open: u32,
    /// The total time that the ended instances spent on their VMs, in milliseconds.
    held: u64,
    resources: HeldResources,
    /// The work that the attempt has kept and lost. Set once the attempt can no longer succeed.
    stopped: Option<WorkDone>,
    /// The cause of the first request to stop the attempt, if any.
    cause: Option<StopCause>,
    /// The time at which the last VM that the job had to wait for was requested, and the pool's wait clocks at that
    /// time.
    booted: Option<(Millis, WaitsByLimit)>,
}

impl JobAttempt {
    /// Adds the attempt's time until `now` to the totals of its job. `last_size` is the size of the attempt before it.
    fn record_size(&self, job: &mut SimulatedJob, last_size: Option<u32>, now: Millis) {
        let span = now.since(self.started_at);
        job.run_time = job.run_time.after(span);
        job.instance_time = job.instance_time.after(Millis(span.0.saturating_mul(self.size.into())));
        job.resizes += u32::from(last_size.is_some_and(|last| last != self.size));
    }
}

impl<'a> Ledger<'a> {
    pub(super) fn new(
        workload: &'a Workload,
        scenario: &'a Scenario,
        teams: Teams<'a>,
        mut vms: Vms<'a>,
    ) -> Ledger<'a> {
        let window = CostWindow::of(workload, scenario);
        for pool in &mut vms.pools {
            pool.gauge.window = window;
            pool.gauge.standing = pool.plan.min_nodes.max(pool.plan.policy.headroom);
        }
        let work: Vec<u64> = workload.jobs.iter().map(|job| total_work(job, scenario).0).collect();
        Ledger {
            workload,
            scenario,
            teams,
            vms,
            pool_numbers: BTreeMap::new(),
            window,
            jobs: vec![SimulatedJob::default(); workload.jobs.len()],
            work,
            of_run: Vec::new(),
            open: BTreeMap::new(),
            held: 0,
            ended: 0,
            reports_checkpoints: scenario.depends_on_checkpoints() || may_save_money(workload, scenario),
            now: Millis(0),
            last_change: Millis(0),
            #[cfg(test)]
            log: Vec::new(),
        }
    }

    /// Extends `span`, which starts at `now`, so that it ends at a multiple of the scenario's time resolution.
    fn until_multiple(&self, now: Millis, span: Millis) -> Millis {
        self.scenario.next_multiple(now.after(span)).since(now)
    }

    fn job_of(&self, run: RunId) -> Option<u32> {
        self.of_run.get(run.0.checked_sub(1)? as usize).copied()
    }

    /// `expected` is the time that the job has requested for `size` instances, or else the time limit that its pool has given it.
    fn on_submitted(&mut self, job: u32, pool: usize, size: u32, expected: Option<Millis>, now: Millis) {
        let (instances, work) = (self.workload.jobs[job as usize].instances, &mut self.work[job as usize]);
        if let Some(limit) = expected.filter(|_| self.scenario.stops_at_requested) {
            *work = scale_time(limit.0, size, instances).clamp(1, *work);
        }
        let (left, queued) = (scale_time(*work, instances, 1), (now, WaitsByLimit::default()));
        self.of_run.push(job);
        self.jobs[job as usize].fate = Fate::Waiting;
        self.open.insert(job, OpenJob { pool, part: 0, left, size, last_size: None, queued, attempt: None });
        self.queue(job, pool, now);
    }

    /// Counts job `number` as waiting in `pool` from `now` on.
    fn queue(&mut self, number: u32, pool: usize, now: Millis) {
        let Some(open) = self.open.get_mut(&number) else { return };
        let job = &self.workload.jobs[number as usize];
        let ledger = &mut self.vms.pools[pool];
        let part = part_of_vm(job, &ledger.size.capacity);
        self.jobs[number as usize].pool = Some(pool as u16);
        self.last_change = now;
        ledger.gauge.advance(now);
        ledger.gauge.jobs_waiting += 1;
        ledger.gauge.waiting += part * u64::from(job.instances);
        ledger.gauge.has_changed = true;
        open.pool = pool;
        open.part = part;
        open.queued = (now, ledger.gauge.waits);
    }

    /// Stops counting job `number` as waiting in its pool, and adds the time that it waited there to its waits.
    fn unqueue(&mut self, number: u32, booted: Option<(Millis, WaitsByLimit)>, now: Millis) {
        let Some(open) = self.open.get(&number) else { return };
        let job = &self.workload.jobs[number as usize];
        let gauge = &mut self.vms.pools[open.pool].gauge;
        gauge.advance(now);
        gauge.jobs_waiting -= 1;
        gauge.waiting -= open.part * u64::from(job.instances);
        gauge.has_changed = true;
        let waits = waits(job, open.queued, booted, (now, gauge.waits));
        self.jobs[number as usize].waits.add_all(&waits);
    }

    fn on_moved(&mut self, number: u32, pool: usize, now: Millis) {
        if self.open.get(&number).is_some_and(|open| open.attempt.is_none()) {
            self.unqueue(number, None, now);
            self.queue(number, pool, now);
        }
    }

    fn on_started(&mut self, slot: Slot, vm: NodeId, now: Millis) {
        let Some(number) = self.job_of(slot.run) else { return };
        // A serverless job may start on the VM of an offer for which it was not queued.
        if let Some(pool) = self.vms.find_pool(vm)
            && self.open.get(&number).is_some_and(|open| open.pool != pool)
        {
            self.on_moved(number, pool, now);
        }
        let booted = self.vms.start_job(vm, now);
        let job = &self.workload.jobs[number as usize];
        let simulated = &mut self.jobs[number as usize];
        let Some(open) = self.open.get_mut(&number) else { return };
        self.vms.pools[open.pool].gauge.running += open.part;
        self.last_change = now;
        let (size, left) = (open.size, scale_time(open.left, 1, open.size));
        let is_first = simulated.done == Millis(0);
        let attempt = open.attempt.get_or_insert_with(|| JobAttempt {
            started_at: now,
            size,
            work: AttemptWork::new(
                left,
                is_first,
                self.scenario.checkpoints.as_ref().map(|given| job.find_checkpoints(given)).as_ref(),
            ),
            vms: Vec::with_capacity(size as usize),
            open: 0,
            held: 0,
            resources: HeldResources::default(),
            stopped: None,
            cause: None,
            booted: None,
        });
        attempt.vms.push(Some(vm));
        attempt.resources.add(job, &self.vms.find_capacity(vm, open.pool));
        attempt.open += 1;
        attempt.booted = attempt.booted.or(booted);
        if attempt.open < attempt.size {
            return;
        }
        simulated.outcome.started.get_or_insert(micros(now));
        simulated.fate = Fate::Running;
        let booted = attempt.booted;
        self.unqueue(number, booted, now);
    }

    /// Records that the instance in `slot` has left its VM.
    fn on_left(&mut self, slot: Slot, how: Leaves, now: Millis) {
        let Some(number) = self.job_of(slot.run) else { return };
        let Some(open) = self.open.get_mut(&number) else { return };
        let Some(attempt) = &mut open.attempt else { return };
        let Some(vm) = attempt.vms.get_mut(slot.element as usize).and_then(Option::take) else { return };
        let span = now.since(attempt.started_at);
        attempt.open -= 1;
        attempt.held += span.0;
        if how != Leaves::Done {
            // An instance that got no stop request was lost abruptly, and the other instances' work ends at the same
            // time.
            attempt.stopped.get_or_insert_with(|| attempt.work.after(span, false));
        }
        let is_last = attempt.open == 0;
        let pool = open.pool;
        let part = open.part;
        self.vms.end_job(vm, now);
        self.vms.pools[pool].gauge.running -= part;
        self.held += span.0;
        if is_last {
            self.close_attempt(number, how == Leaves::Queued, now);
        }
    }

    /// Accounts for the work of the finished attempt of job `number`, and queues the job again if `is_queued`.
    fn close_attempt(&mut self, number: u32, is_queued: bool, now: Millis) {
        let Some(open) = self.open.get_mut(&number) else { return };
        let Some(attempt) = open.attempt.take() else { return };
        let pool = open.pool;
        let job = &self.workload.jobs[number as usize];
        let progress = attempt.stopped.unwrap_or(WorkDone { kept: open.left, lost: 0 });
        let kept = scale_time(progress.kept, attempt.size, 1).min(open.left);
        let lost = scale_time(progress.lost, attempt.size, 1);
        open.left -= kept;
        let time = TeamUse { work: kept, lost, checkpoints: attempt.held.saturating_sub(kept + lost) };
        self.vms.pools[pool].charge(self.teams.of_job(job), attempt.resources, time);
        let simulated = &mut self.jobs[number as usize];
        simulated.gpu_time += attempt.resources.to_resource_time(attempt.held)[1] as u64;
        let loading = attempt.work.measure_loading(now.since(attempt.started_at));
        simulated.loading =
            simulated.loading.after(Millis(scale_time(loading.0, attempt.size, job.instances)));
        simulated.lost = simulated.lost.after(Millis(scale_time(lost, 1, job.instances)));
        simulated.done = Millis(self.work[number as usize] - open.left / u64::from(job.instances.max(1)));
        attempt.record_size(simulated, open.last_size.replace(attempt.size), now);
        if is_queued {
            simulated.stops += 1;
            simulated.yields += u32::from(attempt.cause == Some(StopCause::Yielded));
            simulated.moves +=
                u32::from(matches!(attempt.cause, Some(StopCause::Relocated | StopCause::Economizing)));
            simulated.fate = Fate::Waiting;
            self.queue(number, pool, now);
        }
    }

    fn on_job_ended(&mut self, run: RunId, ending: Ending, now: Millis) {
        let Some(number) = self.job_of(run) else { return };
        self.ended += 1;
        if self.open.get(&number).is_some_and(|open| open.attempt.is_none())
            && self.jobs[number as usize].fate == Fate::Waiting
        {
            self.unqueue(number, None, now);
        }
        self.open.remove(&number);
        let job = &self.workload.jobs[number as usize];
        let simulated = &mut self.jobs[number as usize];
        simulated.outcome.ended = Some(micros(now));
        simulated.fate = match ending {
            Ending::Failed | Ending::Canceled => Fate::Failed,
            Ending::Completed if self.work[number as usize] < job.runs.0.div_ceil(1000) => {
                Fate::StoppedAtLimit
            }
            Ending::Completed => Fate::Completed,
        };
    }

    /// Accounts for all VMs and open jobs up to `end`, the end of the simulation.
    pub(super) fn finish(&mut self, end: Millis) {
        self.vms.finish(end);
        for (number, open) in &self.open {
            let job = &self.workload.jobs[*number as usize];
            let Some(attempt) = &open.attempt else {
                let waits = waits(job, open.queued, None, (end, self.vms.pools[open.pool].gauge.waits));
                self.jobs[*number as usize].waits.add_all(&waits);
                continue;
            };
            let span = end.since(attempt.started_at);
            let running = span.0 * u64::from(attempt.open);
            self.held += running;
            let [_, gpu_time] = attempt.resources.to_resource_time(attempt.held + running);
            let simulated = &mut self.jobs[*number as usize];
            simulated.gpu_time += gpu_time as u64;
            let kept = attempt.stopped.unwrap_or_else(|| attempt.work.after(span, true)).kept;
            simulated.done = simulated.done.after(Millis(scale_time(kept, attempt.size, job.instances)));
            attempt.record_size(simulated, open.last_size, end);
            // The time of a job that is still running counts as work, because none of it has been lost.
            let time = TeamUse { work: attempt.held + running, ..TeamUse::default() };
            self.vms.pools[open.pool].charge(self.teams.of_job(job), attempt.resources, time);
        }
    }
}

/// Returns whether some job may be moved at a save, so that a VM can be released.
fn may_save_money(workload: &Workload, scenario: &Scenario) -> bool {
    let resumes = |job: &WorkloadJob| job.rental.as_ref().is_some_and(|wish| wish.resumes);
    let can_save = |pool: &PlannedPool| pool.min_nodes < pool.max_nodes || pool.tier == Tier::LowPriority;
    scenario.pools.iter().any(can_save) && (scenario.resumes || workload.jobs.iter().any(resumes))
}

/// Returns the total run time of `job`, capped at the requested time if the scenario sets `stops_at_requested`.
pub(crate) fn total_work(job: &WorkloadJob, scenario: &Scenario) -> Millis {
    let runs = if scenario.stops_at_requested { job.runs_within_limit() } else { job.runs };
    Millis(runs.0.div_ceil(1000).max(1))
}

/// Returns the fraction of a VM with `capacity` that each instance of `job` takes, in thousandths.
pub(crate) fn part_of_vm(job: &WorkloadJob, capacity: &Resources) -> u64 {
    let whole = if job.whole_node { capacity } else { &job.needs };
    (whole.dominant_part(capacity) / 1000).clamp(1, 1000)
}

pub(super) fn micros(at: Millis) -> Micros {
    Micros::millis(at.0)
}

/// Returns the wait of `job`, by limit, between two readings of its pool's wait clocks, `queued` and `now`. `booted` is
/// the reading when the last VM that the job had to wait for was requested; the wait from then on is attributed to
/// `Limit::Boot`.
fn waits(
    job: &WorkloadJob,
    queued: (Millis, WaitsByLimit),
    booted: Option<(Millis, WaitsByLimit)>,
    now: (Millis, WaitsByLimit),
) -> WaitsByLimit {
    let waits = match booted {
        None => now.1.since(&queued.1),
        Some((requested, clocks)) => {
            let mut waits =
                if requested > queued.0 { clocks.since(&queued.1) } else { WaitsByLimit::default() };
            waits.add(Limit::Boot, now.0.since(requested.max(queued.0)));
            waits
        }
    };
    if job.instances > 1 { waits.for_gang() } else { waits }
}

impl DurationModel for Ledger<'_> {
    #[cfg(test)]
    fn applies(&mut self, entry: &tidegate_scheduler::command::Entry) {
        self.log.push(entry.clone());
    }

    fn boots_in(&mut self, _: &State, node: NodeId, _: &Pool) -> Option<Millis> {
        let (requested, takes) = self.vms.boots_in(node)?;
        Some(self.until_multiple(requested, takes))
    }

    fn is_out_of_stock(&mut self, _: &State, node: NodeId, _: Millis) -> bool {
        self.vms.is_refused(node)
    }

    fn lost_in(&mut self, _: &State, node: NodeId, now: Millis) -> Option<(Millis, NodeLoss)> {
        let (after, loss) = self.vms.sample_loss(node, now)?;
        Some((self.until_multiple(now, after), loss))
    }

    fn gone_in(&self, node: NodeId) -> Millis {
        self.until_multiple(self.now, self.vms.release_delay(node))
    }

    fn ends_in(&mut self, _: &State, attempt: &Attempt, now: Millis) -> Option<Millis> {
        let open = self.open.get(&self.job_of(attempt.slot.run)?)?;
        open.attempt.as_ref().map(|attempt| self.until_multiple(now, attempt.work.takes()))
    }

    fn saves_in(&mut self, state: &State, attempt: &Attempt, now: Millis) -> Option<Millis> {
        // The first instance saves the checkpoint for all instances, as in most distributed training jobs.
        let is_elastic = || state.run(attempt.slot.run).is_some_and(|run| run.elastic().is_some());
        if attempt.slot.element > 0 || !(self.reports_checkpoints || is_elastic()) {
            return None;
        }
        let attempt = self.open.get(&self.job_of(attempt.slot.run)?)?.attempt.as_ref()?;
        Some(self.until_multiple(now, attempt.work.find_next_save(now.since(attempt.started_at))?))
    }

    fn stops_in(&mut self, _: &State, attempt: &Attempt, now: Millis) -> Millis {
        let cause = attempt.stopping;
        let Some(number) = self.job_of(attempt.slot.run) else { return STOPS };
        let Some(open) = self.open.get_mut(&number) else { return STOPS };
        let notice = match cause {
            Some(StopCause::Evicted) => self.vms.pools[open.pool].plan.notice,
            // The remaining instances cannot save the state of a lost instance, so they get no time to checkpoint.
            Some(StopCause::GangBroken) => Millis(0),
            _ => Millis::NEVER,
        };
        let checkpoints = self.scenario.checkpoints.as_ref();
        let saves = checkpoints.filter(|checkpoints| {
            checkpoints.on_notice && checkpoints.cost <= notice && cause != Some(StopCause::GangBroken)
        });
        if let Some(attempt) = &mut open.attempt {
            let span = now.since(attempt.started_at);
            attempt.stopped.get_or_insert_with(|| attempt.work.after(span, saves.is_some()));
            attempt.cause = attempt.cause.or(cause);
        }
        let takes = saves.map_or(STOPS, |checkpoints| checkpoints.cost);
        self.until_multiple(now, takes)
    }

    fn sees(&mut self, event: &Event, now: Millis) {
        self.now = now;
        match &event.what {
            What::Submitted { pool, submit, .. } => {
                if let (Ok(job), Some(pool)) = (submit.name.parse(), self.pool_numbers.get(pool).copied()) {
                    self.on_submitted(job, pool, submit.count, submit.scheduling.expected_time, now);
                }
            }
            What::Resized { run, count } => {
                if let Some(open) = self.job_of(*run).and_then(|job| self.open.get_mut(&job)) {
                    open.size = *count;
                }
            }
            What::Started { slot, node, .. } => self.on_started(*slot, *node, now),
            What::Ended { slot, ending: Ending::Completed, .. } => self.on_left(*slot, Leaves::Done, now),
            What::Ended { slot, .. } | What::Abandoned { slot, .. } => {
                self.on_left(*slot, Leaves::Failed, now)
            }
            What::Requeued { slot, .. } => self.on_left(*slot, Leaves::Queued, now),
            What::Canceled { run, from, to } => {
                let slots = (*from..*to).map(|element| Slot { run: *run, element });
                slots.for_each(|slot| self.on_left(slot, Leaves::Failed, now));
            }
            What::RunEnded { run, ending } => self.on_job_ended(*run, *ending, now),
            What::Moved { run, pool } => {
                if let Some((job, pool)) = self.job_of(*run).zip(self.pool_numbers.get(pool).copied()) {
                    self.on_moved(job, pool, now);
                }
            }
            What::Node { node, pool, change } => {
                if let Some(&pool) = self.pool_numbers.get(pool) {
                    let ledger = &mut self.vms.pools[pool];
                    ledger.provider.has_gang = !ledger.plan.zones.is_empty()
                        && self.open.values().any(|open| open.pool == pool && open.size > 1);
                    self.vms.sees(*node, pool, change, now);
                }
            }
            _ => {}
        }
    }
}

/// Returns the core's name for the pool with this index in the scenario. Pools are named by index because the core
/// restricts names more than scenarios do.
pub(super) fn pool_name(number: usize) -> String {
    format!("p{number}")
}
