//! Lets long-running runs yield, just after a checkpoint, to runs that have had less execution time.
//!
//! This is least attained service in levels that double (Gu et al., "Tiresias", NSDI'19). A run that has yielded keeps
//! its position in the queue, so it gets the next resources that become free by themselves. Only attempts whose
//! checkpoints are fresh at the same moment stop together: gathering several over time keeps GPUs idle, and lengthens
//! the mean wait.

use super::challengers::{ChallengerQuery, search_victims};
use super::ranking::Challenger;
use super::tenure::Tenures;
use super::victim_search::VictimLimit;
use super::victims::{self, Protection};
use crate::command::PlanCommand;
use crate::ids::{Fence, NodeId, RunId};
use crate::index::PoolNodes;
use crate::message::StopCause;
use crate::mutants::{self, Mutant};
use crate::plan::pass::Plan;
use crate::plan::placement::timeline::PoolInPass;
use crate::plan::placement::unplaced::Unplaced;
use crate::resources::Resources;
use crate::state::State;
use crate::state::runs::{Attempt, find_service_level};
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of waiting runs for which one pass searches for attempts that could yield.
const RUNS_PER_PASS: usize = 16;

/// Returns the time after a checkpoint during which an attempt may yield, where `share` is the length of a turn (the
/// pool's `yield_after`). This bounds the lost work to a sixtieth of a turn, but leaves the leader time for a pass.
pub fn find_fresh_time(share: Millis) -> Millis {
    Millis(share.0 / 60).clamp(Millis::seconds(2), Millis::seconds(60))
}

/// Returns whether the run `id` can be stopped and resumed with no effect other than the delay.
pub(crate) fn is_interruptible(state: &State, id: RunId) -> bool {
    let is_attended = state.settings(id).is_some_and(|settings| settings.is_session || settings.is_service);
    // A parent may have lent its place to its children, and a run with a deadline cannot afford to wait.
    let is_tied = state.trees.open_children(id) > 0 || state.run(id).is_none_or(|run| run.is_timed());
    !is_attended && !is_tied
}

/// Returns the service level of the run of `attempt`, if the attempt has run for its turn of `share` and would yield
/// just after a checkpoint. Otherwise returns `None`.
pub(crate) fn find_yielding_level(
    state: &State,
    attempt: &Attempt,
    share: Millis,
    now: Millis,
) -> Option<u8> {
    let (service, ran) = (state.run(attempt.slot.run)?.service(), now.since(attempt.placed));
    let may_yield = ran >= share
        && attempt.loan.is_none()
        && !service.is_set_back(now)
        && is_interruptible(state, attempt.slot.run);
    may_yield.then(|| find_service_level(service.served.after(ran), share))
}

/// Lists the attempts of a pool that could yield now, each with the service level of its run.
fn list_fresh_attempts(view: PoolInPass<'_>, share: Millis) -> BTreeMap<Fence, u8> {
    let (state, now) = (view.input.state, view.input.now);
    let has_saved = |attempt: &Attempt| attempt.saved > attempt.placed;
    let is_fresh = |attempt: &Attempt| {
        now.since(attempt.saved) <= find_fresh_time(share) || mutants::is(Mutant::YieldAnyTime)
    };
    let mut fresh = BTreeMap::new();
    for (fence, attempt) in state.attempts().filter(|(_, attempt)| has_saved(attempt) && is_fresh(attempt)) {
        let run =
            state.run(attempt.slot.run).filter(|run| run.pool == view.id && !fresh.contains_key(&fence));
        let Some((run, level)) = run.zip(find_yielding_level(state, attempt, share, now)) else { continue };
        let members = || run.elements.placed().filter(|_| run.gang().is_some()).map(|(_, fence)| fence);
        // In many gangs only one member saves checkpoints. Every member that does save must have just saved one.
        let is_ready =
            |member: &Attempt| member.stopping.is_none() && (!has_saved(member) || is_fresh(member));
        if members().filter_map(|fence| state.attempt(fence)).all(is_ready) {
            fresh.extend(members().chain([fence]).map(|fence| (fence, level)));
        }
    }
    fresh
}

/// Returns, for each resource, the largest amount that any of `nodes` has free once the `fresh` attempts and those that
/// are stopping have ended.
fn find_max_need(state: &State, nodes: &BTreeSet<NodeId>, fresh: &BTreeMap<Fence, u8>) -> Resources {
    nodes.iter().fold(Resources::default(), |max, &node| {
        let leaving = state
            .attempts_on(node)
            .filter(|(fence, attempt)| fresh.contains_key(fence) || attempt.stopping.is_some());
        let free = state.node(node).map(|node| node.free).unwrap_or_default();
        max.max_of_each(&leaving.fold(free, |free, (_, attempt)| free.plus(&attempt.resources)))
    })
}

/// Makes attempts yield to the waiting run that has had the least execution time, among the runs that a yield can help.
pub(super) fn yield_at_checkpoints(
    view: PoolInPass<'_>,
    unplaced: &Unplaced<'_>,
    share: Millis,
    plan: &mut Plan,
) {
    let (state, now) = (view.input.state, view.input.now);
    let fresh = list_fresh_attempts(view, share);
    if fresh.is_empty() {
        return;
    }
    let hosts: BTreeSet<NodeId> =
        fresh.keys().filter_map(|fence| Some(state.attempt(*fence)?.node)).collect();
    let query = ChallengerQuery {
        max_need: find_max_need(state, &hosts, &fresh),
        sort_key: Some(|demands| demands.bounds.min.service_level.into()),
        max_runs: RUNS_PER_PASS,
    };
    let tenures = Tenures::new(state, view.pool);
    for (id, run) in query.list_runs(view, unplaced, plan) {
        let own_level = run.service().find_waiting_level(now);
        let challenger = Challenger::new(view.input, view.pool, id, run);
        let list_victims = |node| {
            let yielding = state.attempts_on(node).filter(|(fence, attempt)| {
                fresh.get(fence).is_some_and(|level| *level > own_level || mutants::is(Mutant::YieldToAnyone))
                    && challenger.may_take_turn_from(attempt, tenures.find(attempt))
            });
            let victims = yielding
                .filter_map(|(fence, _)| victims::find_victim(state, view.pool, fence, view.input.moment()));
            victims::sort(victims.filter(|victim| victim.protection == Protection::None))
        };
        // A gang may also use nodes on which nothing has to stop.
        let ready = view.nodes.pool(view.id).into_iter().flat_map(PoolNodes::free).map(|(_, node)| node);
        let mut nodes = ready.filter(|node| run.members() > 1 || hosts.contains(node));
        let limit = Some(VictimLimit { tenures: &tenures, team: challenger.charged_team, is_owner: false });
        if let Some(choice) = search_victims(view, unplaced, id, &mut nodes, &list_victims, limit) {
            plan.commands.push(PlanCommand::Displace {
                by: Some(id),
                victims: choice.victims,
                cause: StopCause::Yielded,
            });
            plan.commands.push(PlanCommand::Claim { run: id, nodes: choice.nodes });
            return;
        }
    }
}
