//! Chooses a pool for a submission, and determines whether a run could ever start in a pool.
//!
//! A server queues a run that exceeds a limit, since an operator may raise the limit. These functions are for drivers
//! that refuse such a run instead.

use crate::command::{QuotaKey, Submit};
use crate::ids::{NodeId, PoolId};
use crate::refusal::Refusal;
use crate::resources::{Need, Resources};
use crate::state::State;
use crate::state::pools::Pool;
use std::collections::{BTreeMap, BTreeSet};
use thiserror::Error;

/// The limit that prevents a run from ever starting in a pool.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum LackOfRoom {
    #[error("it needs {nodes} of the nodes of pool {pool} at once, whose limit is {most}")]
    Limit { pool: String, nodes: u64, most: u32 },
    #[error("it needs nodes with {vcpu} vCPU at once, which is beyond the quota of pool {pool}")]
    Quota { pool: String, vcpu: u64 },
}

/// Returns the name of the pool for `submit`. In order of preference, that is the pool that the submission names, the
/// oldest pool of its team, the pool `default`, or the oldest pool.
///
/// `closed` contains the names, in lower case, of pools that take no new runs.
///
/// # Errors
/// There is no such pool, or the run could never start there.
pub fn choose_pool(state: &State, submit: &Submit, closed: &BTreeSet<String>) -> Result<String, Refusal> {
    let workspace = state.workspace(&submit.workspace);
    let mut open = state.pools().filter(|(_, pool)| {
        Some(pool.workspace) == workspace
            && pool.is_open()
            && !closed.contains(&pool.settings.name.to_ascii_lowercase())
    });

    let (id, pool) = match &submit.pool {
        Some(name) => open
            .find(|(_, pool)| pool.settings.name.eq_ignore_ascii_case(name))
            .ok_or_else(|| Refusal::UnknownPool(name.clone()))?,
        // Prefer a pool of the run's team, because only there does the run use that team's quota.
        None => open
            .min_by_key(|(_, Pool { settings, .. })| {
                let is_own = settings.team.is_some() && settings.team == submit.scheduling.team;
                (!is_own, !settings.name.eq_ignore_ascii_case("default"))
            })
            .ok_or(Refusal::NoPool)?,
    };

    let members = if submit.scheduling.gang.is_some() { submit.count } else { 1 };
    if let Some(shortfall) = no_room(state, id, submit.need, members, &BTreeMap::new()) {
        let reason = format!("{shortfall}; ask for less, or allow more");
        return Err(Refusal::BadRun { run: submit.name.clone(), reason });
    }
    Ok(pool.settings.name.clone())
}

/// Returns the limit because of which `members` elements of `need` can never start together in the pool `id`, or `None`
/// if no such limit is found.
///
/// `kept` lists the resources that stay in use on each node; all other attempts are assumed to end.
pub fn no_room(
    state: &State,
    id: PoolId,
    need: Need,
    members: u32,
    kept: &BTreeMap<NodeId, Resources>,
) -> Option<LackOfRoom> {
    // A run in a pool with fallbacks may start elsewhere, and one that no node can hold is refused for that reason.
    let pool = state.pool(id)?;
    if !pool.settings.policy.fallbacks.is_empty() || !pool.can_hold(&need) {
        return None;
    }
    let size = pool.capacity();
    let max = pool.settings.max_instances;
    let need = need.on(size);

    // Put as many members as possible beside the kept resources, and count the further nodes for the rest.
    let mut missing = u64::from(members);
    let mut nodes = 0;
    let mut kept_vcpu: BTreeMap<PoolId, u64> = BTreeMap::new();
    for (node, used) in kept {
        let of = state.node(*node)?.pool;
        *kept_vcpu.entry(of).or_default() += u64::from(state.pool(of)?.capacity().vcpu);
        if of == id {
            nodes += 1;
            missing = missing.saturating_sub(size.minus(used)?.times(&need));
        }
    }
    let more = missing.div_ceil(size.times(&need).max(1));
    if more == 0 {
        return None;
    }

    // All these nodes must be within the pool's maximum.
    let nodes = nodes + more;
    let name = &pool.settings.name;
    if nodes > max.into() {
        return Some(LackOfRoom::Limit { pool: name.clone(), nodes, most: max });
    }

    // The further nodes must be within each limit of the pool's account, beside the kept nodes that it also counts.
    let quota = state.quota();
    let account = pool.account();
    let vcpu = nodes * u64::from(size.vcpu);
    let more_vcpu = more * u64::from(size.vcpu);
    let kept_in = |key: &QuotaKey| -> u64 {
        let is_charged =
            |of: PoolId| state.pool(of).is_some_and(|holder| holder.account().keys().contains(key));
        kept_vcpu.iter().filter(|(of, _)| is_charged(**of)).map(|(_, vcpu)| *vcpu).sum()
    };
    let is_too_low =
        |key: &QuotaKey| quota.find_ceiling(key).is_some_and(|max| max < kept_in(key) + more_vcpu);
    let is_short = account.keys().iter().any(is_too_low);
    is_short.then(|| LackOfRoom::Quota { pool: name.clone(), vcpu })
}
