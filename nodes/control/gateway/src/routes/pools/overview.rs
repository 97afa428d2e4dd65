//! Shows a compact overview of all nodes, and of the users who hold them.

use super::nodes::NodeFilterQuery;
use crate::app::{App, run_blocking};
use crate::problem::ApiResult;
use crate::routes::parameters::WorkspacesQuery;
use crate::vocabulary::node_state;
use actix_web::{HttpResponse, get, web};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use tidegate_api::{NodeMapGroup, Page, PoolHolder, PoolHolders};
use tidegate_scheduler::access::principal;
use tidegate_scheduler::ids::{PoolId, RunId};
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::{Core, State};

const NAMED_RUNS: usize = 5;

/// Returns the state and load of all nodes that match the filter, grouped by pool and domain.
#[utoipa::path(operation_id = "map_nodes", tag = "nodes", params(NodeFilterQuery), responses(
    (status = 200, description = "The state and load of the nodes, with one item for each pool and domain.", body = Page<NodeMapGroup>),
))]
#[get("/api/v1/nodes:map")]
pub(crate) async fn map(app: web::Data<App>, query: web::Query<NodeFilterQuery>) -> ApiResult {
    let groups = app.read(move |core| {
        let mut groups: BTreeMap<(PoolId, &str), NodeMapGroup> = BTreeMap::new();
        for (id, node) in core.state().nodes().filter(|(id, node)| query.fits(core, *id, node)) {
            let Some(pool) = core.state().pool(node.pool) else { continue };
            let group = groups.entry((node.pool, &*node.domain)).or_insert_with(|| NodeMapGroup {
                workspace: pool.settings.workspace.clone(),
                pool: pool.settings.name.clone(),
                domain: node.domain.to_string(),
                ..NodeMapGroup::default()
            });
            let all = node.capacity(pool);
            let free = &node.free;
            let taken = Resources {
                vcpu: all.vcpu.saturating_sub(free.vcpu),
                memory_mib: all.memory_mib.saturating_sub(free.memory_mib),
                gpu_milli: all.gpu_milli.saturating_sub(free.gpu_milli),
            };
            group.nodes.push(id.0);
            group.states.push(node_state(core, id, node).0);
            group.loads.push(taken.dominant_part(all).div_ceil(10_000).min(100) as u8);
        }
        groups.into_values().collect()
    });
    Ok(HttpResponse::Ok().json(Page::<NodeMapGroup>::whole(groups.await?)))
}

/// Lists the current users of quota: for each pool with nodes or queued runs, the users whose runs are on its nodes.
#[utoipa::path(operation_id = "list_quota_holders", tag = "quota", params(WorkspacesQuery), responses(
    (status = 200, description = "The users whose runs are on nodes, with one item for each pool.", body = Page<PoolHolders>),
))]
#[get("/api/v1/quotas:holders")]
pub(crate) async fn list_holders(app: web::Data<App>, scope: web::Query<WorkspacesQuery>) -> ApiResult {
    let (state, mut pools) =
        app.read(move |core| (core.state().fork(), pools(core, scope.workspace.as_deref()))).await?;
    let items = run_blocking(move || {
        let mut taken: BTreeMap<PoolId, BTreeMap<RunId, (u64, u64)>> = BTreeMap::new();
        for (_, node) in state.nodes() {
            let Some((item, pool)) = pools.get_mut(&node.pool).zip(state.pool(node.pool)) else { continue };
            item.vcpu += u64::from(node.capacity(pool).vcpu);
            item.gpus += f64::from(node.capacity(pool).gpu_milli) / 1000.0;
            for attempt in node.attempts.iter().filter_map(|fence| state.attempt(*fence)) {
                let (vcpu, gpu_milli) =
                    taken.entry(node.pool).or_default().entry(attempt.slot.run).or_default();
                *vcpu += u64::from(attempt.resources.vcpu);
                *gpu_milli += u64::from(attempt.resources.gpu_milli);
            }
        }
        let used = pools.into_iter().filter(|(_, pool)| pool.vcpu + pool.queued_elements > 0);
        let item = |(id, pool)| PoolHolders {
            holders: by_user(&state, taken.remove(&id).unwrap_or_default()),
            ..pool
        };
        ApiResult::Ok(used.map(item).collect())
    });
    Ok(HttpResponse::Ok().json(Page::<PoolHolders>::whole(items.await?)))
}

fn pools(core: &Core, only: Option<&str>) -> BTreeMap<PoolId, PoolHolders> {
    let known = core.state().pools().filter(|(_, pool)| !pool.is_pruned);
    let all = known.map(|(id, pool)| (id, &pool.settings));
    let wanted = all.filter(|(_, pool)| only.is_none_or(|only| only == pool.workspace));
    let items = wanted.map(|(id, pool)| {
        let item = PoolHolders {
            workspace: pool.workspace.clone(),
            pool: pool.name.clone(),
            region: pool.region.clone(),
            family: pool.size.family.clone(),
            tier: pool.tier.to_string(),
            team: pool.team.clone(),
            vcpu: 0,
            gpus: 0.0,
            queued_elements: core.index().queue(id).map_or(0, |queue| queue.waiting()),
            holders: Vec::new(),
        };
        (id, item)
    });
    items.collect()
}

/// Sums the resources of `runs` by user and team. `runs` maps each run to its vCPUs and its thousandths of GPUs.
fn by_user(state: &State, runs: BTreeMap<RunId, (u64, u64)>) -> Vec<PoolHolder> {
    let mut runs: Vec<_> = runs.into_iter().filter_map(|(id, has)| Some((id, state.run(id)?, has))).collect();
    runs.compact_sort_by_key(|(_, _, has)| Reverse(*has));
    let mut users: BTreeMap<(&str, &str), PoolHolder> = BTreeMap::new();
    for (id, run, (vcpu, gpu_milli)) in runs {
        let user = principal::user_of(state.owner(id));
        let team = run.team();
        let holder = users.entry((user, team)).or_insert_with(|| PoolHolder {
            user: user.to_owned(),
            team: Some(team.to_owned()).filter(|team| !team.is_empty()),
            ..PoolHolder::default()
        });
        holder.vcpu += vcpu;
        holder.gpus += gpu_milli as f64 / 1000.0;
        holder.run_count += 1;
        if holder.runs.len() < NAMED_RUNS {
            holder.runs.push(run.name.to_string());
        }
    }
    let mut users: Vec<PoolHolder> = users.into_values().collect();
    users.compact_sort_by_key(|holder| Reverse(holder.vcpu));
    users
}
