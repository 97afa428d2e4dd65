//! Reads how a cluster shares its pools between users: the quotas of runs, the rules of pools, and who is exempt from
//! them.

use crate::error::PlanError;
use serde_json::{Map, Value, json};
use tidegate_api::{
    PoolView, QuotaAllowance, QuotaPeriod, QuotaView, RoleName, RunQuotaView, UserView, parse_quota_unit,
};
use tidegate_client::{Client, ClientError};
use tidegate_planner::scenario::{PlannedPool, PlannedRunQuota, Scenario};
use tidegate_scheduler::access::SERVER_USER;
use tidegate_scheduler::allowance::{Allowance, Budget, Period};
use tidegate_scheduler::policy::PoolOptions;
use tidegate_scheduler::run_quota::{QuotaHolder, QuotaUnit, RunQuotaKey};
use tidegate_scheduler::state::machines::MACHINES_REGION;
use tidegate_spec::PoolSpec;

/// Parses the sharing options of `pool`, which the server lists in the format of a pool file.
pub(super) fn read_options(pool: &PoolView) -> Result<PoolOptions, PlanError> {
    let keys = [
        "fallback_after",
        "defaults",
        "limits",
        "classes",
        "default_class",
        "yield_after",
        "defragment",
        "short_first",
    ]
    .into_iter();
    let mut given: Map<String, Value> =
        keys.filter_map(|key| Some((key.to_owned(), pool.tidegate.get(key)?.clone()))).collect();
    // Parse the options as those of a static pool, which requires no other keys.
    given.insert("provider".to_owned(), json!("static"));
    let file = json!({ "type": "amlcompute", "name": "pool", "tidegate": given });
    Ok(PoolSpec::from_json(&file)?.options().clone())
}

/// Adds the cluster's quotas of runs and its operators to `scenario`, which must have the cluster's `pools` already.
/// Returns notes on what the plan leaves out.
pub(super) fn add_sharing(
    client: &Client,
    pools: &[PoolView],
    of_vms: &[QuotaView],
    scenario: &mut Scenario,
) -> Result<Vec<String>, PlanError> {
    let of_runs = client.run_quotas()?.items;
    let mut notes = add_run_quotas(pools, &of_runs, of_vms, scenario);
    for pool in pools
        .iter()
        .filter(|pool| pool.tidegate.get("partitions").or(pool.tidegate.get("team_rules")).is_some())
    {
        notes
            .push(format!("The partitions of pool {} and its rules for teams are not simulated.", pool.name));
    }
    scenario.operators = vec![SERVER_USER.to_owned()];
    match client.users() {
        Err(ClientError::Refused(problem)) if problem.status == 403 => {
            let note = format!(
                "You may not list the users, so only {SERVER_USER} is exempt from the limits of pools."
            );
            notes.extend(scenario.pools.iter().any(PlannedPool::has_rules).then_some(note));
        }
        listed => {
            let operators = listed?.items.into_iter().filter(|user| is_operator(user, pools));
            scenario.operators.extend(operators.map(|user| user.name));
        }
    }
    if scenario.pools.iter().any(PlannedPool::has_rules) {
        let note = "A run's expected time is checked against its pool's time limit. Runs are stopped neither at that limit nor \
                    for idle GPUs, since they keep their recorded run times.";
        notes.push(note.to_owned());
    }
    Ok(notes)
}

fn is_operator(user: &UserView, pools: &[PoolView]) -> bool {
    let find_role = |pool: &PoolView| user.cluster.max(user.workspaces.get(&pool.workspace).copied());
    pools.iter().any(|pool| find_role(pool) >= Some(RoleName::Operator))
}

/// A quota allowance of the cluster, with the pools to which it applies.
struct ClusterQuota<'a> {
    key: RunQuotaKey,
    allowance: Allowance,
    pools: Vec<&'a PoolView>,
}

