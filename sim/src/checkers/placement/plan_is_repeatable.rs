//! S2: checks that a fresh planner with the same state makes the same decisions as the leader.

use crate::checkers::overdue::is_clock_step;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::naive::elastic::count_missing_members;
use crate::naive::run_quota::NaiveRunQuota;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{Command, PlanCommand};
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::index::Index;
use tidegate_scheduler::plan::{self, DrainMode, PlanInput};
use tidegate_scheduler::time::Millis;

/// The time by which decisions that depend on other pools may be late. This is a little longer than the interval at
/// which the planner re-examines those pools.
const LATE: Millis = Millis::seconds(15);
/// The minimum time between two checks of entries without a plan.
const INTERVAL: Millis = Millis::seconds(1);

#[derive(Default)]
pub(crate) struct PlanIsRepeatable {
    /// The time since which the leader has not made a decision that a fresh planner would make, by pool. The key `None`
    /// is for decisions that concern several pools.
    late: BTreeMap<Option<PoolId>, Millis>,
    last: Millis,
}

/// Returns the pool that `command` concerns, or `None` if the command is not attributed to a single pool.
fn find_pool(command: &PlanCommand, state: &State) -> Option<PoolId> {
    match command {
        PlanCommand::Start { slot, .. } => state.run(slot.run).map(|run| run.pool),
        PlanCommand::StartGang { run, .. } => state.run(*run).map(|run| run.pool),
        PlanCommand::RequestNode { pool } | PlanCommand::RequestNodes { pool, .. } => Some(*pool),
        PlanCommand::ReleaseNode { node, .. } => state.node(*node).map(|node| node.pool),
        _ => None,
    }
}

/// Returns whether another pool draws on the same quota of runs. The leader may have left that pool for a later pass.
fn shares_run_quota(state: &State, id: PoolId) -> bool {
    let quota = NaiveRunQuota::of(state, state.moment());
    let mut meters = state.pool(id).into_iter().flat_map(|pool| quota.list_meters(pool));
    meters.any(|meter| state.pools().any(|(other, pool)| other != id && meter.covers(&pool.settings)))
}

/// Returns whether the quota of VMs is held for a run, or an elastic run on VMs could use more of it.
fn is_quota_contested(state: &State, fresh: &plan::Plan) -> bool {
    let mut of_vms = state.pools().filter(|(id, _)| !state.machines().has_pool(*id));
    !fresh.holds.is_empty() || of_vms.any(|(id, _)| count_missing_members(state, id) > 0)
}

/// Returns whether `command` moves a run, and the `request` for nodes is either due with that move or is put off by it.
fn decides_on(command: &PlanCommand, request: &PlanCommand, state: &State) -> bool {
    let Some(id) = find_pool(request, state) else { return false };
    match command {
        // A run that goes home, or flees before its deadline, leaves the requests of all pools to the next pass.
        PlanCommand::Move { .. } => true,
        PlanCommand::SwitchPartition { .. } => {
            state.pool(id).is_some_and(|pool| state.run_quota().covers(&pool.settings))
        }
        _ => false,
    }
}

/// When a decision must be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DecisionDeadline {
    /// In the very next entry, because each change on which the decision depends marks its pool for planning.
    Now,
    /// Soon, because the decision depends on time or on other pools.
    Soon,
    /// Not checked here, because the decision depends on the clock or on the group of controllers.
    Elsewhere,
}

/// Classifies `command`. The match has no wildcard, so that the author of a new command must decide how it is checked.
fn due(command: &PlanCommand) -> DecisionDeadline {
    match command {
        PlanCommand::Start { .. }
        | PlanCommand::StartGang { .. }
        | PlanCommand::RequestNode { .. }
        | PlanCommand::RequestNodes { .. }
        | PlanCommand::ReleaseNode { .. } => DecisionDeadline::Now,
        PlanCommand::Preempt { .. }
        | PlanCommand::Claim { .. }
        | PlanCommand::ClaimStart { .. }
        | PlanCommand::ClaimQuota { .. }
        | PlanCommand::ReleaseQuota { .. }
        | PlanCommand::ReleaseClaim { .. }
        | PlanCommand::ReclaimNode { .. }
        | PlanCommand::GiveWay { .. }
        | PlanCommand::Stay { .. }
        | PlanCommand::Postpone { .. }
        | PlanCommand::OpenOffer { .. }
        | PlanCommand::Relocate(_)
        | PlanCommand::Displace { .. }
        | PlanCommand::AssignBooking { .. }
        | PlanCommand::Begin { .. }
        | PlanCommand::Resize { .. }
        | PlanCommand::Rearrange(_)
        | PlanCommand::Pin { .. }
        | PlanCommand::RecordOverrun { .. }
        | PlanCommand::SwitchPartition { .. }
        | PlanCommand::Move { .. } => DecisionDeadline::Soon,
        PlanCommand::Forget { .. }
        | PlanCommand::Vacate { .. }
        | PlanCommand::Promote { .. }
        | PlanCommand::ForgetController { .. }
        | PlanCommand::RaiseVersion { .. }
        | PlanCommand::StopStalled { .. } => DecisionDeadline::Elsewhere,
    }
}

