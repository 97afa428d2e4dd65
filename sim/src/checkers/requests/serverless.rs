//! Checks the offers of a run that names no pool. It gets one for each VM size on which it fits, and waits in the pool of
//! the cheapest that quota could ever allow.

use super::lookup::fits;
use crate::naive::offers::has_quota_for;
use std::collections::BTreeSet;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::ids::{PoolId, RunId};
use tidegate_scheduler::policy::Serverless;
use tidegate_scheduler::resources::VmSize;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::{State, version};

/// Returns `true` if `pool` is the name of a serverless pool, which is created for runs that name no pool.
pub(super) fn is_for_runs(pool: &str) -> bool {
    pool.starts_with("serverless-")
}

/// Returns the VM sizes on which the run fits, the cheapest first.
pub(super) fn possible<'a>(
    submit: &'a Submit,
    serverless: &'a Serverless,
) -> impl Iterator<Item = &'a VmSize> {
    serverless.sizes.iter().filter(move |size| fits(&submit.need, size) && size.capacity.gpu_milli <= 16_000)
}

/// Returns the pools that the submission may change, or an error if the run lacks an offer or waits for one too dear.
pub(super) fn judge(
    submit: &Submit,
    (id, run): (RunId, &Run),
    after: &State,
) -> Result<BTreeSet<PoolId>, String> {
    let Some(serverless) = submit.scheduling.serverless.as_ref().filter(|_| submit.pool.is_none()) else {
        return Ok([run.pool].into());
    };

    // Until the machine version rises, a submission creates a pool for each size.
    if after.version() < version::OFFERS {
        return Ok(after
            .pools()
            .filter(|(_, pool)| is_for_runs(&pool.settings.name))
            .map(|(id, _)| id)
            .collect());
    }

    let pool = after.pool(run.pool).ok_or("it has no pool")?;
    let mut offers = Vec::from_iter(after.list_offers(id).iter().filter_map(|offer| after.offer(*offer)));
    offers.retain(|offer| offer.tier == serverless.tier);

    let names = BTreeSet::from_iter(offers.iter().map(|offer| &offer.size.name));
    if names != possible(submit, serverless).map(|size| &size.name).collect() {
        return Err(format!("the run has the offers {names:?}, which are not the VM sizes on which it fits"));
    }

    let members = if submit.scheduling.gang.is_some() { submit.count } else { 1 };
    offers.retain(|offer| offer.size.hourly_price_micros < pool.settings.size.hourly_price_micros);
    let has_cheaper = offers.iter().any(|offer| has_quota_for(after, run, offer, members));
    if has_cheaper || pool.settings.tier != serverless.tier || !after.is_offered_to(id, pool) {
        return Err(format!(
            "the run went to pool {} instead of the cheapest that quota allows",
            pool.settings.name
        ));
    }
    Ok([run.pool].into())
}
