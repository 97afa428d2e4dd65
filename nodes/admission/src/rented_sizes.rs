//! Selects the account and its VM sizes for a run that names no pool.

use crate::error::AdmissionError;
use crate::request::CommandRequest;
use crate::serverless::suitable_sizes;
use tidegate_cloud::SizeOffer;
use tidegate_controller::{Controller, RentedSettings, on_thread};
use tidegate_scheduler::State;
use tidegate_scheduler::command::PoolSettings;
use tidegate_scheduler::policy::Serverless;
use tidegate_scheduler::resources::{Resources, Tier, VmSize};

/// The sizes of all accounts on which a workspace may run without a pool.
pub(crate) struct RentedSizes {
    state: State,
    workspace: String,
    /// The name, the price of disk and address, and the sizes of each account.
    accounts: Vec<(String, u64, Vec<SizeOffer>)>,
    /// Why the sizes of other accounts are not known.
    failures: Vec<String>,
}

impl RentedSizes {
    /// `None` if the job names a pool, or if the workspace has no such account.
    pub(crate) async fn of(
        controller: &Controller,
        request: &CommandRequest,
    ) -> Result<Option<RentedSizes>, AdmissionError> {
        let workspace = request.workspace.clone();
        let mut open = controller.accounts().clone();
        open.retain(|_, account| account.settings.serverless && account.settings.admits(&workspace));
        if request.job.pool().is_some() || open.is_empty() {
            return Ok(None);
        }
        let state = controller.read(|core| core.state().fork()).await?;
        let mut sizes = RentedSizes { state, workspace, accounts: Vec::new(), failures: Vec::new() };
        for (name, account) in open {
            let extras = account.extras(&RentedSettings::default());
            match on_thread(move || account.offers()).await {
                // Otherwise the core would make a pool of local nodes.
                Ok(_) if sizes.state.rentals().account(&name).is_none() => {
                    sizes.failures.push(format!("provider {name} is not set up yet; try again"));
                }
                Ok(offers) => sizes.accounts.push((name, extras, offers)),
                Err(failure) => sizes.failures.push(format!("provider {name}: {failure}")),
            }
        }
        Ok(Some(sizes))
    }

    /// The sizes of the account that has the cheapest one. Sizes that an account's limits never allow are left out.
    pub(crate) fn cheapest(
        &self,
        named: Option<&str>,
        tier: Tier,
        capacity: &Resources,
    ) -> Option<Serverless> {
        let of_account = |(name, extras, offers): &(String, u64, Vec<SizeOffer>)| {
            let is_wanted = |offer: &&SizeOffer| {
                named.map_or(offer.is_general, |named| offer.size.name.eq_ignore_ascii_case(named))
            };
            let mut sizes: Vec<VmSize> =
                offers.iter().filter(is_wanted).map(|offer| offer.priced(tier, *extras)).collect();
            sizes.retain(|size| self.is_allowed(name, tier, size));
            let sizes = if named.is_some() { sizes } else { suitable_sizes(sizes.iter(), capacity) };
            let price = sizes.first()?.hourly_price_micros;
            Some((
                (price == 0, price),
                Serverless { tier, region: name.clone(), sizes, provider: Vec::new() },
            ))
        };
        self.accounts.iter().filter_map(of_account).min_by_key(|(price, _)| *price).map(|(_, choice)| choice)
    }

    fn is_allowed(&self, account: &str, tier: Tier, size: &VmSize) -> bool {
        let limits =
            self.state.rentals().account(account).map(|known| known.terms.limits).unwrap_or_default();
        let price = size.hourly_price_micros;
        let (workspace, region) = (self.workspace.clone(), account.to_owned());
        let pool = PoolSettings { workspace, region, tier, ..PoolSettings::new("", size.clone(), 0) };
        (price > 0 || !limits.any())
            && limits.hourly.is_none_or(|most| price <= most)
            && self.state.quota().could_ever(&pool.account(), size.capacity.vcpu.into())
    }

    pub(crate) fn why_none(&self, named: Option<&str>, capacity: &Resources) -> String {
        let size = named.map_or(format!("a size with {capacity}"), |name| {
            format!("the size {}", name.chars().take(64).collect::<String>())
        });
        let failures: String = self.failures.iter().map(|failure| format!("; {failure}")).collect();
        format!(
            "no provider has {size} within its quota and its limits in money, under which a size needs a price{failures}; \
             `tidegate size list --provider NAME` lists the sizes"
        )
    }
}
