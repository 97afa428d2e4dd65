//! Selects the VM sizes of a serverless run. The core chooses among them whenever it rents a VM.

use super::bounds::RentalBounds;
use crate::error::{AdmissionError, AdmissionFault};
use crate::rented_sizes::RentedSizes;
use crate::wanted_gpus::WantedGpus;
use tidegate_api::read_region;
use tidegate_controller::Controller;
use tidegate_scheduler::Refusal;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::policy::Serverless;
use tidegate_scheduler::resources::{Need, Resources, Tier, VmSize};
use tidegate_scheduler::state::pools::THIS_MACHINE;
use tidegate_scheduler::state::rentals::sizes::{FAMILIES, list_suitable_sizes, sort_by_price};
use tidegate_spec::{CommandJob, DEFAULT_SIZE};

/// What a run asks of its VM sizes.
pub(crate) struct SizeSearch<'a> {
    pub(crate) bounds: &'a RentalBounds<'a>,
    pub(crate) gpus: WantedGpus,
    /// The capacity that a node must have. For a run that needs a whole node, it is that of the default size.
    pub(crate) capacity: Resources,
    /// Whether the core chooses among offers. Before, it kept one tier and one size of each family.
    has_offers: bool,
}

impl<'a> SizeSearch<'a> {
    pub(super) fn new(
        controller: &Controller,
        (job, need): (&CommandJob, &Need),
        bounds: &'a RentalBounds<'a>,
        has_offers: bool,
    ) -> Result<SizeSearch<'a>, AdmissionError> {
        let default_size = controller.catalogue().find(DEFAULT_SIZE);
        let default_size = default_size.map_err(|error| AdmissionError::new(error, bounds.sizes_key))?;
        let gpus = WantedGpus::of(&job.tidegate.for_core());
        Ok(SizeSearch { bounds, gpus, capacity: need.on(&default_size.capacity), has_offers })
    }

    /// Returns a list of sizes for each account and tier. The first has the cheapest size of `tier`.
    pub(super) fn list_sizes(
        &self,
        controller: &Controller,
        rented: Option<&RentedSizes>,
        run: &str,
        tier: Tier,
    ) -> Result<(Serverless, Vec<Serverless>), AdmissionError> {
        let other_tier = (tier == Tier::LowPriority && self.has_offers).then_some(Tier::Dedicated);
        let Some(rented) = rented else {
            let others = other_tier.map(|tier| self.list_local_sizes(controller, run, tier)).transpose()?;
            return Ok((self.list_local_sizes(controller, run, tier)?, Vec::from_iter(others)));
        };

        let none = |why| AdmissionError::new(AdmissionFault::NoRentedSize(why), self.bounds.sizes_key);
        if let Some(name) =
            rented.find_unknown(&self.bounds.own_sizes).filter(|_| self.bounds.own_sizes.len() > 1)
        {
            return Err(none(format!(
                "no provider has the size {name:.64}; `tidegate size list --provider NAME` lists the sizes"
            )));
        }
        let mut accounts = rented.by_account(self, tier).into_iter();
        let cheapest = accounts.next().ok_or_else(|| none(rented.explain_no_match(self)))?;
        let dedicated = other_tier.into_iter().flat_map(|tier| rented.by_account(self, tier));
        Ok((cheapest, accounts.chain(dedicated).take(2 * agreed::FALLBACKS).collect()))
    }

    /// Returns the sizes that the server's machine imitates.
    fn list_local_sizes(
        &self,
        controller: &Controller,
        run: &str,
        tier: Tier,
    ) -> Result<Serverless, AdmissionError> {
        let RentalBounds { own_sizes, sizes_key, .. } = self.bounds;
        if !controller.settings().allows_local_nodes() {
            return Err(AdmissionError::new(AdmissionFault::ServerlessOnController, "job.compute"));
        }

        let catalogue = controller.catalogue();
        for name in own_sizes {
            // More pools of this size would each offer the server's machine again, and oversubscribe it.
            if name.eq_ignore_ascii_case(THIS_MACHINE) {
                return Err(AdmissionError::new(AdmissionFault::SizeOfThisMachine, *sizes_key));
            }
            catalogue.find(name).map_err(|error| AdmissionError::new(error, *sizes_key))?;
        }

        let mut sizes: Vec<VmSize> = if self.bounds.has_sizes() {
            catalogue.sizes().filter(|size| self.bounds.allows_size(&size.name)).cloned().collect()
        } else {
            catalogue.general_purpose_sizes().cloned().collect()
        };
        sizes.retain(|size| self.gpus.accepts_size(catalogue.gpu_model(&size.name)));
        // With the prices of their tier, imitated VMs are chosen and left as a cloud's are.
        if tier == Tier::LowPriority && self.has_offers {
            for size in &mut sizes {
                if let Some((price, _)) = catalogue.low_priority_price(&size.name) {
                    size.hourly_price_micros = price;
                }
            }
        }

        let sizes = self.select(sizes);
        if let Some(reason) = self.explain_no_local_size().filter(|_| sizes.is_empty()) {
            return Err(Refusal::BadRun { run: run.to_owned(), reason }.into());
        }
        let provider = controller.provider_settings(&[]).map_err(AdmissionError::internal)?;
        Ok(Serverless::new(tier, read_region(None), sizes).with_provider(provider))
    }

    /// Returns `None` if only the run's amounts can be at fault, for which the core has a refusal.
    fn explain_no_local_size(&self) -> Option<String> {
        let SizeSearch { gpus, capacity, bounds, .. } = self;
        let of_team = bounds.describe_team_sizes();
        if !bounds.own_sizes.is_empty() {
            Some(format!(
                "the size {} has no GPUs{gpus}; name another size, or none",
                bounds.own_sizes.join(" or ")
            ))
        } else if !of_team.is_empty() {
            Some(format!("{of_team}, and none of these suits a run with {capacity}{gpus}"))
        } else {
            let text =
                || format!("no VM size with {capacity} has GPUs{gpus}; `tidegate size list` lists the sizes");
            (!gpus.is_empty()).then(text)
        }
    }

    /// Returns the sizes among `allowed` that the run gets, the cheapest first.
    pub(crate) fn select(&self, mut allowed: Vec<VmSize>) -> Vec<VmSize> {
        if !self.bounds.own_sizes.is_empty() {
            sort_by_price(&mut allowed);
            return allowed;
        }
        list_suitable_sizes(allowed, &self.capacity, if self.has_offers { FAMILIES } else { agreed::SIZES })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use tidegate_provider::Catalogue;

    fn list_offered(vcpu: u32, memory_mib: u64, gpu_milli: u32) -> Vec<VmSize> {
        let search = SizeSearch {
            bounds: &RentalBounds::default(),
            gpus: WantedGpus::default(),
            capacity: Resources { vcpu, memory_mib, gpu_milli },
            has_offers: true,
        };
        search.select(Catalogue::builtin().general_purpose_sizes().cloned().collect())
    }

    #[test]
    fn the_cheapest_sizes_of_twelve_families_come_before_their_larger_ones() {
        let sizes = list_offered(4, 14_336, 0);
        assert_eq!(sizes.len(), agreed::SIZES);
        let count_families =
            |sizes: &[VmSize]| BTreeSet::from_iter(sizes.iter().map(|size| &size.family)).len();
        assert_eq!((count_families(&sizes[..FAMILIES]), count_families(&sizes)), (FAMILIES, FAMILIES));
        assert!(sizes[..FAMILIES].is_sorted_by_key(|size| size.hourly_price_micros));
        let first: Vec<&str> = sizes.iter().take(3).map(|size| size.name.as_str()).collect();
        insta::assert_snapshot!(first.join(" "), @"Standard_D4as_v5 Standard_D4as_v6 Standard_D4as_v7");

        for vcpu in [8, 16, 32, 64] {
            assert!(sizes.iter().any(|size| size.capacity.vcpu == vcpu), "runs can merge onto {vcpu} vCPUs");
        }
        for size in &sizes {
            assert!(size.capacity.vcpu >= 4 && size.capacity.memory_mib >= 14_336, "{size:?}");
            assert_eq!(size.capacity.gpu_milli, 0, "only runs that ask for GPUs get them: {size:?}");
        }
    }

    #[test]
    fn fractional_gpu_request_needs_a_vm_size_with_a_full_gpu() {
        let sizes = list_offered(1, 1024, 500);
        assert!(!sizes.is_empty() && sizes.iter().all(|size| size.capacity.gpu_milli >= 1000));
        assert!(list_offered(10_000, 1, 0).is_empty());
    }
}
