//! Finds and formats the blockers for the [run quota](crate::run_quota) accounts that keep a run from starting.
//!
//! The *ledger* has the usage of all accounts, and an *obstacle* is an account's reason to forbid a start. A *fraction* is a
//! part of one GPU. `holds_run` means that quota forbids the run on every node, so that free capacity would not help.

use super::blocker::Blocker;
use super::change::set_quota;
use super::fork::IndexedFork;
use super::wording::count;
use crate::action::{Hint, UserAction};
use crate::allowance::Allowance;
use crate::duration::format_span;
use crate::ids::{NodeId, RunId};
use crate::plan::{PoolConstraints, QuotaClaims, elements_on};
use crate::run_quota::{QuotaHolder, QuotaUnit, RunQuotaKey};
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::quota::Now;
use crate::state::run_quota::{Holding, QuotaCause, QuotaObstacle, RunQuotas};
use crate::state::runs::Run;
use crate::time::Millis;
use crate::variants::unreachable_variant;
use std::collections::BTreeMap;
use std::fmt;

const HOUR: u64 = 3_600_000;

/// The run quota blockers of one waiting run.
#[derive(Default)]
pub(super) struct QuotaFindings {
    pub(super) blockers: Vec<Blocker>,
    /// Whether quota forbids the run on every node, so that free capacity would not help it.
    pub(super) holds_run: bool,
}

/// Returns a copy of the run quota ledger as a planning pass would use it for `run`. A pass charges claims in advance,
/// so the run's own claim is refunded.
pub(super) fn copy_ledger(present: &IndexedFork, id: RunId) -> RunQuotas {
    let state = present.state();
    let now = present.moment();
    let mut quota = state.copy_quota_for_plan(now);
    state.refund_claim(&mut quota, id, now);
    if let Some(run) = state.run(id) {
        QuotaClaims::of(state).withhold_from(run.pool, &mut quota, &present.fork.plan_input());
    }
    quota
}

/// Lists the ready nodes that could hold an element of `run` if they were empty.
pub(super) fn list_suitable_nodes(state: &State, id: RunId, run: &Run, pool: &Pool) -> Vec<NodeId> {
    let nodes = state.nodes().filter(|(node_id, node)| {
        node.pool == run.pool
            && node.is_ready()
            && elements_on(node.capacity(pool), &run.need) > 0
            && state.fulfils(*node_id, id)
    });
    nodes.map(|(id, _)| id).collect()
}

/// Finds the run quota accounts that forbid the run `id` to start, on all nodes of its pool or on some.
pub(super) fn find_quota_blockers(present: &IndexedFork, id: RunId) -> QuotaFindings {
    let state = present.state();
    let now = present.moment();
    let Some(run) = state.run(id) else { return QuotaFindings::default() };
    let Some(pool) = state.pool(run.pool) else { return QuotaFindings::default() };
    if !state.run_quota().covers(&pool.settings) {
        return QuotaFindings::default();
    }

    let quota = copy_ledger(present, id);
    // Each obstacle becomes a blocker. `rounding_rule` is put before them if their amounts are rounded up to whole GPUs.
    let describe_all = |obstacles: Vec<QuotaObstacle>, rounding_rule: &str| {
        let mut blockers = Vec::from_iter(find_rounding_rule(&obstacles, rounding_rule));
        let on_all_nodes = None;
        for obstacle in obstacles {
            blockers.push(build_blocker(state, &quota, (id, run), obstacle, on_all_nodes, now));
        }
        blockers
    };

    // Some accounts forbid the run wherever it starts. An empty list of nodes asks for those.
    let everywhere = state.list_obstacles_on(&quota, id, &[], now);
    if !everywhere.is_empty() {
        let blockers = describe_all(everywhere, "fractions count as the GPUs that they occupy");
        return QuotaFindings { blockers, holds_run: true };
    }

    // Quota may allow a fraction only on a GPU that its accounts occupy already, since an empty one would count as a further
    // whole GPU. To find out, test what the run would hold on empty GPUs of any node.
    let any_node = None;
    let holding = state.find_holding(id, pool, run.need, run.members(), any_node);
    let holding = Holding { needs_empty_devices: true, ..holding };
    let on_empty_gpus = quota.list_obstacles(&state.find_subject(id, pool), &[holding], now);
    if !on_empty_gpus.is_empty() {
        let rule = "fractions count as the GPUs that they occupy, so it waits for room on one that is counted already";
        return QuotaFindings { blockers: describe_all(on_empty_gpus, rule), holds_run: false };
    }

    find_blockers_by_node(present, &quota, (id, run), pool)
}

