//! Tells the core which VMs a run may get: their sizes and tiers, their price, and whether it may be moved between them.

mod bounds;
mod sizes;

pub use bounds::check_team_change;
pub(crate) use sizes::SizeSearch;

use crate::error::AdmissionError;
use crate::job::{self, CheckedSubmission};
use crate::rented_sizes::RentedSizes;
use crate::request::CommandRequest;
use crate::target_pool::target_pool;
use bounds::{RentalBounds, refuse};
use tidegate_controller::Controller;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::policy::Serverless;
use tidegate_scheduler::resources::{Need, Tier, VmSize};
use tidegate_scheduler::state::pools::SERVERLESS;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{State, version};
use tidegate_spec::{CommandJob, DedicatedAfter};

/// Returns whether [`convert`] has anything to do for `job`. Other jobs need no copy of the state.
pub(crate) fn has_rental_keys(job: &CommandJob) -> bool {
    let keys = &job.tidegate;
    job.serverless().is_some()
        || job.pool().is_some_and(|pool| pool.to_ascii_lowercase().starts_with(SERVERLESS))
        || keys.dedicated_after.is_some()
        || keys.deadline.is_some()
        || find_resumes(job).is_some()
}

fn find_resumes(job: &CommandJob) -> Option<bool> {
    job.tidegate.resumes.or(job.find_resume_arguments().map(|_| true))
}

/// Converts the `request` of `user`, with the offers and the bounds of its run.
pub(crate) async fn convert(
    controller: &Controller,
    state: &State,
    user: &str,
    request: CommandRequest,
    warnings: &mut Vec<String>,
) -> Result<CheckedSubmission, AdmissionError> {
    let has_offers = state.version() >= version::OFFERS;
    if let Some(key) = find_key_of_offers(&request.job).filter(|_| !has_offers) {
        let why = "this value works only once all controllers are upgraded; finish the upgrade, or remove it";
        return Err(refuse(&format!("job.{key}"), why.to_owned()));
    }

    let bounds = RentalBounds::of(state, user, &request);
    let mut rented = None;
    if request.job.serverless().is_some() {
        warnings.extend(bounds.check_against_team()?);
        rented = RentedSizes::of(controller, &request).await?;
    }

    let name = request.name.clone();
    let resumes = find_resumes(&request.job);
    let timeout = request.job.tidegate.dedicated_after.and_then(DedicatedAfter::seconds);
    let mut others = Vec::new();
    let mut checked = job::convert(request, |job: &CommandJob, tier: tidegate_spec::Tier, need: &Need| {
        let search = SizeSearch::new(controller, (job, need), &bounds, has_offers)?;
        let (cheapest, lists) = search.list_sizes(controller, rented.as_ref(), &name, tier.into())?;
        others = lists;
        Ok(cheapest)
    })?;

    let submit = &mut checked.submit;
    submit.settings.other_accounts = others;
    if has_offers {
        submit.settings.resumes = resumes;
        submit.settings.dedicated_after_time = timeout.map(Millis::seconds);
    }
    if has_offers && submit.scheduling.serverless.is_some() {
        submit.settings.price_bound.max = bounds.max_price();
        submit.settings.price_bound.is_stated = bounds.is_stated();
    }

    if let Some(why) =
        submit.pool.as_ref().and_then(|pool| bounds.find_pool_obstacle(state, &submit.workspace, pool))
    {
        return Err(refuse("job.compute", why));
    }
    bounds.check_price(submit, &list_size_lists(submit))?;
    warnings.extend(warn_if_no_dedicated(state, &bounds, submit));
    Ok(checked)
}

/// Returns a key of `job` that the core of an earlier machine version would ignore.
fn find_key_of_offers(job: &CommandJob) -> Option<&'static str> {
    let keys = &job.tidegate;
    let timeout = keys.dedicated_after.and_then(DedicatedAfter::seconds);
    let others = keys.resumes.map(|_| "tidegate.resumes").or(timeout.map(|_| "tidegate.dedicated_after"));
    keys.find_bounding_key().or(others)
}

/// Returns the sizes of a serverless run in each account and tier. The first list has the tier that its job asks for.
pub(crate) fn list_size_lists(submit: &Submit) -> Vec<&Serverless> {
    submit.scheduling.serverless.as_deref().into_iter().chain(&submit.settings.other_accounts).collect()
}

/// Returns whether a deadline or `dedicated_after` may take the run to dedicated VMs.
pub(crate) fn may_need_dedicated(submit: &Submit) -> bool {
    submit.scheduling.dedicated_after.is_some()
        || submit.scheduling.deadline.is_some()
        || submit.settings.dedicated_after_time.is_some()
}

/// Warns of a run on low-priority VMs that counts on dedicated ones, and cannot get any.
fn warn_if_no_dedicated(state: &State, bounds: &RentalBounds<'_>, submit: &Submit) -> Option<String> {
    if !may_need_dedicated(submit) {
        return None;
    }

    let fits = |size: &VmSize| size.capacity.fits(&submit.need.on(&size.capacity));
    let why = match &submit.scheduling.serverless {
        // Before offers, the core adds the dedicated VMs of local nodes itself.
        Some(first) if state.version() < version::OFFERS => {
            state.rentals().account(&first.region).filter(|_| first.tier == Tier::LowPriority)?;
            "an account offers the run none until all controllers are upgraded"
        }
        Some(first) if first.tier == Tier::LowPriority => {
            let lists = list_size_lists(submit).into_iter().filter(|list| list.tier == Tier::Dedicated);
            let sizes = Vec::from_iter(lists.flat_map(|list| &list.sizes).filter(|size| fits(size)));
            if sizes.iter().any(|size| bounds.affords(submit, size)) {
                return None;
            }
            if sizes.is_empty() {
                "no account has one for the run within its quota and limits"
            } else {
                "all cost more than `max_price` allows"
            }
        }
        Some(_) => return None,
        None => {
            let (id, own) = target_pool(state, &submit.workspace, submit.pool.as_deref())?;
            let is_rented = |pool| state.rentals().pool(pool).is_some();
            let mut others = state.pools().filter(|(other, pool)| {
                let is_fallback = own.settings.policy.fallbacks.contains(&pool.settings.name);
                let is_alike = pool.capacity().fits(own.capacity()) && (is_rented(*other) || !is_rented(id));
                pool.workspace == own.workspace && (is_fallback || is_alike)
            });
            if others.any(|(_, pool)| pool.settings.tier == Tier::Dedicated) {
                return None;
            }
            (own.settings.tier == Tier::LowPriority)
                .then_some("no dedicated pool has nodes like those of the run's pool")?
        }
    };
    let key = if submit.scheduling.deadline.is_some() { "deadline" } else { "dedicated_after" };
    Some(format!("`{key}` can find no dedicated VM, because {why}"))
}
