//! VM sizes with their prices: those of the catalogue, unless a file says otherwise.

use crate::error::PlanError;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use tidegate_planner::question::OfferedSize;
use tidegate_planner::scenario::PricedSize;
use tidegate_planner::study::Case;
use tidegate_planner::workload::{Workload, WorkloadJob};
use tidegate_provider::{Catalogue, UnknownVmSize};
use tidegate_scheduler::resources::{Resources, Tier, VmSize};
use tidegate_scheduler::sorting::CompactSort;
use tidegate_spec::{PlanPrice, PlanSpec, SpecError, read_prices};

/// All known sizes, and the prices that replace those of the catalogue.
pub struct Sizes {
    catalogue: Catalogue,
    prices: Vec<(String, PlanPrice)>,
    /// The sizes that an answer may choose from. If there are none, it may choose any that suits all programs.
    pub(crate) choices: Vec<String>,
}

impl Sizes {
    /// `prices` is a file with a map from sizes to prices.
    pub fn new(prices: Option<&Path>) -> Result<Sizes, PlanError> {
        let prices = prices.map(read_prices).transpose()?.unwrap_or_default();
        Ok(Sizes { catalogue: Catalogue::builtin(), prices, choices: Vec::new() })
    }

    /// Lets answers choose only from these sizes, unless the list is empty.
    pub fn choosing_from(self, choices: Vec<String>) -> Sizes {
        Sizes { choices, ..self }
    }

    /// Refuses a price of the file whose size is neither in the catalogue nor in these cases.
    pub(crate) fn check_prices(&self, cases: &[Case]) -> Result<(), PlanError> {
        for (name, _) in &self.prices {
            let mut in_use = cases.iter().flat_map(|case| &case.scenario.sizes);
            if !in_use.any(|size| size.name.eq_ignore_ascii_case(name)) {
                self.catalogue.find(name).map_err(|error| PlanError::unknown_size("--prices", error))?;
            }
        }
        Ok(())
    }

    /// The size with the prices that the price file gives it.
    pub(crate) fn with_given_price(&self, size: PricedSize) -> PricedSize {
        with_price(size, &self.prices)
    }

    /// A size of the scenario or of the catalogue. The scenario's prices come first, then those of the price file.
    pub(crate) fn find(&self, name: &str, spec: &PlanSpec) -> Result<PricedSize, UnknownVmSize> {
        let own = spec.sizes.iter().find(|size| size.name.eq_ignore_ascii_case(name));
        let size = match own {
            Some(size) => PricedSize {
                name: size.name.clone(),
                family: size.family.clone(),
                capacity: Resources {
                    vcpu: size.cpus,
                    memory_mib: size.memory.mib(),
                    gpu_milli: size.gpus.saturating_mul(1000),
                },
                dedicated: None,
                low_priority: None,
            },
            None => self.named(name)?,
        };
        Ok(with_price(self.with_given_price(size), &spec.prices))
    }

    /// A size of the catalogue.
    pub(crate) fn named(&self, name: &str) -> Result<PricedSize, UnknownVmSize> {
        self.catalogue.find(name).map(|size| self.priced(&size))
    }

    /// Refuses prices and quotas of a scenario that concern no VM size, since they would change nothing.
    pub(crate) fn check_names(&self, spec: &PlanSpec) -> Result<(), SpecError> {
        let is_own = |name: &str| spec.sizes.iter().any(|size| size.name.eq_ignore_ascii_case(name));
        for (name, _) in spec.prices.iter().filter(|(name, _)| !is_own(name)) {
            self.catalogue.find(name).map_err(|error| spec.error("prices", error.to_string()))?;
        }
        for (at, quota) in spec.quotas.iter().enumerate() {
            let Some(family) = &quota.family else { continue };
            let is_own = spec.sizes.iter().any(|size| size.family.eq_ignore_ascii_case(family));
            if !is_own && self.catalogue.family(family).is_none() {
                let what =
                    format!("there is no VM family {family}; `tidegate size list` shows that of each size");
                return Err(spec.error(&format!("quotas[{at}].family"), what));
            }
        }
        Ok(())
    }

    /// The family in the spelling of the catalogue, if it knows the family.
    pub(crate) fn family(&self, name: &str) -> String {
        self.catalogue.family(name).unwrap_or(name).to_owned()
    }

    fn priced(&self, size: &VmSize) -> PricedSize {
        let listed = PricedSize {
            name: size.name.clone(),
            family: size.family.clone(),
            capacity: size.capacity,
            dedicated: (size.hourly_price_micros > 0).then_some(size.hourly_price_micros),
            low_priority: self.catalogue.low_priority_price(&size.name).map(|(price, _)| price),
        };
        self.with_given_price(listed)
    }

