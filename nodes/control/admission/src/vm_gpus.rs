//! Checks a job's GPU requirements for pools in which no machine has joined: the model follows from the VM size, or is
//! that of the server's own machine. The core cannot know the model before a node exists, so admission records for it
//! which pools match.

use crate::admission::Admission;
use crate::error::{AdmissionError, AdmissionFault};
use crate::serverless::{list_size_lists, may_need_dedicated};
use crate::target_pool::{list_reachable_pools, target_pool};
use crate::wanted_gpus::WantedGpus;
use tidegate_controller::on_thread;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::gpu_record::GpuRequirement;
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::machine::GPU_LABEL;
use tidegate_scheduler::resources::{Tier, VmSize};
use tidegate_scheduler::state::pools::THIS_MACHINE;
use tidegate_scheduler::{Core, Refusal};

/// A pool whose nodes a provider creates.
struct VmPool {
    id: PoolId,
    name: String,
    region: String,
    size: VmSize,
}

/// The pools in which a run can end up.
struct ReachablePools {
    /// The run's own pool, or `None` if that is a pool of machines that join.
    own: Option<VmPool>,
    /// The fallback pools, other than pools of machines that join.
    fallbacks: Vec<VmPool>,
    has_fallbacks: bool,
}

/// The model and the memory of each GPU of a node. An unknown model is empty, and memory that was not measured is 0.
type NodeGpuKinds = Vec<(String, u64)>;

/// Records in `settings` which pools of VMs have the GPUs that a run requires, and refuses the run if its own pool does not.
/// A requirement that every possible node meets is removed instead.
///
/// Returns a warning for each fallback whose GPUs cannot be found out, since an unreachable cloud must not keep a run from
/// its own pool.
pub(crate) async fn match_vm_gpus(
    admission: &Admission,
    submit: &mut Submit,
) -> Result<Vec<String>, AdmissionError> {
    // Only joined machines have labels other than the GPU model, so leave such a requirement to the core.
    if submit.settings.require.keys().any(|label| label != GPU_LABEL) {
        return Ok(Vec::new());
    }
    let wanted = WantedGpus::of(&submit.settings);
    if submit.scheduling.serverless.is_some() {
        check_stays_in_pool(submit, &wanted)?;
        // The run's VM sizes were already filtered by GPU, so the requirement is redundant.
        submit.settings.require.clear();
        submit.settings.gpus = GpuRequirement::default();
        return Ok(Vec::new());
    }
    let Some(pools) = load_pools(admission, submit).await? else { return Ok(Vec::new()) };
    if let Some(own) = &pools.own {
        check_stays_in_pool(submit, &wanted)?;
        let gpus = fetch_gpus(admission, own, &wanted).await?;
        let matching = count_matching(&gpus, &wanted, submit.settings.gpus.is_uniform);
        if matching < count_needed(submit, own).min(gpus.len()) || (gpus.is_empty() && !wanted.is_empty()) {
            return Err(refuse_pool(admission, submit, own, &wanted, &gpus));
        }
        // Keep a requirement for GPU memory even if every GPU meets it. Only the core stores it, so a copy of the job
        // would lose it.
        if matching == gpus.len() && !pools.has_fallbacks && wanted.min_memory_mib == 0 {
            submit.settings.require.clear();
            submit.settings.gpus = GpuRequirement::default();
            return Ok(Vec::new());
        }
    }
    submit.settings.matching_pools.extend(pools.own.iter().map(|own| own.id));
    let mut warnings = Vec::new();
    for pool in &pools.fallbacks {
        match fetch_gpus(admission, pool, &wanted).await {
            Ok(gpus)
                if count_matching(&gpus, &wanted, submit.settings.gpus.is_uniform)
                    >= count_needed(submit, pool) =>
            {
                submit.settings.matching_pools.push(pool.id);
            }
            Ok(_) => {}
            Err(failure) => {
                warnings.push(format!("the run will not use pool {}, because {}", pool.name, failure.cause))
            }
        }
    }
    Ok(warnings)
}

/// Refuses a run that may have to move to a dedicated pool, whose GPUs can be of any kind. A serverless run with dedicated
/// sizes takes those instead.
fn check_stays_in_pool(submit: &Submit, wanted: &WantedGpus) -> Result<(), Refusal> {
    let has_own_sizes = list_size_lists(submit).iter().any(|list| list.tier == Tier::Dedicated);
    if !may_need_dedicated(submit) || has_own_sizes || wanted.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "it requires GPUs{wanted}, but `deadline` and `dedicated_after` may move it to a pool with others; remove the \
         requirement, or those keys"
    );
    Err(Refusal::BadRun { run: submit.name.clone(), reason })
}

