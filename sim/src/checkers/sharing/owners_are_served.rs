//! Checks that the first waiting run that is within its team's guarantee does not wait for guests. Guests are runs that
//! borrow beyond their own team's guarantee, whether or not they are preemptible. The condition is only sufficient, so
//! it needs no model of the planner's choice of victims.

use crate::checkers::placement::steady_pool::{has_surplus, is_budget_spent, is_near_running_limit};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::capacity::NaivePoolCapacity;
use crate::naive::constraints::NaiveConstraints;
use crate::naive::demand::{NaiveDemand, PassContext};
use crate::naive::pass::NaivePass;
use crate::naive::run_quota::{AttemptGroup, NaiveRunQuota, group_attempts};
use crate::naive::run_rules::is_without_gpus;
use crate::naive::running::NaiveRunningLimit;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::event::What;
use tidegate_scheduler::gpus::Devices;
use tidegate_scheduler::ids::{Fence, NodeId, PoolId, RunId};
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::time::Millis;

/// The minimum time between two samples.
const INTERVAL: Millis = Millis::seconds(2);

/// Guests must be stopped within this time or this many samples, whichever takes longer. That includes the pool's pause
/// after an earlier preemption.
const SOON: (Millis, u32) = (Millis::seconds(15), 3);

#[derive(Default)]
pub(crate) struct OwnersAreServed {
    sampled: Millis,
    /// For each pool, the owner's run that waits for guests, the time since which it has waited, and the number of
    /// samples in which it did.
    waits: BTreeMap<PoolId, (RunId, Millis, u32)>,
}

/// A search for the guests that block one owner's run.
struct GuestSearch<'a> {
    state: &'a State,
    id: PoolId,
    pool: &'a Pool,
    quota: &'a NaiveRunQuota<'a>,
    groups: Vec<AttemptGroup<'a>>,
    owner: RunId,
    demand: NaiveDemand,
    now: Millis,
}

impl GuestSearch<'_> {
    /// Returns whether the owner's run fits on `nodes`, which must all have the same owners, once guests have left.
    fn fits_on(&self, nodes: &[NodeId], stops_protected: bool) -> bool {
        let state = self.state;
        let Some(meter) =
            nodes.first().and_then(|node| self.quota.find_owning(self.pool, Some(*node), Devices::ALL))
        else {
            return false;
        };
        let mut by_team: BTreeMap<&str, Vec<&AttemptGroup<'_>>> = BTreeMap::new();
        for group in self.groups.iter().filter(|group| meter.measure_group(group) > 0) {
            if group.parts.iter().any(|(_, node, _)| node.is_some_and(|node| nodes.contains(&node))) {
                by_team.entry(state.charged_team(group.run)).or_default().push(group);
            }
        }
        by_team.remove(state.charged_team(self.owner));
        let (mut gone, mut demand) = (BTreeSet::<Fence>::new(), self.demand);
        for (team, groups) in by_team {
            let may_go = |group: &&&AttemptGroup<'_>| {
                let is_exposed =
                    meter.scope.unit.is_gpus() && meter.measure_group(group) > meter.find_nominal(team);
                let mut placed = group.fences.iter().filter_map(|fence| Some(state.attempt(*fence)?.placed));
                (!group.is_protected || (stops_protected && is_exposed))
                    && placed.all(|placed| placed.after(self.pool.settings.policy.min_run_time) <= self.now)
            };
            let (borrowed, guests) = (meter.count_borrowed(&self.groups, team), groups.iter().filter(may_go));
            let has_whole_gpus = |group: &&AttemptGroup<'_>| matches!(group.parts[..], [(part, ..)] if part.gpu_milli % 1000 == 0);
            if groups.iter().map(|group| meter.measure_group(group)).sum::<u64>() <= borrowed {
                gone.extend(guests.flat_map(|group| &group.fences));
            } else if let (Need::Part(part), 1) = (&mut demand.need, demand.members)
                && meter.scope.unit.is_gpus()
                && groups.iter().all(has_whole_gpus)
            {
                // Only some of the guests may be stopped. Whichever are chosen, they free this many GPUs.
                let freed = guests.map(|group| meter.measure_group(group)).sum::<u64>().min(borrowed) / 1000;
                part.gpu_milli = part.gpu_milli.saturating_sub(1000 * freed as u32);
            }
        }
        let others = state.nodes().map(|(node, _)| node).filter(|node| !nodes.contains(node)).collect();
        NaivePoolCapacity::without(state, self.id, &others, &gone).have(&demand, &BTreeSet::new())
    }

    /// Returns whether guests on `nodes` keep the owner's run waiting.
    fn finds_guests(&self, nodes: &[NodeId], stops_protected: bool) -> bool {
        let size = if self.demand.members == 1 { 1 } else { nodes.len().max(1) };
        nodes.chunks(size).any(|nodes| self.fits_on(nodes, stops_protected))
    }
}