/// Finds the accounts that forbid a run on certain nodes, such as those with a GPU model that has a limit.
fn find_blockers_by_node(
    present: &IndexedFork,
    quota: &RunQuotas,
    (id, run): (RunId, &Run),
    pool: &Pool,
) -> QuotaFindings {
    let state = present.state();
    let now = present.moment();
    let find_obstacles = |node, members| state.list_obstacles_on(quota, id, &[(node, members)], now);

    // A run is charged the same on all nodes of one size and GPU model, so check only one node of each kind. A node with
    // several models is a kind of its own.
    let mut kinds: BTreeMap<_, (NodeId, u64)> = BTreeMap::new();
    for node in list_suitable_nodes(state, id, run, pool) {
        let kind = (
            state.node(node).and_then(|node| node.size),
            state.gpu_model(node),
            state.find_gpu_names(node).is_mixed().then_some(node),
        );
        let (_, nodes) = kinds.entry(kind).or_insert((node, 0));
        *nodes += 1;
    }
    let all_nodes: u64 = kinds.values().map(|(_, nodes)| nodes).sum();

    // Count the nodes that each obstacle closes to the run.
    let mut obstacles: Vec<(QuotaObstacle, u64)> = Vec::new();
    for &(node, nodes) in kinds.values() {
        for obstacle in find_obstacles(node, run.members()) {
            match obstacles.iter_mut().find(|(known, _)| *known == obstacle) {
                Some((_, closed)) => *closed += nodes,
                None => obstacles.push((obstacle, nodes)),
            }
        }
    }

    // Quota forbids the run everywhere if the planner allows it no start, if no node allows even one member, or if one
    // obstacle closes all nodes. Quota may allow each member of a gang on its own, but not the whole gang.
    let input = present.fork.plan_input();
    let constraints = PoolConstraints::find(&input, run.pool, quota);
    let holds_run = constraints.is_some_and(|constraints| constraints.count_allowed(id, &run.demand()) == 0)
        || (!kinds.is_empty() && kinds.values().all(|(node, _)| !find_obstacles(*node, 1).is_empty()))
        || obstacles.iter().any(|(_, closed)| *closed == all_nodes);

    // A blocker states its number of nodes only if it leaves others open.
    let blockers = obstacles.into_iter().map(|(obstacle, closed)| {
        let nodes = (closed < all_nodes).then_some(closed);
        build_blocker(state, quota, (id, run), obstacle, nodes, now)
    });
    QuotaFindings { blockers: blockers.collect(), holds_run }
}

/// Returns a blocker with `rule` if the amounts of any of `obstacles` are rounded up to whole GPUs. It goes before their
/// blockers, because lists show only the last.
fn find_rounding_rule(obstacles: &[QuotaObstacle], rule: &str) -> Option<Blocker> {
    let is_rounded_up = obstacles.iter().any(|obstacle| obstacle.is_rounded_up);
    if is_rounded_up { Some(Blocker::LimitRule { rule: rule.to_owned() }) } else { None }
}

/// Returns the blocker for an obstacle, with the allowance that would admit the run. `nodes` is the number of nodes that
/// the obstacle closes, or `None` if it closes all.
fn build_blocker(
    state: &State,
    quota: &RunQuotas,
    (id, run): (RunId, &Run),
    QuotaObstacle { key, cause, used, needed, .. }: QuotaObstacle,
    nodes: Option<u64>,
    now: Now,
) -> Blocker {
    // `used` and `needed` are in the ledger's steps, such as thousandths of a GPU. An allowance is in whole units of `scale`
    // steps.
    let current = quota.allowance(&key).unwrap_or_default();
    let scale = key.scope.unit.scale();
    let is_user = matches!(key.holder, QuotaHolder::User(_));

    match cause {
        QuotaCause::Limit(limit) => {
            // An account within a workspace is raised by letting it borrow more, and any other by raising its nominal quota.
            let total = (used + needed).div_ceil(scale);
            let raised = match key.scope.workspace {
                Some(_) => {
                    Allowance { borrowing_limit: Some(total.saturating_sub(current.nominal)), ..current }
                }
                None => Allowance { nominal: total, ..current },
            };

            // A user without an allowance of their own is bound by the default for each user.
            let is_for_each_user = is_user && current.most().is_none();
            Blocker::RunQuota { key: Box::new(key), is_for_each_user, limit, used, needed, nodes, raised }
        }
        QuotaCause::Budget { budget, resets_in } => {
            // The raised budget covers what has been spent and this run. A run of unknown duration counts as one hour.
            let account = quota.list_accounts(now).into_iter().find(|account| account.key == key);
            let spent = account.and_then(|account| account.spending).map_or(0, |spending| spending.used);
            let time = if run.expected_time() == Millis::NEVER { HOUR } else { run.expected_time().0 };
            let hours = spent.saturating_add(needed.saturating_mul(time)).div_ceil(HOUR * scale);
            // Despite its name, `vcpu_hours` counts hours of the account's own unit. The suggestion is always an increase.
            let raised = budget.with_vcpu_hours(hours.max(budget.vcpu_hours + 1));

            Blocker::RunBudget {
                key: Box::new(key),
                is_for_each_user: is_user && current.budget.is_none(),
                hours: budget.vcpu_hours,
                period: budget.period.to_string(),
                resets_in_ms: resets_in.0,
                nodes,
                raised: Allowance { budget: Some(raised), ..current },
            }
        }
        QuotaCause::Kept(kept) => {
            // Other teams own `kept` steps that they neither use nor lend.
            let teams = quota.list_withholding_teams(&key.scope, state.charged_team(id));
            Blocker::QuotaWithheld { unit: key.scope.unit, teams, kept, needed, nodes }
        }
    }
}

