//! Computes the share that each team and each person has of a pool. Whoever has the lowest share is next.

use crate::command::QuotaKey;
use crate::plan::pass::PlanInput;
use crate::state::pools::Pool;
use crate::state::quota::{Account, DecayingUse, Ratio};
use crate::state::run_quota::Meter;
use crate::time::Millis;
use std::cmp::Reverse;

/// The shares in one pool: present and recent use by the dominant resource, divided by a weight.
pub(crate) struct PoolShares<'a> {
    input: &'a PlanInput<'a>,
    pool: &'a Pool,
    /// The meters that may hold weights, the most specific first.
    meters: Vec<&'a Meter>,
}

impl<'a> PoolShares<'a> {
    pub(crate) fn new(input: &'a PlanInput<'a>, pool: &'a Pool) -> PoolShares<'a> {
        let mut meters: Vec<&Meter> = input.state.run_quota().list_meters(&pool.settings).collect();
        meters.sort_unstable_by_key(|meter| Reverse((meter.specificity(), meter.scope())));
        PoolShares { input, pool, meters }
    }

    /// Returns the share that a team would have with `more` millionths of a node added.
    pub(crate) fn find_team_share(&self, team: &str, more: i64) -> Ratio {
        compute_share(self.pool.teams.get(team), more, self.find_team_weight(team), self.input.now)
    }

    /// Returns the share of a user among the people of a team.
    pub(crate) fn find_personal_share(&self, team: &str, user: &str) -> Ratio {
        let history = self.pool.people.get(team).and_then(|users| users.get(user));
        compute_share(history, 0, self.find_user_weight(user), self.input.now)
    }

    /// Returns the weight of a team, from the quota on what runs hold or else from that of the pool's VMs.
    pub(crate) fn find_team_weight(&self, team: &str) -> u32 {
        self.meters.iter().find_map(|meter| meter.find_team_weight(team)).unwrap_or_else(|| {
            let Account { region, family, tier, workspace, .. } = self.pool.account();
            let (family, workspace, team) = (Some(family), Some(workspace), Some(team.to_owned()));
            let allowance =
                self.input.state.quota().allowance(&QuotaKey { region, family, tier, workspace, team });
            allowance.map_or(1, |allowance| allowance.weight)
        })
    }

    pub(crate) fn find_user_weight(&self, user: &str) -> u32 {
        self.meters.iter().find_map(|meter| meter.find_user_weight(user)).unwrap_or(1)
    }
}

fn compute_share(history: Option<&DecayingUse>, more: i64, weight: u32, now: Millis) -> Ratio {
    let history = history.copied().unwrap_or_default();
    // Both values are in billionths of a node.
    let present = u128::from(history.rate().saturating_add_signed(more)) * 1000;
    Ratio { over: present + u128::from(history.average_milli(now)), under: weight.into() }
}
