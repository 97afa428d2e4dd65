//! Selects the accounts and their VM sizes for a run that names no pool.

use crate::error::AdmissionError;
use crate::request::CommandRequest;
use crate::serverless::SizeSearch;
use std::collections::BTreeSet;
use tidegate_cloud::SizeOffer;
use tidegate_controller::{Controller, on_thread};
use tidegate_scheduler::State;
use tidegate_scheduler::command::PoolSettings;
use tidegate_scheduler::policy::Serverless;
use tidegate_scheduler::resources::{Tier, VmSize};
use tidegate_scheduler::sorting::CompactSort;

/// The sizes of all accounts on which a workspace may run without a pool.
pub(crate) struct RentedSizes {
    state: State,
    workspace: String,
    /// The name, the additional price for a VM's disk and address, and the VM sizes of each account.
    accounts: Vec<(String, u64, Vec<SizeOffer>)>,
    /// The reasons why other sizes are not known, or not allowed.
    failures: Vec<String>,
}

impl RentedSizes {
    /// Loads the VM sizes on which the job of `request` may run. Returns `None` if no account accepts
    /// runs without a pool from its workspace.
    pub(crate) async fn of(
        controller: &Controller,
        request: &CommandRequest,
    ) -> Result<Option<RentedSizes>, AdmissionError> {
        let workspace = request.workspace.clone();
        let mut open = controller.accounts().clone();
        open.retain(|_, account| account.settings.is_serverless() && account.settings.admits(&workspace));
        if open.is_empty() {
            return Ok(None);
        }
        let state = controller.read(|core| core.state().fork()).await?;
        let mut sizes = RentedSizes { state, workspace, accounts: Vec::new(), failures: Vec::new() };
        for (name, account) in open {
            let extras = account.extras(&account.settings.build_serverless_settings());
            sizes.failures.extend(account.settings.describe_serverless_bounds(&name));
            let catalogue = controller.catalogue();
            match on_thread(move || account.list_serverless_offers(&catalogue)).await {
                // Skip an account that the core does not know yet, or the core would create a pool of local nodes for
                // the run.
                Ok(_) if sizes.state.rentals().account(&name).is_none() => {
                    sizes.failures.push(format!("provider {name} is not set up yet; try again"));
                }
                Ok(offers) => sizes.accounts.push((name, extras, offers)),
                Err(failure) => sizes.failures.push(format!("provider {name}: {failure}")),
            }
        }
        Ok(Some(sizes))
    }

    /// Returns the suitable sizes of each account that has some, the account with the cheapest size first. Sizes that
    /// an account's limits never allow are left out.
    pub(crate) fn by_account(&self, search: &SizeSearch<'_>, tier: Tier) -> Vec<Serverless> {
        let of_account = |(name, extras, offers): &(String, u64, Vec<SizeOffer>)| {
            let usable = offers.iter().filter(|offer| offer.has_default_image && is_wanted(offer, search));
            let mut sizes: Vec<VmSize> = usable.map(|offer| offer.to_priced_size(tier, *extras)).collect();
            sizes.retain(|size| self.is_allowed(name, tier, size));
            sizes = search.select(sizes);
            // Sort sizes with more GPUs last, so that a single-GPU run falls back to an eight-GPU VM only as a last
            // resort.
            let gpu_milli = sizes.first()?.capacity.gpu_milli;
            sizes.compact_sort_by_key(|size| size.capacity.gpu_milli > gpu_milli);
            Some(Serverless::new(tier, name.clone(), sizes))
        };
        let mut all: Vec<Serverless> = self.accounts.iter().filter_map(of_account).collect();
        all.compact_sort_by_key(|account| {
            let price = account.sizes[0].hourly_price_micros;
            (price == 0, price)
        });
        all
    }

    fn is_allowed(&self, account: &str, tier: Tier, size: &VmSize) -> bool {
        let limits =
            self.state.rentals().account(account).map(|known| known.terms.limits).unwrap_or_default();
        let price = size.hourly_price_micros;
        let workspace = self.workspace.clone();
        let region = account.to_owned();
        let pool = PoolSettings::new("", size.clone(), 0)
            .with_workspace(workspace)
            .with_region(region)
            .with_tier(tier);
        let max_price = self.state.find_serverless_terms(account).max_price;
        (price > 0 || !limits.any())
            && max_price.is_none_or(|max| (1..=max).contains(&price))
            && limits.hourly.is_none_or(|max| price <= max)
            && self.state.quota().could_ever(&pool.account(), size.capacity.vcpu.into())
    }

    /// Returns one of `names` that is certainly not the name of a size.
    pub(crate) fn find_unknown<'a>(&self, names: &'a [String]) -> Option<&'a String> {
        let offers = || self.accounts.iter().flat_map(|(.., offers)| offers);
        let is_unknown = |name: &&String| offers().all(|offer| !offer.size.name.eq_ignore_ascii_case(name));
        names.iter().find(is_unknown).filter(|_| self.failures.is_empty())
    }

    pub(crate) fn explain_no_match(&self, search: &SizeSearch<'_>) -> String {
        let offers = self.accounts.iter().flat_map(|(.., offers)| offers);
        let SizeSearch { bounds, gpus, capacity, .. } = search;
        let wanted: Vec<&SizeOffer> = offers.clone().filter(|offer| is_wanted(offer, search)).collect();
        let models: BTreeSet<&str> = offers.filter_map(|offer| offer.gpu_model.as_deref()).collect();
        if !gpus.is_empty() && self.failures.is_empty() && !models.iter().any(|model| gpus.accepts(model, 0))
        {
            return format!(
                "no provider offers GPUs{gpus}; their sizes name {}",
                gpus.describe_others(&mut models.iter().map(|model| (*model, 0)))
            );
        }
        if let Some(first) = wanted.first().filter(|_| wanted.iter().all(|offer| !offer.has_default_image)) {
            return format!(
                "no default image works on {}; give its provider a `serverless.image`, or submit to a pool of this size with a `tidegate.image`",
                first.size.name
            );
        }
        let mut size = match &bounds.own_sizes[..] {
            [] => format!("a size with {capacity}"),
            names => format!("the size {:.300}", names.join(" or ")),
        };
        size.extend((!gpus.is_empty()).then(|| format!(" and GPUs{gpus}")));
        let of_team = Some(bounds.describe_team_sizes()).filter(|text| !text.is_empty());
        let failures: String =
            self.failures.iter().chain(&of_team).map(|failure| format!("; {failure}")).collect();
        format!(
            "no provider has {size} within its quota and its limits in money, under which a size needs a price{failures}; \
             `tidegate size list --provider NAME` lists the sizes"
        )
    }
}

/// Returns `true` if `offer` has a name and the GPUs that the run requests.
fn is_wanted(offer: &SizeOffer, SizeSearch { bounds, gpus, .. }: &SizeSearch<'_>) -> bool {
    let may_be_chosen = !offer.is_retired && (offer.is_general || gpus.model.is_some());
    (bounds.has_sizes() || may_be_chosen)
        && bounds.allows_size(&offer.size.name)
        && gpus.accepts_size(offer.gpu_model.as_deref())
}