/// Returns a hint with the command that sets `allowance` for `key`.
pub(super) fn build_raise_hint(key: &RunQuotaKey, allowance: Allowance) -> Hint {
    let action = match key.to_machines_key() {
        Some(key) => set_quota(key, allowance),
        None => UserAction::set_run_quota(key, allowance),
    };
    Hint::around("", action, " raises it")
}

#[deny(clippy::wildcard_enum_match_arm)]
fn name_budget_unit(unit: &QuotaUnit) -> &'static str {
    match unit {
        QuotaUnit::Gpus | QuotaUnit::GpusOfModel(_) => "GPU-hour",
        QuotaUnit::Vcpus => "vCPU-hour",
        QuotaUnit::MemoryGib => "GiB-hour",
        QuotaUnit::RunningRuns | QuotaUnit::QueuedRuns | QuotaUnit::Sessions => "hour",
        _ => unreachable_variant(),
    }
}

/// Writes the sentence for one of the blockers that [`find_quota_blockers`] returns.
pub(super) fn write_quota_reason(f: &mut fmt::Formatter<'_>, blocker: &Blocker) -> fmt::Result {
    // A limit may be the default for each user, and not this user's own.
    let origin = |is_for_each_user: bool| if is_for_each_user { ", as for each user" } else { "" };
    if let Blocker::RunQuota { nodes: Some(nodes), .. }
    | Blocker::RunBudget { nodes: Some(nodes), .. }
    | Blocker::QuotaWithheld { nodes: Some(nodes), .. } = blocker
    {
        write!(f, "quota keeps it off {} of its pool: ", count(*nodes, "node"))?;
    }

    match blocker {
        Blocker::RunQuota { key, is_for_each_user, limit, used, needed, nodes, .. } => {
            let is_too_large = needed > limit;
            // Convert the ledger's steps, such as thousandths of a GPU, to whole units.
            let [limit, used, needed] = [limit, used, needed].map(|steps| to_units(*steps, &key.scope.unit));
            write!(f, "the limit on {key} is {limit}{}", origin(*is_for_each_user))?;
            match (is_too_large, nodes) {
                (true, None) => write!(f, ", and it needs {needed} by itself, so it can never start"),
                (true, Some(_)) => write!(f, ", and it needs {needed} by itself"),
                (false, _) => write!(f, ", with {used} in use, and it needs {needed} more"),
            }
        }
        Blocker::RunBudget { key, is_for_each_user, hours, period, resets_in_ms, .. } => {
            let unit = name_budget_unit(&key.scope.unit);
            write!(
                f,
                "the budget for {key} is used up: {} a {period}{}; the next {period} begins in {}",
                count(*hours, unit),
                origin(*is_for_each_user),
                format_span(*resets_in_ms)
            )
        }
        Blocker::QuotaWithheld { unit, teams, kept, needed, .. } => {
            let [kept, needed] = [kept, needed].map(|steps| to_units(*steps, unit));
            let (noun, keep, lend) =
                if teams.len() == 1 { ("team", "keeps", "lends") } else { ("teams", "keep", "lend") };
            let teams = teams.join(", ");
            write!(
                f,
                "{noun} {teams} {keep} {kept} of the {unit} idle and {lend} no more, which leaves less than the \
                 {needed} that it needs"
            )
        }
        _ => Ok(()),
    }
}

fn to_units(steps: u64, unit: &QuotaUnit) -> f64 {
    steps as f64 / unit.scale() as f64
}
