//! Computes the share that each team and each person has of a pool. The one with the lowest share is next.

use crate::access::principal;
use crate::command::QueueOrder;
use crate::command::QuotaKey;
use crate::ids::RunId;
use crate::index::Rank;
use crate::plan::pass::PlanInput;
use crate::state::pools::Pool;
use crate::state::quota::{Account, DecayingUse, Ratio};
use crate::state::run_quota::Meter;
use crate::time::Millis;
use std::cmp::Reverse;

/// A calculator for the shares in one pool. A share is current and recent usage of the dominant resource, divided by a
/// weight.
#[derive(Clone)]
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

    /// Returns the share that a person would have within a team with `more` millionths of a node added.
    pub(crate) fn find_personal_share(&self, team: &str, user: &str, more: i64) -> Ratio {
        let history = self.pool.people.get(team).and_then(|users| users.get(user));
        compute_share(history, more, self.find_user_weight(user), self.input.now)
    }

    /// Returns whether the waiting run `first` is ahead of `second` by band, pin, shares and rank.
    pub(crate) fn is_ahead(&self, first: RunId, second: RunId) -> bool {
        let state = self.input.state;
        self.is_ahead_given(first, second, state.run(first).and_then(|run| state.pinned_run(run.pool)))
    }

    /// Returns whether `first` is ahead of `second`, if the run `pinned` goes first within its band.
    pub(crate) fn is_ahead_given(&self, first: RunId, second: RunId, pinned: Option<RunId>) -> bool {
        let state = self.input.state;
        let order = self.pool.settings.order;
        let is_one_team = state.run(first).map(|run| run.team()) == state.run(second).map(|run| run.team());
        let find_key = |id: RunId| {
            let run = state.run(id)?;
            let share = match order {
                QueueOrder::Strict => Ratio::NOTHING,
                QueueOrder::People if is_one_team => {
                    self.find_personal_share(run.team(), principal::user_of(state.owner(id)), 0)
                }
                QueueOrder::Fair | QueueOrder::People => self.find_team_share(run.team(), 0),
            };
            let rank = Rank::of(id, run, &self.pool.settings);
            Some((rank.standing(), pinned != Some(id), share, rank))
        };
        find_key(first) < find_key(second)
    }

    /// Returns the shares of the people of `team` who have waiting runs. `people` contains each person's name and first
    /// waiting run.
    ///
    /// Runs are indivisible, so current usage alone would round each person's part of the pool the same way for ever. A
    /// person who has had more than the others is therefore charged most of their next run in advance, and so gets an
    /// odd remaining slot only after the others have caught up. Charging a whole run would also upset a pool that
    /// divides evenly.
    pub(crate) fn list_personal_shares(&self, team: &str, people: &[(&str, RunId)]) -> Vec<Ratio> {
        let histories = self.pool.people.get(team);
        let capacity = self.pool.capacity();

        // Look up each person's present use, and the past use for each unit of weight.
        let find_use = |(user, _): &(&str, RunId)| {
            let history = histories.and_then(|users| users.get(*user)).copied().unwrap_or_default();
            let past = history.average_milli(self.input.now).into();
            (history.rate(), Ratio { over: past, under: self.find_user_weight(user).into() })
        };
        let uses: Vec<(u64, Ratio)> = people.iter().map(find_use).collect();
        let mean = Ratio {
            over: uses.iter().map(|(_, past)| past.over).sum(),
            under: uses.iter().map(|(_, past)| past.under).sum(),
        };

        let mut shares = Vec::with_capacity(people.len());
        for (&(present, past), &(_, next)) in uses.iter().zip(people) {
            let mut advance = 0;
            if past > mean
                && let Some(run) = self.input.state.run(next)
            {
                advance = run.need.on(capacity).dominant_part(capacity) * 7 / 8;
            }
            shares.push(Ratio { over: u128::from(present + advance) * 1000 + past.over, ..past });
        }
        shares
    }

    /// Returns the weight of `team`, taken from the run quota or else from the quota on the pool's VMs. The default
    /// is 1.
    pub(crate) fn find_team_weight(&self, team: &str) -> u32 {
        if let Some(weight) = self.meters.iter().find_map(|meter| meter.find_team_weight(team)) {
            return weight;
        }

        // A key is costly to build, and many clusters have no quota of VMs.
        let quota = self.input.state.quota();
        if !quota.has_allowances() {
            return 1;
        }
        let Account { region, family, tier, workspace, .. } = self.pool.account();
        let key = QuotaKey::new(region, tier)
            .with_family(Some(family))
            .with_workspace(Some(workspace))
            .with_team(Some(team.to_owned()));
        quota.allowance(&key).map_or(1, |allowance| allowance.weight)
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