/// Adds to `scenario` the quotas that it can express, and returns a note for each other quota.
fn add_run_quotas(
    pools: &[PoolView],
    of_runs: &[RunQuotaView],
    of_vms: &[QuotaView],
    scenario: &mut Scenario,
) -> Vec<String> {
    let of_runs = of_runs.iter().filter_map(|quota| convert_run_quota(quota, pools));
    let of_machines = of_vms.iter().filter_map(|quota| convert_machines_quota(quota, pools));
    let mut notes = Vec::new();
    for quota in of_runs.chain(of_machines).filter(|quota| !quota.pools.is_empty()) {
        match plan_quota(&quota, pools.len(), scenario) {
            Ok(planned) => scenario.run_quotas.push(planned),
            Err(why) => notes.push(format!("The quota on {} is not simulated, because {why}.", quota.key)),
        }
    }
    notes
}

fn plan_quota(
    quota: &ClusterQuota<'_>,
    pool_count: usize,
    scenario: &Scenario,
) -> Result<PlannedRunQuota, &'static str> {
    let ClusterQuota { key: RunQuotaKey { scope, holder, .. }, allowance, pools } = quota;
    if scope.needs_partitions() {
        return Err("a plan has neither partitions nor exceptions");
    }
    let has_unknown_model = |pool: &&PoolView| {
        let planned = scenario.pools.iter().filter(|planned| planned.name == pool.name);
        planned.flat_map(|planned| scenario.list_gpu_kinds(planned)).any(|gpu| gpu.model.is_empty())
    };
    let pool = match (&scope.unit, pools.as_slice()) {
        (QuotaUnit::Sessions, _) => return Err("a plan does not tell interactive sessions from other runs"),
        (QuotaUnit::GpusOfModel(_), _) if pools.iter().any(has_unknown_model) => {
            return Err("the model of some GPUs is unknown");
        }
        (_, [only]) if pool_count > 1 => Some(only.name.clone()),
        _ if pools.len() == pool_count => None,
        _ => return Err("it counts several pools together, but not all"),
    };
    let (unit, class) = (scope.unit.clone(), scope.class.clone());
    let planned = PlannedRunQuota { unit, holder: holder.clone(), pool, class, allowance: *allowance };
    let is_same =
        |known: &PlannedRunQuota| PlannedRunQuota { allowance: *allowance, ..known.clone() } == planned;
    if scenario.run_quotas.iter().any(is_same) {
        Err("another one counts the same runs")
    } else {
        Ok(planned)
    }
}

fn convert_run_quota<'a>(quota: &RunQuotaView, pools: &'a [PoolView]) -> Option<ClusterQuota<'a>> {
    let holder = match (&quota.team, &quota.user) {
        (Some(team), _) => QuotaHolder::Team(team.clone()),
        (_, Some(user)) => QuotaHolder::User(user.clone()),
        _ if quota.each_user => QuotaHolder::EachUser,
        _ => QuotaHolder::Everyone,
    };
    let mut key = RunQuotaKey::new(&quota.workspace, parse_quota_unit(&quota.unit)?, holder);
    key.scope.class.clone_from(&quota.class);
    key.scope.partition.clone_from(&quota.partition);
    key.scope.except_classes = quota.except_classes.iter().cloned().collect();
    key.scope.except_partitions = quota.except_partitions.iter().cloned().collect();
    let key = quota.pool.iter().fold(key, RunQuotaKey::in_pool);
    let is_counted = |pool: &&PoolView| {
        pool.workspace == quota.workspace
            && quota.pool.as_ref().is_none_or(|name| name.eq_ignore_ascii_case(&pool.name))
    };
    let allowance = convert_allowance(quota.allowance?.into());
    Some(ClusterQuota { key, allowance, pools: pools.iter().filter(is_counted).collect() })
}