impl Checker for PlanIsRepeatable {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        let Some(silent) = at.silent else {
            self.late.clear();
            return;
        };
        let planned = |command: &'_ Command| match command {
            Command::Plan(plan) => Some(plan.clone()),
            Command::Client { .. } | Command::Observed(_) => None,
        };
        let decided: Vec<PlanCommand> = at.commands.iter().filter_map(planned).collect();
        // An entry without decisions has nothing to compare, and sampling such entries is enough to find overdue
        // decisions. No plan is valid until an entry has followed a step of the clock.
        if decided.is_empty() && (at.after.now() < self.last.after(INTERVAL) || is_clock_step(at)) {
            return;
        }
        // Replan all pools, to detect a pool that the leader forgot to mark as dirty.
        let mut index = Index::of(at.before);
        let dirty: BTreeSet<_> = at.before.pools().map(|(id, _)| id).collect();
        // The leader planned with this entry's time, not the time of the previous state.
        let now = at.after.now();
        let (state, wall, limits) = (at.before, at.after.wall(), at.limits);
        let input = PlanInput { state, now, wall, silent, drain: DrainMode::No, limits };
        let fresh = plan::plan(&input, &mut index, &dirty);
        if !fresh.unfinished.is_empty() || fresh.commands.len() >= at.limits.placements_per_pass {
            return;
        }
        // Node requests are not due immediately if quota is contested: other pools may take or free it, it may be held
        // for an earlier run, and an elastic run may start to want it between two passes.
        let is_request = |plan: &PlanCommand| {
            matches!(plan, PlanCommand::RequestNode { .. } | PlanCommand::RequestNodes { .. })
        };
        let is_due = |plan: &PlanCommand| {
            let may_be_late = is_request(plan)
                && (is_quota_contested(state, &fresh)
                    || decided.iter().chain(&fresh.commands).any(|other| decides_on(other, plan, state)));
            due(plan) == DecisionDeadline::Now && !may_be_late
        };
        let all = |commands: &[PlanCommand]| {
            let mut by_pool: BTreeMap<Option<PoolId>, Vec<PlanCommand>> = BTreeMap::new();
            for command in commands.iter().filter(|plan| due(plan) != DecisionDeadline::Elsewhere) {
                let pool = if is_due(command) { find_pool(command, at.before) } else { None };
                by_pool.entry(pool).or_default().push(command.clone());
            }
            by_pool
        };
        let is = all(&decided);
        let mut naive = all(&fresh.commands);
        let is_limited = at.before.workspaces().any(|workspace| workspace.limits.max_running.is_some());
        for (pool, is) in is {
            let naive = naive.remove(&pool).unwrap_or_default();
            if is != naive && pool.is_some_and(|pool| !shares_run_quota(at.before, pool)) && !is_limited {
                problems.push(format!(
                    "S2 plan is repeatable: entry {}: the leader decided {is:?}, and a fresh planner decides {naive:?}",
                    at.index
                ));
            }
        }
        // After a long gap between two entries, the decisions may have changed.
        if now.since(std::mem::replace(&mut self.last, now)) > Millis::seconds(5) {
            self.late.clear();
        }
        self.late.retain(|pool, _| naive.contains_key(pool));
        for (pool, commands) in naive {
            let since = *self.late.entry(pool).or_insert(now);
            if now.since(since) > LATE {
                problems.push(format!(
                    "S2 plan is repeatable: entry {}: a fresh planner has decided {commands:?} since {since}, and the leader has not",
                    at.index
                ));
            }
        }
    }
}
