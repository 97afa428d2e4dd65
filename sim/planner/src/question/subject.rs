//! The jobs that a question is about, and the pools that they go to.

use tidegate_scheduler::limits::agreed;

use super::demand::part;
use super::target::JobsOf;
use crate::cluster::{CostWindow, Misfit, misfits, open_pools};
use crate::scenario::Scenario;
use crate::workload::{Workload, WorkloadJob};
use tidegate_sim_base::Micros;

/// The jobs of a pool, or of all pools; and of these the jobs of a team, or of all teams. Both are numbers.
pub(super) type Group = (Option<usize>, Option<usize>);

/// The workload of a question, as far as simulations do not change it.
#[derive(Clone, Debug)]
pub(super) struct Subject<'a> {
    pub(super) workload: &'a Workload,
    /// The pool that each job goes to at first.
    pub(super) homes: Vec<usize>,
    /// Why a job can never start, whatever is bought.
    pub(super) never: Vec<Option<Misfit>>,
    /// The teams that the question names.
    pub(super) teams: Vec<String>,
    /// The scenario without limits. Machines that are paid for stay as they are, unless there are no others.
    pub(super) free: Scenario,
    /// The length of the window that costs are spread over.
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

    /// Whether no figure counts this job.
    pub(super) fn leaves_out(&self, number: usize) -> bool {
        !self.can_start(number) || self.workload.jobs[number].submitted < Micros::millis(self.free.warm_up.0)
    }

    /// How long a job runs in a simulation.
    pub(super) fn runs(&self, number: usize) -> Micros {
        let job = &self.workload.jobs[number];
        if self.free.stops_at_requested { job.runs_within_limit() } else { job.runs }
    }

    /// What a job takes of the nodes of its pool.
    pub(super) fn part(&self, number: usize) -> u64 {
        let size = self.free.size(&self.free.pools[self.homes[number]].size);
        size.map_or(0, |size| part(&self.workload.jobs[number], &size.capacity))
    }

    /// The length of the window in seconds.
    pub(super) fn seconds(&self) -> f64 {
        self.weeks * 7.0 * 86_400.0
    }

    /// The number of the team that these jobs are of, if they are of one.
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

    /// The groups whose figures count this job.
    pub(super) fn groups(&self, number: usize) -> impl Iterator<Item = Group> + use<> {
        let home = Some(self.homes[number]);
        let of = self.workload.jobs[number].team.as_deref();
        let team = self.teams.iter().position(|team| Some(&**team) == of);
        let of_team = team.into_iter().flat_map(move |team| [(None, Some(team)), (home, Some(team))]);
        [(None, None), (home, None)].into_iter().chain(of_team)
    }
}

/// The pool that a job goes to if the pool has nodes enough: the first one that is open to it and has VMs that are large
/// enough.
fn home(scenario: &Scenario, job: &WorkloadJob) -> usize {
    let mut open = open_pools(scenario, job).peekable();
    let first = open.peek().copied();
    let fits = |number: &usize| {
        let size = scenario.size(&scenario.pools[*number].size);
        size.is_some_and(|size| size.capacity.fits(&job.needs))
    };
    open.find(fits).or(first).unwrap_or(0)
}