    /// The cheapest of these sizes that can hold each instance of each job; `None` if there is none.
    pub(crate) fn cheapest_for(
        offers: &[OfferedSize],
        jobs: &[WorkloadJob],
        tier: Tier,
    ) -> Option<PricedSize> {
        let holds_all = |size: &&PricedSize| jobs.iter().all(|job| size.capacity.fits(&job.needs));
        let price =
            |size: &PricedSize| if tier == Tier::LowPriority { size.low_priority } else { size.dedicated };
        let mut sizes: Vec<&PricedSize> =
            offers.iter().filter(|offer| offer.can_be_chosen).map(|offer| &offer.size).collect();
        sizes.compact_sort_by_key(|size| {
            (size.capacity.gpu_milli > 0, price(size).unwrap_or(u64::MAX), size.capacity)
        });
        sizes.into_iter().find(holds_all).cloned()
    }

    /// The models of GPU of the VM sizes that the jobs of a trace ran on.
    pub(crate) fn gpu_models(&self, workload: &Workload) -> BTreeSet<&str> {
        workload.reading.vm_sizes.iter().filter_map(|size| self.catalogue.gpu_model(size)).collect()
    }

    /// What can be bought for a trace. Unless sizes are named, GPUs are of a model that its jobs ran on, if it tells one.
    pub(crate) fn offers_for(
        &self,
        workload: &Workload,
        in_use: &[PricedSize],
    ) -> Result<Vec<OfferedSize>, PlanError> {
        let models = self.gpu_models(workload);
        if models.is_empty() || !self.choices.is_empty() {
            return self.offers(&self.choices, None, in_use);
        }
        let ran_on = workload.reading.vm_sizes.iter().filter_map(|size| self.named(size).ok());
        let known: Vec<PricedSize> =
            in_use.iter().cloned().chain(ran_on.filter(|size| size.capacity.gpu_milli > 0)).collect();
        let mut offers = self.offers(&self.choices, None, &known)?;
        for offer in &mut offers {
            offer.can_be_chosen &= offer.gpu_model.as_deref().is_none_or(|model| models.contains(model));
        }
        Ok(offers)
    }

    /// What can be bought: the sizes that are named, or else those that suit any program and those that `spec` or the
    /// scenario has. The others are there with their prices.
    pub(crate) fn offers(
        &self,
        named: &[String],
        spec: Option<&PlanSpec>,
        in_use: &[PricedSize],
    ) -> Result<Vec<OfferedSize>, PlanError> {
        let find = |name: &str| spec.map_or_else(|| self.named(name), |spec| self.find(name, spec));
        let find = |name: &str| find(name).map_err(|error| PlanError::unknown_size("--sizes", error));
        // Sizes with an FPGA have a model and no GPU.
        let is_plain =
            |size: &&VmSize| size.capacity.gpu_milli > 0 || self.catalogue.gpu_model(&size.name).is_none();
        let usual = self.catalogue.general_purpose_sizes().filter(is_plain).map(|size| &size.name);
        let own = spec.into_iter().flat_map(|spec| &spec.sizes).map(|size| &size.name);
        let names: Vec<&String> =
            if named.is_empty() { own.chain(usual).collect() } else { named.iter().collect() };
        let listed = names.into_iter().map(|name| find(name)).collect::<Result<Vec<_>, _>>()?;
        let mut offers: BTreeMap<String, OfferedSize> = BTreeMap::new();
        for size in in_use.iter().cloned().chain(listed) {
            let prices = spec.into_iter().flat_map(|spec| &spec.prices).chain(&self.prices);
            let given =
                prices.filter(|(name, _)| name.eq_ignore_ascii_case(&size.name)).map(|(_, price)| price);
            let offer = OfferedSize {
                gpu_model: self.catalogue.gpu_model(&size.name).map(str::to_owned),
                reserved: given.clone().find_map(|price| price.reserved),
                owned: given.clone().find_map(|price| price.owned),
                can_be_chosen: named.is_empty()
                    || named.iter().any(|name| find(name).is_ok_and(|named| named.name == size.name)),
                size,
            };
            offers.entry(offer.size.name.clone()).or_insert(offer);
        }
        Ok(offers.into_values().collect())
    }
}

fn with_price(size: PricedSize, prices: &[(String, PlanPrice)]) -> PricedSize {
    let price =
        prices.iter().find(|(name, _)| name.eq_ignore_ascii_case(&size.name)).map(|(_, price)| *price);
    let price = price.unwrap_or_default();
    PricedSize {
        dedicated: price.dedicated.or(size.dedicated),
        low_priority: price.low_priority.or(size.low_priority),
        ..size
    }
}