/// Loads the run's pool and its fallbacks. Returns `None` if the run's pool does not exist, which the core refuses.
async fn load_pools(
    admission: &Admission,
    submit: &Submit,
) -> Result<Option<ReachablePools>, AdmissionError> {
    let (workspace, name) = (submit.workspace.clone(), submit.pool.clone());
    let read = move |core: &Core| {
        let state = core.state();
        let (own, pool) = target_pool(state, &workspace, name.as_deref())?;
        let to_vm_pool = |id: PoolId| {
            let settings = &state.pool(id).filter(|_| !state.machines().has_pool(id))?.settings;
            let (name, region) = (settings.name.clone(), settings.region.clone());
            Some(VmPool { id, name, region, size: settings.size.clone() })
        };
        Some(ReachablePools {
            own: to_vm_pool(own),
            fallbacks: list_reachable_pools(state, own).into_iter().skip(1).filter_map(to_vm_pool).collect(),
            has_fallbacks: !pool.settings.policy.fallbacks.is_empty(),
        })
    };
    Ok(admission.controller.read(read).await?)
}

/// Returns the GPUs that each node of `pool` has. The cloud is queried only if the catalogue's model does not meet the
/// requirement.
async fn fetch_gpus(
    admission: &Admission,
    pool: &VmPool,
    wanted: &WantedGpus,
) -> Result<NodeGpuKinds, AdmissionError> {
    let count = pool.size.capacity.gpu_milli.div_ceil(1000) as usize;
    if pool.size.name == THIS_MACHINE {
        let own = admission.config.own_gpus.iter().map(|gpu| (gpu.model.clone(), gpu.memory_mib));
        return Ok(own.chain(std::iter::repeat_with(Default::default)).take(count).collect());
    }
    let catalogue = admission.controller.catalogue();
    let mut model = catalogue.gpu_model(&pool.size.name).map(str::to_owned);
    let account = admission.controller.accounts().get(&pool.region).cloned();
    if let Some(account) = account.filter(|_| count > 0 && !wanted.accepts_size(model.as_deref())) {
        let offers = on_thread(move || account.list_offers(&catalogue)).await.map_err(|failure| {
            refuse_rented(format!("provider {} cannot tell the pool's GPU model: {failure}", pool.region))
        })?;
        let offer = offers.into_iter().find(|offer| offer.size.name == pool.size.name);
        model = offer.and_then(|offer| offer.gpu_model).or(model);
    }
    Ok(vec![(model.unwrap_or_default(), 0); count])
}

/// Counts the GPUs of a node that a run could get together.
fn count_matching(gpus: &NodeGpuKinds, wanted: &WantedGpus, is_uniform: bool) -> usize {
    let matching = gpus.iter().filter(|(name, memory_mib)| wanted.accepts(name, *memory_mib));
    if !is_uniform {
        return matching.count();
    }
    matching.map(|kind| gpus.iter().filter(|other| *other == kind).count()).max().unwrap_or(0)
}

/// Returns how many GPUs of a node must suit the run, which is at least one.
fn count_needed(submit: &Submit, pool: &VmPool) -> usize {
    submit.need.on(&pool.size.capacity).gpu_milli.div_ceil(1000).max(1) as usize
}

fn refuse_rented(reason: String) -> AdmissionError {
    AdmissionError::new(AdmissionFault::NoRentedSize(reason), "job.compute")
}

fn refuse_pool(
    admission: &Admission,
    submit: &Submit,
    pool: &VmPool,
    wanted: &WantedGpus,
    gpus: &NodeGpuKinds,
) -> AdmissionError {
    let has = wanted.describe_others(&mut gpus.iter().map(|(name, memory_mib)| (name.as_str(), *memory_mib)));
    let needs = match count_needed(submit, pool) {
        _ if count_matching(gpus, wanted, false) == 0 => format!("GPUs{wanted}"),
        count if count_matching(gpus, wanted, false) < count => format!("{count} GPUs{wanted}"),
        count => format!("{count} equal GPUs{wanted}"),
    };
    let reason = format!("it requires {needs}, but pool {} has {has}; name another pool", pool.name);
    // Rented pools get a different problem type, which clients use to distinguish the two refusals.
    if admission.controller.accounts().contains_key(&pool.region) && gpus.iter().any(|gpu| !gpu.0.is_empty())
    {
        let size = &pool.size.name;
        return refuse_rented(match wanted.model.as_ref().filter(|_| wanted.min_memory_mib == 0) {
            Some(model) if count_matching(gpus, wanted, false) == 0 => format!(
                "the pool's size {size} has the GPU model {has}, not {model:.64}; name another pool, or `serverless`"
            ),
            _ => format!("{reason}, or `serverless`"),
        });
    }
    Refusal::BadRun { run: submit.name.clone(), reason }.into()
}
