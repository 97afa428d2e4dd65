//! The jobs that a question is about, and the pools that they go to.

use tidegate_scheduler::limits::agreed;

use super::demand::part;
use super::target::JobsOf;
use crate::cluster::{CostWindow, Misfit, misfits, open_pools};
use crate::scenario::Scenario;
use crate::workload::{Workload, WorkloadJob};
use tidegate_sim_base::Micros;

/// A group of jobs, as a pool index and a team index. `None` stands for all pools or for all teams.
pub(super) type Group = (Option<usize>, Option<usize>);

/// The workload of a question, with the facts about it that are the same in every simulation.
#[derive(Clone, Debug)]
pub(super) struct Subject<'a> {
    pub(super) workload: &'a Workload,
    /// The index of the pool to which each job is first submitted.
    pub(super) homes: Vec<usize>,
    /// For each job, the reason why it can never start whatever is bought, or `None` if it can start.
    pub(super) never: Vec<Option<Misfit>>,
    /// The teams that the question names.
    pub(super) teams: Vec<String>,
    /// The scenario without limits. Machines that are paid for stay as they are, unless there are no others.
    pub(super) free: Scenario,
    /// The length of the cost window, in weeks.
    pub(super) weeks: f64,
    pub(super) window: CostWindow,
}

impl<'a> Subject<'a> {
    pub(super) fn new(workload: &'a Workload, scenario: &Scenario, teams: Vec<String>) -> Subject<'a> {
        let mut free = Scenario { quotas: Vec::new(), ..scenario.clone() };
        for pool in free.pools.iter_mut().filter(|pool| scenario.can_resize(pool)) {
            if pool.min_nodes == pool.max_nodes {
                pool.min_nodes = 0;
            }
            pool.max_nodes = agreed::INSTANCES;
        }
        let window = CostWindow::of(workload, scenario);
        Subject {
            workload,
            homes: workload.jobs.iter().map(|job| home(scenario, job)).collect(),
            never: misfits(&free, &workload.jobs),
            teams,
            free,
            weeks: window.weeks(),
            window,
        }
    }

    pub(super) fn can_start(&self, number: usize) -> bool {
        self.never[number].is_none()
    }

    /// Returns `true` if job `number` is left out of all figures, because it can never start or belongs to the warm-up.
    pub(super) fn leaves_out(&self, number: usize) -> bool {
        !self.can_start(number) || self.workload.jobs[number].submitted < Micros::millis(self.free.warm_up.0)
    }

    /// Returns the run time of job `number` in a simulation.
    pub(super) fn runs(&self, number: usize) -> Micros {
        let job = &self.workload.jobs[number];
        if self.free.stops_at_requested { job.runs_within_limit() } else { job.runs }
    }

    /// Returns the demand of job `number`, in millionths of a node of its pool.
    pub(super) fn part(&self, number: usize) -> u64 {
        let size = self.free.size(&self.free.pools[self.homes[number]].size);
        size.map_or(0, |size| part(&self.workload.jobs[number], &size.capacity))
    }

    /// Returns the length of the cost window, in seconds.
    pub(super) fn seconds(&self) -> f64 {
        self.weeks * 7.0 * 86_400.0
    }

    /// Returns the index in `teams` of the team that `jobs` selects, or `None` if `jobs` does not select one of these
    /// teams.
    pub(super) fn team_number(&self, jobs: &JobsOf) -> Option<usize> {
        match jobs {
            JobsOf::Team(team) => self.teams.iter().position(|known| known == team),
            JobsOf::All | JobsOf::Pool(_) => None,
        }
    }

    pub(super) fn pool_number(&self, jobs: &JobsOf) -> Option<usize> {
        match jobs {
            JobsOf::Pool(pool) => self.free.find_pool(pool),
            JobsOf::All | JobsOf::Team(_) => None,
        }
    }

    /// Returns the groups whose figures include job `number`.
    pub(super) fn groups(&self, number: usize) -> impl Iterator<Item = Group> + use<> {
        let home = Some(self.homes[number]);
        let of = self.workload.jobs[number].team.as_deref();
        let team = self.teams.iter().position(|team| Some(&**team) == of);
        let of_team = team.into_iter().flat_map(move |team| [(None, Some(team)), (home, Some(team))]);
        [(None, None), (home, None)].into_iter().chain(of_team)
    }
}

/// Returns the index of the pool that `job` goes to if pools have enough nodes: the first pool that is open to the job
/// and has large enough VMs.
fn home(scenario: &Scenario, job: &WorkloadJob) -> usize {
    let mut open = open_pools(scenario, job).peekable();
    let first = open.peek().copied();
    let fits = |number: &usize| {
        let size = scenario.size(&scenario.pools[*number].size);
        size.is_some_and(|size| size.capacity.fits(&job.needs))
    };
    open.find(fits).or(first).unwrap_or(0)
}
