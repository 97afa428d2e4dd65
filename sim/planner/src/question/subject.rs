//! The jobs that a question is about, and the pools that they go to.

use super::target::JobsOf;
use crate::cluster::{CostWindow, open_pools};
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
    /// Jobs that can never start, whatever is bought.
    pub(super) never: Vec<bool>,
    /// The teams that the question names.
    pub(super) teams: Vec<String>,
    pools: Vec<String>,
    /// The length of the window that costs are spread over.
    pub(super) weeks: f64,
    warm_up: Micros,
}

impl<'a> Subject<'a> {
    pub(super) fn new(workload: &'a Workload, scenario: &Scenario, teams: Vec<String>) -> Subject<'a> {
        let jobs = &workload.jobs;
        Subject {
            workload,
            homes: jobs.iter().map(|job| home(scenario, job)).collect(),
            never: vec![false; jobs.len()],
            teams,
            pools: scenario.pools.iter().map(|pool| pool.name.clone()).collect(),
            weeks: CostWindow::of(workload, scenario).weeks(),
            warm_up: Micros::millis(scenario.warm_up.0),
        }
    }

    /// Whether no figure counts this job.
    pub(super) fn leaves_out(&self, number: usize) -> bool {
        self.never[number] || self.workload.jobs[number].submitted < self.warm_up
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
            JobsOf::Pool(pool) => self.pools.iter().position(|known| known == pool),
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
    let mut open = open_pools(&scenario.pools, job).peekable();
    let first = open.peek().copied();
    let fits = |number: &usize| {
        let size = scenario.size(&scenario.pools[*number].size);
        size.is_some_and(|size| size.capacity.fits(&job.needs))
    };
    open.find(fits).or(first).unwrap_or(0)
}
