//! Assigns numbers to the teams and users of a simulation. The core knows them by number, because it restricts names
//! more than traces do.

use std::collections::BTreeMap;
use std::sync::Arc;

use tidegate_scheduler::booking::BookingHolder;
use tidegate_scheduler::run_quota::QuotaHolder;

use crate::scenario::Scenario;
use crate::workload::{Workload, WorkloadJob};

/// The numbers of teams and users. Number 0 stands for jobs without a team; the teams follow in the order of their
/// names.
#[derive(Debug)]
pub(super) struct Teams<'a> {
    numbers: BTreeMap<&'a str, usize>,
    /// The number of each user, assigned in the same way as for teams. Users are numbered only if some rule depends on
    /// them.
    users: BTreeMap<&'a str, usize>,
}

impl<'a> Teams<'a> {
    /// Numbers all teams that the jobs of `workload` or the `scenario` name.
    pub(super) fn of(workload: &'a Workload, scenario: &'a Scenario) -> Teams<'a> {
        let of_jobs = workload.jobs.iter().filter_map(|job| job.team.as_deref());
        let of_pools = scenario.pools.iter().filter_map(|pool| pool.team.as_deref());
        let of_quotas = scenario.quotas.iter().filter_map(|quota| quota.team.as_deref());
        let weighted = scenario.teams.iter().map(|team| &*team.team);
        let mut teams: Vec<&str> = of_pools.chain(of_quotas).chain(weighted).collect();
        let mut users: Vec<&str> = scenario.operators.iter().map(String::as_str).collect();
        for quota in &scenario.run_quotas {
            match &quota.holder {
                QuotaHolder::Team(team) => teams.push(team),
                QuotaHolder::User(user) => users.push(user),
                _ => {}
            }
        }
        for booking in &scenario.bookings {
            match &booking.holder {
                BookingHolder::Team(team) => teams.push(team),
                BookingHolder::Users(holders) => users.extend(holders.iter().map(String::as_str)),
                _ => {}
            }
        }
        let jobs = if scenario.needs_owners() { &workload.jobs[..] } else { &[] };
        let owners = jobs.iter().filter_map(|job| job.user.as_deref());
        Teams { numbers: assign_numbers(of_jobs.chain(teams)), users: assign_numbers(owners.chain(users)) }
    }

    /// Returns the core's name for `user`. All jobs without a user belong to one additional user.
    pub(super) fn encode_user(&self, user: Option<&str>) -> String {
        format!("u{:07}", user.and_then(|user| self.users.get(user)).unwrap_or(&0))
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

    /// Returns the team names in the order of their numbers, starting with `None` for jobs without a team.
    pub(super) fn names(&self) -> impl Iterator<Item = Option<Arc<str>>> + '_ {
        std::iter::once(None).chain(self.numbers.keys().map(|team| Some(Arc::from(*team))))
    }

    /// Returns the core's name for team `number`. The names sort in the order of the numbers, which breaks ties between
    /// equal shares.
    pub(super) fn code(number: usize) -> String {
        format!("t{number:07}")
    }
}

fn assign_numbers<'a>(names: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, usize> {
    let mut numbers: BTreeMap<&str, usize> = names.map(|name| (name, 0)).collect();
    numbers.values_mut().zip(1..).for_each(|(name, number)| *name = number);
    numbers
}
