//! Gives a run whole nodes that have at least what it names: for `--exclusive`, and to keep its instances on different VMs.

use crate::error::AdmissionError;
use crate::serverless::{list_size_lists, may_need_dedicated};
use crate::target_pool::target_pool;
use tidegate_controller::{Controller, Stopping};
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::{Core, Refusal};

/// Returns whether the instances of a run are on distinct machines only if they take whole nodes. The core keeps them
/// apart on machines that have joined, but rents no more VMs than their sum needs.
///
/// # Errors
/// The run's pool is one machine.
pub(crate) async fn needs_whole_nodes(
    controller: &Controller,
    submit: &Submit,
) -> Result<bool, AdmissionError> {
    let holds_several = |size: &Resources| size.times(&submit.need.on(size)) > 1;
    if submit.scheduling.serverless.is_some() {
        let mut sizes = list_size_lists(submit).into_iter().flat_map(|list| &list.sizes);
        return Ok(sizes.any(|size| holds_several(&size.capacity)));
    }
    let Some((pool, is_on_machines)) = find_pool(controller, submit).await? else { return Ok(false) };
    if pool.is_this_machine() {
        let reason = format!(
            "it needs {} machines, but pool {} is only this one; choose another pool, or let its nodes share this machine \
             with `tidegate submit --set tidegate.distinct_machines=false`",
            submit.count, pool.settings.name
        );
        return Err(Refusal::BadRun { run: submit.name.clone(), reason }.into());
    }
    Ok(!is_on_machines && holds_several(pool.capacity()))
}

/// Widens the run's need. A need for more than any node has stays as it is, so that the core refuses it.
pub(crate) async fn reserve_whole_nodes(
    controller: &Controller,
    submit: &mut Submit,
) -> Result<(), Stopping> {
    let min = submit.need.on(&Resources::default());
    if submit.scheduling.serverless.is_some() {
        if list_size_lists(submit).iter().flat_map(|list| &list.sizes).any(|size| size.capacity.fits(&min)) {
            let first = submit.scheduling.serverless.as_deref_mut();
            for list in first.into_iter().chain(&mut submit.settings.other_accounts) {
                list.sizes.retain(|size| size.capacity.fits(&min));
            }
            submit.need = Need::WholeNode;
        }
        return Ok(());
    }
    let pool = find_pool(controller, submit).await?;
    let Some((pool, _)) = pool.filter(|(pool, _)| pool.can_hold(&Need::Part(min))) else { return Ok(()) };
    let is_gang = submit.scheduling.gang.is_some();
    let has_gpus = min.gpu_milli > 0;
    let picks_machines = pool.is_unequal() && min != Resources::default();
    if pool.is_this_machine() && is_gang && has_gpus {
        // The job has allowed its nodes to share this machine, and imitated nodes have no GPUs.
        return Ok(());
    }
    // Request explicit amounts where `WholeNode` is too weak: on the server's machine it gives only a share, and it
    // fits any pool that the run may move to, even one without GPUs.
    let may_move = !pool.settings.policy.fallbacks.is_empty() || may_need_dedicated(submit);
    let needs_explicit_amounts =
        pool.is_this_machine() && !is_gang || may_move && has_gpus && !picks_machines;
    submit.need = if needs_explicit_amounts { Need::Part(*pool.capacity()) } else { Need::WholeNode };
    submit.settings.least_machine = picks_machines.then(|| Box::new(min));
    Ok(())
}

/// Returns the run's pool, and whether it consists of machines that join.
async fn find_pool(controller: &Controller, submit: &Submit) -> Result<Option<(Pool, bool)>, Stopping> {
    let workspace = submit.workspace.clone();
    let name = submit.pool.clone();
    let find = move |core: &Core| {
        let state = core.state();
        let (id, pool) = target_pool(state, &workspace, name.as_deref())?;
        Some((pool.clone(), state.machines().has_pool(id)))
    };
    controller.read(find).await
}
