//! Meets a required GPU model where nodes have no labels: the model follows from the VM size, or is that of this machine.

use crate::admission::Admission;
use crate::error::{AdmissionError, AdmissionFault};
use crate::target_pool::target_pool;
use tidegate_controller::on_thread;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::job::JobSettings;
use tidegate_scheduler::machine::{GPU_LABEL, Labels, fulfils};
use tidegate_scheduler::state::pools::THIS_MACHINE;
use tidegate_scheduler::{Core, State};

/// Removes the requirement if every node that the run can get has such GPUs. Otherwise the core decides, by the labels of
/// machines.
pub(crate) async fn meet_gpu_model(
    admission: &Admission,
    submit: &mut Submit,
    settings: &mut JobSettings,
) -> Result<(), AdmissionError> {
    // These runs may move to another pool, of any size.
    let may_move = submit.scheduling.dedicated_after.is_some() || submit.scheduling.deadline.is_some();
    if !settings.require.contains_key(GPU_LABEL) || may_move {
        return Ok(());
    }
    let has_model = |size: &str| match_size(admission, size, &settings.require) == Some(true);
    let accounts = admission.controller.accounts();
    let is_only_label = settings.require.len() == 1;
    let is_met = match &mut submit.scheduling.serverless {
        // A cloud account's VM sizes are already filtered by GPU model.
        Some(serverless) if accounts.contains_key(&serverless.region) => is_only_label,
        Some(serverless) if serverless.sizes.iter().any(|size| has_model(&size.name)) => {
            serverless.sizes.retain(|size| has_model(&size.name));
            true
        }
        Some(_) => false,
        None => {
            let workspace = submit.workspace.clone();
            let name = submit.pool.clone();
            let size = admission.controller.read(move |core: &Core| {
                let state = core.state();
                let (id, pool) = target_pool(state, &workspace, name.as_deref())?;
                let is_uniform = !state.machines().has_pool(id) && pool.settings.policy.fallbacks.is_empty();
                is_uniform.then(|| (pool.settings.region.clone(), pool.settings.size.name.clone()))
            });
            let Some((region, size)) = size.await? else { return Ok(()) };
            has_model(&size)
                || (is_only_label
                    && rents_model(admission, &region, &size, &settings.require[GPU_LABEL]).await?)
        }
    };
    if is_met {
        settings.require.clear();
    }
    Ok(())
}

/// Records which pools of VMs that the run can reach through fallbacks have the GPU model that it requires. Returns a warning
/// for each pool whose model cannot be found out, since an unreachable cloud must not keep a run from its own pool.
pub(crate) async fn match_fallbacks(
    admission: &Admission,
    submit: &Submit,
    settings: &mut JobSettings,
) -> Result<Vec<String>, AdmissionError> {
    let mut warnings = Vec::new();
    let is_serverless = submit.pool.is_none() && submit.scheduling.serverless.is_some();
    // VMs can meet no other label.
    let Some(model) =
        settings.require.get(GPU_LABEL).filter(|_| settings.require.len() == 1 && !is_serverless).cloned()
    else {
        return Ok(warnings);
    };
    let (workspace, name) = (submit.workspace.clone(), submit.pool.clone());
    // A run on VMs that may need a dedicated pool stays refused, because the requirement would keep it from moving there.
    let skips_own = submit.scheduling.dedicated_after.is_some() || submit.scheduling.deadline.is_some();
    let pools = admission.controller.read(move |core: &Core| {
        let state = core.state();
        let own = target_pool(state, &workspace, name.as_deref());
        let reachable = own.map(|(id, _)| list_reachable_pools(state, id)).unwrap_or_default();
        let of_vms =
            reachable.into_iter().skip(usize::from(skips_own)).filter(|id| !state.machines().has_pool(*id));
        let with_gpus =
            of_vms.filter_map(|id| Some((id, state.pool(id).filter(|pool| pool.capacity().gpu_milli > 0)?)));
        with_gpus.map(|(id, pool)| (id, pool.settings.clone())).collect::<Vec<_>>()
    });
    for (id, pool) in pools.await? {
        let mut is_match = match_size(admission, &pool.size.name, &settings.require);
        let account = admission.controller.accounts().get(&pool.region).cloned();
        if let Some(account) = account.filter(|_| is_match.is_none()) {
            let catalogue = admission.controller.catalogue();
            match on_thread(move || account.list_offers(&catalogue)).await {
                Ok(offers) => {
                    let offer = offers.iter().find(|offer| offer.size.name == pool.size.name);
                    is_match = offer.map(|offer| offer.has_gpu_model(&model));
                }
                Err(failure) => warnings.push(format!(
                    "the run will not use pool {}, because provider {} cannot tell its GPU model: {failure}",
                    pool.name, pool.region
                )),
            }
        }
        if is_match == Some(true) {
            settings.matching_pools.push(id);
        }
    }
    Ok(warnings)
}

/// A pool, its fallbacks, their fallbacks, and so on.
fn list_reachable_pools(state: &State, first: PoolId) -> Vec<PoolId> {
    let mut found = vec![first];
    let mut next = 0;
    while let Some(pool) = found.get(next).and_then(|id| state.pool(*id)) {
        for (id, _) in
            pool.settings.policy.fallbacks.iter().filter_map(|name| state.find_pool(pool.workspace, name))
        {
            if !found.contains(&id) {
                found.push(id);
            }
        }
        next += 1;
    }
    found
}

/// Whether the GPUs of a VM size meet a requirement; `None` if the catalogue does not know their model.
fn match_size(admission: &Admission, size: &str, require: &Labels) -> Option<bool> {
    let catalogue = admission.controller.catalogue();
    let model = match size {
        THIS_MACHINE => admission.config.gpu_model.as_deref(),
        size => catalogue.gpu_model(size),
    };
    model.map(|model| fulfils(&Labels::from([(GPU_LABEL.into(), model.into())]), require))
}

/// Whether an account says that one of its sizes has this GPU model. It is an error if the size has another.
async fn rents_model(
    admission: &Admission,
    name: &str,
    size: &str,
    model: &str,
) -> Result<bool, AdmissionError> {
    let Some(account) = admission.controller.accounts().get(name).cloned() else { return Ok(false) };
    let refusal = |why| AdmissionError::new(AdmissionFault::NoRentedSize(why), "job.compute");
    let catalogue = admission.controller.catalogue();
    let offers = on_thread(move || account.list_offers(&catalogue)).await;
    let offers = offers
        .map_err(|failure| refusal(format!("provider {name} cannot tell the pool's GPU model: {failure}")))?;
    let Some(offer) = offers.iter().find(|offer| offer.size.name == size) else { return Ok(false) };
    match &offer.gpu_model {
        Some(other) if !offer.has_gpu_model(model) => Err(refusal(format!(
            "the pool's size {size} has the GPU model {other}, not {model:.64}; name another pool, or `serverless`"
        ))),
        known => Ok(known.is_some()),
    }
}
