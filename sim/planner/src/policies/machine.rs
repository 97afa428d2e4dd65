//! A machine of identical processors, and the jobs on it.

use super::request::Request;
use crate::outcome::{AmountOverTime, JobOutcome};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use tidegate_sim_base::Micros;

const NEVER: Micros = Micros(u64::MAX);

/// A machine that runs the jobs that a scheduler starts. Only the machine knows the true run times.
#[derive(Debug)]
pub struct ReferenceMachine {
    now: Micros,
    free: u32,
    jobs: Vec<MachineJob>,
    /// The ends of running jobs, as end time, start sequence number and job index. An entry is stale if the job's end
    /// has changed since.
    ends: BinaryHeap<Reverse<(Micros, u32, u32)>>,
    starts: u32,
    wake_ups: BinaryHeap<Reverse<Micros>>,
    usage: AmountOverTime,
}

#[derive(Clone, Copy, Debug)]
struct MachineJob {
    cpus: u32,
    /// Run time that was left when the job last started.
    left: Micros,
    /// The time at which the job ends, or `NEVER` if it is not running.
    ends: Micros,
    outcome: JobOutcome,
}

impl ReferenceMachine {
    /// Creates an idle machine with `cpus` processors for `requests`, whose true run times are `runs`. Usage is
    /// measured from `measured_from` on.
    pub fn new(cpus: u32, requests: &[Request], runs: &[Micros], measured_from: Micros) -> ReferenceMachine {
        let job = |(request, runs): (&Request, &Micros)| MachineJob {
            cpus: request.cpus,
            left: *runs,
            ends: NEVER,
            outcome: JobOutcome::default(),
        };
        ReferenceMachine {
            now: Micros(0),
            free: cpus,
            jobs: requests.iter().zip(runs).map(job).collect(),
            ends: BinaryHeap::new(),
            starts: 0,
            wake_ups: BinaryHeap::new(),
            usage: AmountOverTime::new(measured_from),
        }
    }

    pub fn free(&self) -> u32 {
        self.free
    }

    /// Starts a job, or continues it after a pause.
    ///
    /// # Panics
    ///
    /// If too few processors are free, or the job runs already: that is a bug of the scheduler.
    pub fn start(&mut self, job: usize) {
        let at = self.now;
        let started = &mut self.jobs[job];
        assert!(started.ends == NEVER, "job {job} runs already");
        let free = self.free.checked_sub(started.cpus);
        self.free = free.unwrap_or_else(|| panic!("job {job} does not fit into {} processors", self.free));
        started.ends = at.after(started.left);
        started.outcome.started.get_or_insert(at);
        self.starts += 1;
        self.ends.push(Reverse((started.ends, self.starts, job as u32)));
        self.usage.add(at, started.cpus.into());
    }

    /// Pauses a running job and frees its processors. The job can be resumed later and loses no work.
    pub fn pause(&mut self, job: usize) {
        let paused = &mut self.jobs[job];
        assert!(paused.ends != NEVER, "job {job} does not run");
        paused.left = paused.ends.since(self.now);
        paused.ends = NEVER;
        self.free += paused.cpus;
        self.usage.remove(self.now, paused.cpus.into());
    }

    /// Schedules a scheduler pass at `at`, even if nothing else happens then.
    pub fn wake_up(&mut self, at: Micros) {
        self.wake_ups.push(Reverse(at));
    }

    /// Returns the time of the next job end or wake-up, or `None` if there is neither.
    pub fn next_event(&mut self) -> Option<Micros> {
        while let Some(Reverse((at, _, job))) = self.ends.peek()
            && self.jobs[*job as usize].ends != *at
        {
            self.ends.pop();
        }
        let end = self.ends.peek().map(|Reverse((at, ..))| *at);
        let wake_up = self.wake_ups.peek().map(|Reverse(at)| *at);
        end.into_iter().chain(wake_up).min()
    }

    /// Advances the clock to `now`, and discards the wake-ups that are due.
    pub fn advance(&mut self, now: Micros) {
        self.now = now;
        while self.wake_ups.peek().is_some_and(|Reverse(at)| *at <= now) {
            self.wake_ups.pop();
        }
    }

    /// Ends the next job that is due by now and returns its index, or `None` if no job is due. Jobs that are due at the
    /// same time end in the order in which they started.
    pub fn end_next(&mut self) -> Option<usize> {
        while let Some(Reverse((at, _, job))) = self.ends.peek().copied()
            && at <= self.now
        {
            self.ends.pop();
            let job = job as usize;
            let ended = &mut self.jobs[job];
            if ended.ends == at {
                ended.ends = NEVER;
                ended.outcome.ended = Some(at);
                self.free += ended.cpus;
                self.usage.remove(at, ended.cpus.into());
                return Some(job);
            }
        }
        None
    }

    /// Consumes the machine, and returns the outcome of each job and the processor usage.
    pub fn into_outcomes(self) -> (Vec<JobOutcome>, AmountOverTime) {
        (self.jobs.into_iter().map(|job| job.outcome).collect(), self.usage)
    }
}
