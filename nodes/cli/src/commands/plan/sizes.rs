//! VM sizes with their prices: those of the catalogue, unless a file says otherwise.

use crate::error::CliError;
use std::path::Path;
use tidegate_planner::scenario::PricedSize;
use tidegate_planner::workload::WorkloadJob;
use tidegate_provider::{Catalogue, UnknownVmSize};
use tidegate_scheduler::resources::{Resources, VmSize};
use tidegate_spec::{PlanPrice, PlanSpec, SpecError, read_prices};

/// All known sizes, and the prices that replace those of the catalogue.
pub(super) struct Sizes {
    catalogue: Catalogue,
    prices: Vec<(String, PlanPrice)>,
}

impl Sizes {
    /// `prices` is a file with a map from sizes to prices.
    pub(super) fn new(prices: Option<&Path>) -> Result<Sizes, CliError> {
        let prices = prices.map(read_prices).transpose()?.unwrap_or_default();
        let catalogue = Catalogue::builtin();
        for (name, _) in &prices {
            catalogue.find(name).map_err(|error| CliError::Usage(format!("--prices: {error}")))?;
        }
        Ok(Sizes { catalogue, prices })
    }

    /// A size of the scenario or of the catalogue. The scenario's prices come first, then those of the price file.
    pub(super) fn find(&self, name: &str, spec: &PlanSpec) -> Result<PricedSize, UnknownVmSize> {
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
        Ok(with_price(size, &spec.prices))
    }

    /// A size of the catalogue.
    pub(super) fn named(&self, name: &str) -> Result<PricedSize, UnknownVmSize> {
        self.catalogue.find(name).map(|size| self.priced(&size))
    }

    /// Refuses prices and quotas of a scenario that concern no VM size, since they would change nothing.
    pub(super) fn check_names(&self, spec: &PlanSpec) -> Result<(), SpecError> {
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
    pub(super) fn family(&self, name: &str) -> String {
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
        with_price(listed, &self.prices)
    }

    /// The smallest size that can hold each instance of each job, and of these the cheapest; `None` if there is none.
    pub(super) fn smallest_for(&self, jobs: &[WorkloadJob]) -> Option<PricedSize> {
        let largest = jobs.iter().fold(Resources::default(), |most, job| Resources {
            vcpu: most.vcpu.max(job.needs.vcpu),
            memory_mib: most.memory_mib.max(job.needs.memory_mib),
            gpu_milli: most.gpu_milli.max(job.needs.gpu_milli),
        });
        let fits = |size: &&VmSize| size.capacity.fits(&largest) && size.hourly_price_micros > 0;
        let order = |size: &&VmSize| (size.capacity.gpu_milli, size.capacity.vcpu, size.hourly_price_micros);
        self.catalogue.general_purpose_sizes().filter(fits).min_by_key(order).map(|size| self.priced(size))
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