/// Returns whether only a preemption can currently free capacity in `pool`.
fn is_stalled(at: &AppliedEntry<'_>, id: PoolId, pool: &Pool) -> bool {
    let state = at.before;
    let nodes = || state.nodes().map(|(_, node)| node).filter(|node| node.pool == id);
    let mut attempts = nodes().flat_map(|node| &node.attempts).filter_map(|fence| state.attempt(*fence));
    pool.nodes >= pool.settings.max_instances
        && !nodes().any(|node| node.is_coming())
        && attempts.all(|attempt| attempt.stopping.is_none())
        && !state.claims().any(|(_, claim)| claim.pool == id)
        && !has_surplus(state, id, pool)
        && !is_near_running_limit(at, pool)
}

/// Finds the first owner's run in `pool` if it waits for guests. Returns the run, and whether only protected guests
/// block it.
fn find_waiting_owner(
    at: &AppliedEntry<'_>,
    id: PoolId,
    pool: &Pool,
    coverage: &mut Coverage,
) -> Option<(RunId, bool)> {
    let (state, now, silent) = (at.before, at.after.now(), at.silent?);
    let context = PassContext { silent, now, wall: at.after.wall(), reserve_after: at.limits.patience };
    let quota = NaiveRunQuota::for_pass(state, at.after.moment());
    let limit = NaiveRunningLimit::of(state, pool.workspace, &context);
    let mut pass = NaivePass::of(state, id, &context, limit, &quota).filter(NaivePass::is_exact)?;
    let can_start = pass.next().is_some();
    let (owner, demand) = pass.first.filter(|_| pass.is_first_an_owner && !can_start)?;
    let constraints = NaiveConstraints::new(state, id, pool, &quota);
    // Skip such gangs: their places must also be valid in combination, and the planner does not search all
    // combinations.
    if demand.members > 1 && (constraints.depends_on_node(demand.need) || is_without_gpus(&demand.need)) {
        return None;
    }
    coverage.mark(Mark::OwnerWaitJudged);
    let is_usable = |node: &NodeId| {
        !silent.contains(node)
            && constraints.admits(owner, demand.need, &[*node])
            && quota.is_guaranteed(state, owner, Some(*node))
    };
    let nodes: Vec<NodeId> = constraints.list_suitable(demand.need).filter(is_usable).collect();
    let search =
        GuestSearch { state, id, pool, quota: &quota, groups: group_attempts(state), owner, demand, now };
    search.finds_guests(&nodes, true).then(|| (owner, !search.finds_guests(&nodes, false)))
}

impl OwnersAreServed {
    fn sample(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let (now, earlier) = (at.after.now(), std::mem::take(&mut self.waits));
        let owned = at.before.pools().filter(|(_, pool)| at.before.run_quota().has_owners(&pool.settings));
        for (id, pool) in owned.filter(|(id, pool)| is_stalled(at, *id, pool)) {
            let Some((owner, are_protected)) = find_waiting_owner(at, id, pool, coverage) else { continue };
            let known = earlier.get(&id).copied().filter(|(run, ..)| *run == owner);
            let (_, since, samples) = known.unwrap_or((owner, now, 0));
            self.waits.insert(id, (owner, since, samples + 1));
            if now.since(since.max(pool.preempted)) > SOON.0 && samples >= SOON.1 {
                let title = if are_protected { "guests have no protection" } else { "owners are served" };
                problems.push(format!(
                    "{title}: entry {}: {owner} is within its team's guarantee, and has waited for guests in {id} since {since}; it needs {:?}",
                    at.index,
                    at.before.run(owner).map(NaiveDemand::of)
                ));
            }
        }
    }
}

impl Checker for OwnersAreServed {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        for event in &at.changes.events {
            if let What::Started { slot, .. } | What::Preempted { slot, .. } = event.what
                && let Some(run) = at.before.run(slot.run)
            {
                self.waits.remove(&run.pool);
            }
        }
        if at.silent.is_none() || is_budget_spent(at) {
            self.waits.clear();
        } else if at.after.now() >= self.sampled.after(INTERVAL) {
            self.sampled = at.after.now();
            self.sample(at, coverage, problems);
        }
    }
}
