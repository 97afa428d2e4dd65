//! Finds the pool of a job that names partitions. The core then chooses among the partitions of that pool.

use crate::target_pool::target_pool;
use tidegate_scheduler::State;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::ids::PoolId;

/// A pool, with those of a job's partitions that it has. The list is empty if the job names the pool itself.
struct PoolCandidate {
    id: PoolId,
    partitions: Vec<String>,
}

fn has_partition(state: &State, pool: PoolId, name: &str) -> bool {
    state.find_pool_options(pool).is_some_and(|options| options.partitions.contains_key(name))
}

/// Returns the pool that has the partition `name`: `preferred` if it does, and otherwise the oldest.
fn find_owning_pool(state: &State, workspace: &str, preferred: Option<PoolId>, name: &str) -> Option<PoolId> {
    let open = state.pools().filter(|(_, pool)| pool.is_open() && pool.settings.workspace == workspace);
    preferred.into_iter().chain(open.map(|(id, _)| id)).find(|id| has_partition(state, *id, name))
}

/// Sends a job to the first pool in which one of its partitions admits it, and leaves it the partitions of that pool. A
/// `compute` that is no pool may name partitions instead.
///
/// Returns a warning if that leaves out a pool which would admit the job too.
pub(crate) fn choose_partitions(state: &State, user: &str, submit: &mut Submit) -> Option<String> {
    let workspace = submit.workspace.clone();
    if let Some(list) = submit.pool.clone()
        && submit.settings.list_named_partitions().is_empty()
        && target_pool(state, &workspace, Some(&list)).is_none()
        && list.split(',').all(|name| find_owning_pool(state, &workspace, None, name).is_some())
    {
        submit.settings.reset_partitions(&Vec::from_iter(list.split(',').map(str::to_owned)));
        submit.pool = None;
    }
    let named = submit.settings.list_named_partitions().to_vec();
    if named.is_empty() || submit.scheduling.serverless.is_some() {
        return None;
    }

    let target = target_pool(state, &workspace, submit.pool.as_deref()).map(|(id, _)| id);
    let mut candidates: Vec<PoolCandidate> = Vec::new();
    for name in named {
        if let Some(id) = find_owning_pool(state, &workspace, target, &name) {
            match candidates.iter_mut().find(|candidate| candidate.id == id) {
                Some(candidate) => candidate.partitions.push(name),
                None => candidates.push(PoolCandidate { id, partitions: vec![name] }),
            }
        } else if let Some((id, _)) = target_pool(state, &workspace, Some(&name)) {
            candidates.push(PoolCandidate { id, partitions: Vec::new() });
        } else {
            // The core refuses the name, and lists those that exist.
            submit.settings.reset_partitions(&[name]);
            return None;
        }
    }
    if submit.pool.is_some() {
        candidates.retain(|candidate| Some(candidate.id) == target);
    }

    let admitting =
        Vec::from_iter(candidates.iter().filter(|candidate| admits(state, user, candidate, submit)));
    let chosen = admitting.first().copied().or(candidates.first())?;
    submit.pool = state.pool(chosen.id).map(|pool| pool.settings.name.clone());
    submit.settings.reset_partitions(&chosen.partitions);

    let other = &state.pool(admitting.get(1)?.id)?.settings.name;
    Some(format!(
        "it waits only in pool {}, and not in pool {other}, because a run chooses among the partitions of one pool; an \
         operator can put all machines into one",
        submit.pool.as_deref()?
    ))
}

fn admits(state: &State, user: &str, candidate: &PoolCandidate, submit: &Submit) -> bool {
    let mut submit = submit.clone();
    submit.settings.owner = Some(user.to_owned());
    submit.settings.reset_partitions(&candidate.partitions);
    state.apply_run_rules(candidate.id, &mut submit).is_ok()
        && state.pool(candidate.id).is_some_and(|pool| pool.can_hold(&submit.need))
}
