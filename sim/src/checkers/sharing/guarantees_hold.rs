//! Checks that a preemption or a yield takes from another team only what that team borrows. Only an owner that reclaims
//! may go beyond that, and by no more than one victim. `preemptible: false` holds as far as the team's guarantee covers
//! its protected runs.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::run_quota::{AttemptGroup, NaiveMeter, NaiveRunQuota, group_attempts};
use std::collections::BTreeMap;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{Command, PlanCommand};
use tidegate_scheduler::ids::{Fence, RunId};
use tidegate_scheduler::message::StopCause;

pub(crate) struct GuaranteesHold;

/// Returns whether the protected runs of `team` exceed its guarantee, so that some of them have no protection.
fn has_exposed_runs(state: &State, meter: &NaiveMeter<'_>, groups: &[AttemptGroup<'_>], team: &str) -> bool {
    let protected = groups
        .iter()
        .filter(|group| group.is_protected && !group.is_stopping && state.charged_team(group.run) == team);
    meter.scope.unit.is_gpus()
        && protected.map(|group| meter.measure_group(group)).sum::<u64>() > meter.find_nominal(team)
}

/// Returns the title and the description of the violation if preempting `victims` for the run `by` breaks a guarantee,
/// and otherwise `None`.
fn judge(
    state: &State,
    by: RunId,
    victims: &[Fence],
    coverage: &mut Coverage,
) -> Option<(&'static str, String)> {
    let (quota, groups) = (NaiveRunQuota::of(state, state.moment()), group_attempts(state));
    // For each account with victims: the amount that it borrows, whether an owner is reclaiming it, and the size of
    // each victim.
    let mut losses: BTreeMap<_, (u64, bool, Vec<u64>)> = BTreeMap::new();
    for group in &groups {
        let mut stopped = group.fences.iter().filter(|fence| victims.contains(fence));
        let Some((fence, meter)) =
            stopped.find_map(|fence| Some((*fence, quota.find_owning_of(state, *fence)?)))
        else {
            continue;
        };
        let team = state.charged_team(group.run);
        if group.is_protected {
            if !has_exposed_runs(state, meter, &groups, team) {
                return Some((
                    "protection holds",
                    format!("{fence} is not preemptible, and team `{team}` owns what it holds"),
                ));
            }
            coverage.mark(Mark::ProtectedGuestStopped);
        }
        if team != state.charged_team(by) {
            let is_owner = quota.is_guaranteed(state, by, state.attempt(fence).map(|attempt| attempt.node));
            let loss = losses.entry((&meter.scope, team)).or_insert((
                meter.count_borrowed(&groups, team),
                is_owner,
                Vec::new(),
            ));
            loss.2.push(meter.measure_group(group));
        }
    }
    losses.into_iter().find_map(|((scope, team), (borrowed, is_owner, amounts))| {
        let (sum, largest) = (amounts.iter().sum::<u64>(), amounts.iter().max()?);
        if is_owner {
            coverage.mark(Mark::GuestStopped);
        }
        let is_allowed = if is_owner { sum - largest < borrowed } else { sum <= borrowed };
        (!is_allowed).then(|| {
            (
                "guarantees hold",
                format!("team `{team}` borrows {borrowed} of {scope:?}, but loses {amounts:?}"),
            )
        })
    })
}

impl Checker for GuaranteesHold {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        for command in at.commands.iter().filter(|_| !at.before.run_quota().is_empty()) {
            if let Command::Plan(
                PlanCommand::Preempt { run, victims }
                | PlanCommand::Displace { by: Some(run), victims, cause: StopCause::Yielded },
            ) = command
                && let Some((title, why)) = judge(at.before, *run, victims, coverage)
            {
                problems.push(format!(
                    "{title}: entry {}: {victims:?} are stopped for {run}, although {why}",
                    at.index
                ));
            }
        }
    }
}
