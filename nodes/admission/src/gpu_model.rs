//! Meets a required GPU model where nodes have no labels: the model follows from the VM size, or is that of this machine.

use crate::admission::Admission;
use crate::error::{AdmissionError, AdmissionFault};
use crate::target_pool::target_pool;
use tidegate_controller::on_thread;
use tidegate_scheduler::Core;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::job::JobSettings;
use tidegate_scheduler::machine::{GPU_LABEL, Labels, fulfils};
use tidegate_scheduler::state::pools::THIS_MACHINE;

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
    let catalogue = admission.controller.catalogue();
    let has_model = |size: &str| {
        let model = match size {
            THIS_MACHINE => admission.config.gpu_model.as_deref(),
            size => catalogue.gpu_model(size),
        };
        model.is_some_and(|model| {
            fulfils(&Labels::from([(GPU_LABEL.into(), model.into())]), &settings.require)
        })
    };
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
