//! Simulates the jobs of a workload by a reference policy.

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

/// The machine, and the time that is simulated.
#[derive(Clone, Copy, Debug)]
pub struct PolicyOptions {
    pub cpus: u32,
    /// Jobs that are submitted earlier are simulated, but not in the figures: the machine fills up first.
    pub warm_up: Micros,
    /// When the simulation ends, if that is before the last job does.
    pub until: Option<Micros>,
}

/// What a policy made of a workload.
#[derive(Clone, Debug)]
pub struct PolicyReplay {
    pub policy: Policy,
    /// What became of each job, in the order of the workload.
    pub outcomes: Vec<JobOutcome>,
    /// Jobs that need more processors than the machine has. They were left out.
    pub too_large: Vec<usize>,
    /// Jobs that were stopped because the time that their users had asked for was over.
    pub stopped_at_limit: usize,
    /// Busy processors after the warm-up.
    pub usage: AmountOverTime,
    pub cpus: u32,
    /// The jobs in the figures, and the end of the simulation.
    pub span: Span,
}

impl PolicyReplay {
    /// Figures over the jobs that fit the machine, all of which count the same.
    pub fn figures(&self, jobs: &[WorkloadJob]) -> Option<Figures> {
        let mut too_large = self.too_large.iter().peekable();
        let fits = |at: &usize| too_large.next_if(|large| *large == at).is_none();
        let samples = (0..jobs.len()).filter(fits).map(|at| Sample::of(&jobs[at], self.outcomes[at]));
        Figures::of(samples, self.span)
    }

    /// The part of the machine that was in use after the warm-up, from 0 to 1.
    pub fn utilisation(&self) -> f64 {
        self.usage.mean(self.span.end) / f64::from(self.cpus.max(1))
    }
}

/// Simulates jobs by a policy. They may have any order, and those of one moment are served as they come.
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