/// Converts an allowance for the region of static pools, which counts the vCPUs that runs hold there.
fn convert_machines_quota<'a>(quota: &QuotaView, pools: &'a [PoolView]) -> Option<ClusterQuota<'a>> {
    let given = quota.allowance.filter(|_| quota.region == MACHINES_REGION && !quota.ignored)?;
    let mut allowance = convert_allowance(given);
    if quota.team.is_none() {
        // Within a pool, only teams have a nominal quota or a weight, so keep just the limit and the budget.
        allowance =
            Allowance { borrowing_limit: allowance.most(), budget: allowance.budget, ..Allowance::default() };
    }
    let holder = quota.team.clone().map_or(QuotaHolder::Everyone, QuotaHolder::Team);
    let mut key = RunQuotaKey::new("", QuotaUnit::Vcpus, holder);
    key.scope.workspace.clone_from(&quota.workspace);
    let is_counted = |pool: &&PoolView| {
        (&pool.location, &pool.tier) == (&quota.region, &quota.tier)
            && quota.workspace.as_ref().is_none_or(|workspace| *workspace == pool.workspace)
            && quota.family.as_ref().is_none_or(|family| *family == pool.family)
    };
    Some(ClusterQuota { key, allowance, pools: pools.iter().filter(is_counted).collect() })
}

pub(crate) fn convert_allowance(given: QuotaAllowance) -> Allowance {
    let QuotaAllowance { nominal, borrowing_limit, lending_limit, weight, budget } = given;
    let budget = budget.map(|budget| {
        Budget::new(
            budget.vcpu_hours,
            match budget.period {
                QuotaPeriod::Day => Period::Day,
                QuotaPeriod::Week => Period::Week,
                QuotaPeriod::Month => Period::Month,
            },
        )
    });
    Allowance { nominal, borrowing_limit, lending_limit, weight, budget }
}

#[cfg(test)]
mod tests {
    use super::super::tests::make_rented_pool;
    use super::*;
    use tidegate_scheduler::time::Millis;

    #[test]
    fn cluster_quotas_are_imported_or_reported_as_skipped() {
        let pools = [make_rented_pool("dedicated", 0.1), make_rented_pool("low_priority", 0.1)];
        let quotas = [
            json!({ "unit": "gpus", "each_user": true, "allowance": { "borrowing_limit": 4 } }),
            json!({ "unit": "gpus", "user": "ann", "limit": 4 }),
            json!({ "unit": "runs", "team": "nlp", "pool": "DEDICATED", "allowance": { "borrowing_limit": 2 } }),
            json!({ "unit": "sessions", "each_user": true, "allowance": { "borrowing_limit": 1 } }),
        ];
        let quotas = quotas.map(|mut quota| {
            (quota["workspace"], quota["used"]) = (json!("default"), json!(0));
            serde_json::from_value::<RunQuotaView>(quota).unwrap()
        });
        let mut scenario = Scenario::default();
        let notes = add_run_quotas(&pools, &quotas, &[], &mut scenario);
        let taken = scenario.run_quotas.iter().map(|quota| (quota.pool.as_deref(), quota.allowance.most()));
        assert_eq!(taken.collect::<Vec<_>>(), [(None, Some(4)), (Some("dedicated"), Some(2))]);
        assert!(
            matches!(&notes[..], [note] if note.contains("interactive sessions of each user")),
            "{notes:?}"
        );
    }

    #[test]
    fn pool_options_are_parsed_from_the_api_pool_view() {
        let mut pool = make_rented_pool("dedicated", 0.1);
        assert!(read_options(&pool).unwrap().is_empty());
        pool.tidegate = json!({ "stock": 3, "fallback_after": 60, "limits": { "time": 3600 }, "classes": { "debug": {} } });
        let options = read_options(&pool).unwrap();
        assert_eq!(
            (options.fallback_after, options.rules.limits.time),
            (Millis(60_000), Some(Millis(3_600_000)))
        );
        assert!(options.classes.contains_key("debug"));
    }
}
