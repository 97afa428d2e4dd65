//! Simulates the jobs of a workload under a reference policy.

use super::Policy;
use super::by_wait::{ByWait, unicep, wfp3};
use super::conservative::Conservative;
use super::easy::Easy;
use super::in_order::InOrder;
use super::least_attained_service::LeastAttained;
use super::machine::ReferenceMachine;
use super::request::{JobOrder, Request, UNKNOWN, f1};
use super::scheduler::{Scheduler, simulate};
use crate::outcome::{AmountOverTime, Figures, JobOutcome, Sample, Span};
use crate::workload::WorkloadJob;
use tidegate_sim_base::Micros;

/// The size of the machine and the period to simulate.
#[derive(Clone, Copy, Debug)]
pub struct PolicyOptions {
    pub cpus: u32,
    /// The end of the warm-up, during which the machine fills up. Jobs that are submitted earlier are simulated, but
    /// left out of the statistics.
    pub warm_up: Micros,
    /// The time at which the simulation ends at the latest, or `None` to run until the last job has ended.
    pub until: Option<Micros>,
}

/// The result of simulating a workload under a reference policy.
#[derive(Clone, Debug)]
pub struct PolicyReplay {
    pub policy: Policy,
    /// The outcome of each job, in the order of the workload.
    pub outcomes: Vec<JobOutcome>,
    /// The indices of the jobs that were left out because they need more processors than the machine has.
    pub too_large: Vec<usize>,
    /// The number of jobs that were stopped at the time limit that their users had requested.
    pub stopped_at_limit: usize,
    /// The number of busy processors over time, after the warm-up.
    pub usage: AmountOverTime,
    pub cpus: u32,
    /// The period that the statistics cover, from the end of the warm-up to the end of the simulation.
    pub span: Span,
}

impl PolicyReplay {
    /// Computes the statistics of the `jobs` that fit the machine, all weighted equally. Returns `None` if no such job
    /// was submitted within `span`.
    pub fn figures(&self, jobs: &[WorkloadJob]) -> Option<Figures> {
        let mut too_large = self.too_large.iter().peekable();
        let fits = |at: &usize| too_large.next_if(|large| *large == at).is_none();
        let samples = (0..jobs.len()).filter(fits).map(|at| Sample::of(&jobs[at], self.outcomes[at]));
        Figures::of(samples, self.span)
    }

    /// Returns the fraction of the machine that was in use after the warm-up, from 0 to 1.
    pub fn utilisation(&self) -> f64 {
        self.usage.mean(self.span.end) / f64::from(self.cpus.max(1))
    }
}

/// Simulates `jobs` under `policy`. The jobs need not be sorted; jobs with the same submission time are submitted in
/// the order in which they are listed.
pub fn replay(jobs: &[WorkloadJob], policy: Policy, options: &PolicyOptions) -> PolicyReplay {
    let (mut order, too_large): (Vec<usize>, Vec<usize>) =
        (0..jobs.len()).partition(|at| jobs[*at].cpus() <= options.cpus);
    order.sort_by_key(|at| jobs[*at].submitted);
    let runs: Vec<Micros> = order.iter().map(|at| jobs[*at].runs_within_limit()).collect();
    let request = |(at, runs): (&usize, &Micros)| Request {
        submitted: jobs[*at].submitted,
        cpus: jobs[*at].cpus(),
        estimate: if policy.sees_run_times() { *runs } else { jobs[*at].requested.unwrap_or(UNKNOWN) },
    };
    let requests: Vec<Request> = order.iter().zip(&runs).map(request).collect();
    let mut machine = ReferenceMachine::new(options.cpus, &requests, &runs, options.warm_up);
    let mut scheduler = scheduler(policy, &requests, options.cpus);
    let last = simulate(&mut machine, &requests, scheduler.as_mut(), options.until);
    let (simulated, usage) = machine.into_outcomes();
    let is_stopped = |(at, outcome): (&usize, &JobOutcome)| {
        outcome.ended.is_some() && jobs[*at].requested.is_some_and(|limit| limit < jobs[*at].runs)
    };
    let stopped_at_limit = order.iter().zip(&simulated).filter(|job| is_stopped(*job)).count();
    let mut outcomes = vec![JobOutcome::default(); jobs.len()];
    for (at, outcome) in order.into_iter().zip(simulated) {
        outcomes[at] = outcome;
    }
    let span = Span { warm_up: options.warm_up, end: options.until.unwrap_or(last) };
    PolicyReplay { policy, outcomes, too_large, stopped_at_limit, usage, cpus: options.cpus, span }
}

fn scheduler<'a>(policy: Policy, requests: &'a [Request], cpus: u32) -> Box<dyn Scheduler + 'a> {
    let in_order = |order| Box::new(InOrder::new(requests, order));
    let easy = || Easy::new(requests, cpus);
    match policy {
        Policy::FirstComeFirstServed => in_order(JobOrder::by_submission(requests)),
        Policy::ShortestFirst => in_order(JobOrder::by_estimate(requests)),
        Policy::F1 => in_order(JobOrder::by_score(requests, f1)),
        Policy::LeastAttainedService => Box::new(LeastAttained::new(requests, cpus)),
        Policy::Easy | Policy::EasyClairvoyant => Box::new(easy()),
        Policy::EasyByShortest => Box::new(easy().passing_in(JobOrder::by_estimate(requests))),
        Policy::Conservative => Box::new(Conservative::new(requests, cpus)),
        Policy::Wfp3 => Box::new(ByWait::new(requests, wfp3)),
        Policy::Unicep => Box::new(ByWait::new(requests, unicep)),
    }
}
