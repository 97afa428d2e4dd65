//! Checks that a serverless VM is rented only for runs whose part of it costs at most twice their cheapest offer of its
//! tier, and that a run which asks for low-priority VMs gets a dedicated one only if its job allows that.

use crate::checkers::placement::steady_pool::list_starts;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::capacity::hosted;
use crate::naive::elastic::count_missing_members;
use crate::naive::offers::{count_returning, find_asked_tier, find_cheapest, list_takers};
use crate::naive::runs::startable;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{Command, PlanCommand};
use tidegate_scheduler::ids::{NodeId, PoolId, RunId};
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::state::pools::Pool;

pub(crate) struct PricesAreBounded;

/// Returns whether some waiting run could pay its part of a new VM of `pool`, if all that wait shared it.
fn is_affordable(state: &State, id: PoolId, pool: &Pool) -> bool {
    let takers = list_takers(state, id, pool);
    let crowd: u64 = takers.iter().map(|(_, run)| u64::from(startable(run))).sum();

    takers.iter().any(|(id, run)| {
        let Some((_, cheapest)) = find_cheapest(state, *id, pool.settings.tier) else { return true };
        let sharers = crowd.min(hosted(pool.capacity(), &run.need).into());
        pool.settings.size.hourly_price_micros <= 2 * cheapest.size.hourly_price_micros * sharers
    })
}

/// Returns whether the VMs that the entry requests for `id` may be for runs that move in order to save money.
fn is_for_savings(at: &AppliedEntry<'_>, id: PoolId, pool: &Pool) -> bool {
    let is_target = |command: &Command| matches!(command, Command::Plan(PlanCommand::Relocate(relocation)) if relocation.pool == id);
    at.commands.iter().any(is_target) || count_returning(at.before, pool) > 0
}

/// Returns whether the entry moves a run to `id` that has no offer in its tier, as for a deadline.
fn is_for_guest(at: &AppliedEntry<'_>, id: PoolId, tier: Tier) -> bool {
    at.commands.iter().any(|command| {
        let Command::Plan(PlanCommand::Move { run, pool }) = command else { return false };
        *pool == id && find_cheapest(at.before, *run, tier).is_none()
    })
}

/// Returns whether the run `id` starts on a dedicated `node`, although it has asked for low-priority VMs.
fn leaves_spot(state: &State, id: RunId, node: NodeId) -> bool {
    let pool = state.node(node).and_then(|node| state.pool(node.pool));
    find_asked_tier(state, id) == Some(Tier::LowPriority)
        && pool.is_some_and(|pool| pool.settings.tier == Tier::Dedicated)
}

fn may_leave_spot(state: &State, id: RunId) -> bool {
    let terms = state.run(id).and_then(|run| run.terms.as_ref());
    terms.is_some_and(|terms| terms.deadline.is_some() || terms.dedicated_after.is_some())
        || state.settings(id).is_some_and(|settings| settings.dedicated_after_time.is_some())
}

impl Checker for PricesAreBounded {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let state = at.before;
        for command in at.commands {
            if let Command::Plan(
                PlanCommand::RequestNode { pool: id } | PlanCommand::RequestNodes { pool: id, .. },
            ) = command
                && let Some(pool) = state.pool(*id).filter(|pool| pool.offer.is_some())
                && !is_affordable(state, *id, pool)
                && !is_for_guest(at, *id, pool.settings.tier)
                // An elastic run grows on the size that it has.
                && count_missing_members(state, *id) == 0
                && !is_for_savings(at, *id, pool)
            {
                problems.push(format!(
                    "prices are bounded: entry {}: {id} rents a VM that costs every waiting run more than twice its cheapest offer",
                    at.index
                ));
            }
        }

        for (id, place) in list_starts(at) {
            let has_left = leaves_spot(state, id, place.node);
            let pools = (state.run(id).map(|run| run.pool), state.node(place.node).map(|node| node.pool));
            coverage
                .mark_each(&[(Mark::LeftSpot, has_left), (Mark::StartedOnOtherOffer, pools.0 != pools.1)]);
            if has_left && !may_leave_spot(state, id) {
                problems.push(format!(
                    "prices are bounded: entry {}: {id} pays for a dedicated VM unasked",
                    at.index
                ));
            }
        }
    }
}
