//! Computes the share that each team has of a pool: the team with the lowest share is next.

use crate::command::{QueueOrder, QuotaKey};
use crate::index::{Queue, Rank};
use crate::mutants::{self, Mutant};
use crate::plan::pass::PlanInput;
use crate::state::pools::Pool;
use crate::state::quota::{Account, Ratio};
use std::collections::BTreeMap;

/// What a team had taken in a pass after each of its placed runs.
type TakenByRank = Vec<(Rank, u128)>;

/// The share of each team, updated during a pass.
#[derive(Default)]
pub(crate) struct TeamShares<'a> {
    /// Each with its share before the pass.
    teams: BTreeMap<&'a str, (Ratio, TakenByRank)>,
}

impl<'a> TeamShares<'a> {
    /// The shares of the teams in a queue; empty if there are no two to compare.
    pub(crate) fn of(input: &PlanInput<'_>, pool: &Pool, queue: &'a Queue) -> TeamShares<'a> {
        if pool.settings.order == QueueOrder::Strict || queue.teams().len() < 2 {
            return TeamShares::default();
        }
        let share = |team: &'a str| (team, (share_with(input, pool, team, 0), Vec::new()));
        TeamShares { teams: queue.teams().map(share).collect() }
    }

    /// Whether there are no shares to compare.
    pub(crate) fn is_empty(&self) -> bool {
        self.teams.is_empty()
    }

    /// The share of a team at the turn of its run with this rank: the smallest is next.
    pub(crate) fn share_at(&self, team: &str, rank: Rank) -> Ratio {
        match self.teams.get(team).filter(|_| !mutants::is(Mutant::IgnoreShares)) {
            Some((Ratio { over, under }, taken)) => {
                let before = taken[..taken.partition_point(|(placed, _)| *placed <= rank)].last();
                Ratio { over: over + before.map_or(0, |(_, taken)| *taken), under: *under }
            }
            None => Ratio::NOTHING,
        }
    }

    /// Adds millionths of a node to what a team has, for its run with this rank. Runs are placed in the order of their ranks.
    pub(crate) fn take(&mut self, team: &str, rank: Rank, part: u64) {
        if let Some((_, taken)) = self.teams.get_mut(team) {
            debug_assert!(taken.last().is_none_or(|(last, _)| *last <= rank), "{rank:?} is out of order");
            taken.push((rank, taken.last().map_or(0, |(_, taken)| *taken) + u128::from(part) * 1000));
        }
    }
}

fn weight(input: &PlanInput<'_>, pool: &Pool, team: &str) -> u128 {
    let Account { region, family, tier, workspace, .. } = pool.account();
    let key = QuotaKey {
        region,
        family: Some(family),
        tier,
        workspace: Some(workspace),
        team: Some(team.to_owned()),
    };
    input.state.quota().allowance(&key).map_or(1, |allowance| u128::from(allowance.weight))
}

/// The share that a team would have with `more` millionths of a node added: its present and its recent use, divided
/// by its weight.
pub(crate) fn share_with(input: &PlanInput<'_>, pool: &Pool, team: &str, more: i64) -> Ratio {
    let history = pool.teams.get(team).copied().unwrap_or_default();
    // Both values are in billionths of a node.
    let has = u128::from(history.rate().saturating_add_signed(more)) * 1000;
    let had = u128::from(history.average_milli(input.now));
    Ratio { over: has + had, under: weight(input, pool, team) }
}
