//! A machine of identical processors, and the jobs on it.

use super::request::Request;
use crate::outcome::{AmountOverTime, JobOutcome};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use tidegate_sim_base::Micros;

const NEVER: Micros = Micros(u64::MAX);

/// Runs the jobs that a scheduler starts. How long each job really runs is known here alone.
#[derive(Debug)]
pub struct ReferenceMachine {
    now: Micros,
    free: u32,
    jobs: Vec<MachineJob>,
    /// Ends of running jobs, each with the number of its start. An entry is void if the job has another end by now.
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
    /// When the job ends; `NEVER` unless it runs.
    ends: Micros,
    outcome: JobOutcome,
}

impl ReferenceMachine {
    /// An idle machine, for jobs that run this long. Its use is measured from `measured_from` on.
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

    /// Takes the processors of a running job, which can go on later and loses nothing.
    pub fn pause(&mut self, job: usize) {
        let paused = &mut self.jobs[job];
        assert!(paused.ends != NEVER, "job {job} does not run");
        paused.left = paused.ends.since(self.now);
        paused.ends = NEVER;
        self.free += paused.cpus;
        self.usage.remove(self.now, paused.cpus.into());
    }

    /// Has the scheduler asked at this time, even if nothing else happens.
    pub fn wake_up(&mut self, at: Micros) {
        self.wake_ups.push(Reverse(at));
    }

    /// When a job ends, or the scheduler wants to be asked.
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

    /// Moves the clock.
    pub fn advance(&mut self, now: Micros) {
        self.now = now;
        while self.wake_ups.peek().is_some_and(|Reverse(at)| *at <= now) {
            self.wake_ups.pop();
        }
    }

    /// Ends the next job that has run long enough by now. Jobs that end at the same time do so in the order of their starts.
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

    /// What became of each job, and how much of the machine was used.
    pub fn into_outcomes(self) -> (Vec<JobOutcome>, AmountOverTime) {
        (self.jobs.into_iter().map(|job| job.outcome).collect(), self.usage)
    }
}
