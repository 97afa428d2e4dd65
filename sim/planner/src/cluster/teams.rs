//! The teams of a simulation by number. The core knows them by it, since it allows fewer names than traces have.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::scenario::Scenario;
use crate::workload::{Workload, WorkloadJob};

/// Number 0 stands for jobs without a team, the others follow in the order of their names.
#[derive(Debug)]
pub(super) struct Teams<'a> {
    numbers: BTreeMap<&'a str, usize>,
}

impl<'a> Teams<'a> {
    /// All teams that jobs or assumptions name.
    pub(super) fn of(workload: &'a Workload, scenario: &'a Scenario) -> Teams<'a> {
        let of_jobs = workload.jobs.iter().filter_map(|job| job.team.as_deref());
        let of_pools = scenario.pools.iter().filter_map(|pool| pool.team.as_deref());
        let of_quotas = scenario.quotas.iter().filter_map(|quota| quota.team.as_deref());
        let weighted = scenario.teams.iter().map(|team| &*team.team);
        let all = of_jobs.chain(of_pools).chain(of_quotas).chain(weighted);
        let mut numbers: BTreeMap<&str, usize> = all.map(|team| (team, 0)).collect();
        numbers.values_mut().zip(1..).for_each(|(team, number)| *team = number);
        Teams { numbers }
    }

    pub(super) fn count(&self) -> usize {
        self.numbers.len() + 1
    }

    pub(super) fn of_job(&self, job: &WorkloadJob) -> usize {
        job.team.as_deref().map_or(0, |team| self.number(team))
    }

    pub(super) fn number(&self, team: &str) -> usize {
        self.numbers.get(team).copied().unwrap_or(0)
    }

    /// The names by number.
    pub(super) fn names(&self) -> impl Iterator<Item = Option<Arc<str>>> + '_ {
        std::iter::once(None).chain(self.numbers.keys().map(|team| Some(Arc::from(*team))))
    }

    /// What the core calls a team. The names are in the order of the numbers, which decides between equal shares.
    pub(super) fn code(number: usize) -> String {
        format!("t{number:07}")
    }
}
