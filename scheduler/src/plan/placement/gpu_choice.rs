//! Chooses among the free GPUs of a node. It prefers GPUs without foreign processes, of one model, and with links between them.

use super::eligibility::Eligibility;
use super::node_timeline::Window;
use super::timeline::{PoolInPass, PoolTimeline};
use crate::command::Place;
use crate::demand::Demand;
use crate::gpu_record::GpuRecord;
use crate::gpus::Devices;
use crate::mutants::{self, Mutant};
use std::cmp::Reverse;

/// The drawbacks of a set of GPUs, with fields ordered from the most to the least serious. The default value is a set
/// without any drawback.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Drawbacks {
    /// The number of GPUs in the set that a process outside Tidegate uses.
    foreign: usize,
    /// Whether a booking will stop the run.
    is_borrowed: bool,
    has_several_models: bool,
    /// The number of GPUs that have no link to another GPU in the set, on a node that has links.
    unlinked: usize,
    /// The scarcity of the scarcest model in the set.
    scarcity: usize,
}

impl Drawbacks {
    /// Returns the scarcity of the set, if that is its only drawback.
    pub(crate) fn find_lone_scarcity(self) -> Option<usize> {
        (Drawbacks { scarcity: 0, ..self } == Drawbacks::default()).then_some(self.scarcity)
    }
}

impl PoolTimeline {
    /// Chooses the GPUs for one element in the `window` of a node, and returns them with their drawbacks. Returns `None`
    /// if the element does not fit.
    pub(crate) fn choose_devices(
        &self,
        view: PoolInPass<'_>,
        who: &Eligibility,
        demand: &Demand,
        preferred: Place,
        window: &Window,
    ) -> Option<(Drawbacks, Devices)> {
        let node = preferred.node;
        let resources = view.find_resources(&demand.need, preferred.node);
        let fitting = window.choose_devices(&resources, preferred.devices)?;

        let rater = GpuRater {
            records: view.input.state.gpu_records(node),
            borrowed: self.find_borrowed_gpus(view, node, who),
            scarcities: self.find_scarcity(view, who).map_or(&[], |scarcity| scarcity.list_rates(node)),
        };

        let (_, milli_per_gpu) = resources.gpus()?.parts();
        // A run that shares a GPU keeps the GPU that packing chose, unless that GPU has a drawback.
        let is_settled = resources.gpu_milli < 1000 && rater.rate(fitting) == Drawbacks::default();
        let devices =
            if is_settled { fitting } else { rater.choose(window.list_gpus_with(milli_per_gpu), fitting) };
        Some((rater.rate(devices), devices))
    }
}

/// Rates sets of GPUs on one node.
pub(crate) struct GpuRater<'a> {
    pub(crate) records: &'a [GpuRecord],
    /// The GPUs that the run could only borrow from a booking, or [`Devices::ALL`] if the whole node is booked.
    pub(crate) borrowed: Devices,
    /// The scarcity of each GPU's model. It is empty if no model is scarce.
    scarcities: &'a [usize],
}

impl GpuRater<'_> {
    fn list_records(&self, devices: Devices) -> impl Iterator<Item = &GpuRecord> + Clone {
        self.records.iter().enumerate().filter(move |(at, _)| devices.contains(*at)).map(|(_, record)| record)
    }

    pub(crate) fn rate(&self, devices: Devices) -> Drawbacks {
        let records = self.list_records(devices);
        let first_model = records.clone().next().map(|record| &record.model);

        let mut foreign = records.clone().filter(|record| record.foreign_use.is_some()).count();
        if mutants::is(Mutant::TakeForeignGpuFirst) {
            foreign = 0;
        }

        let mut unlinked = 0;
        if devices.count() > 1 && self.records.iter().any(|record| !record.links.is_empty()) {
            unlinked = records.clone().filter(|record| record.links.intersection(devices).is_empty()).count();
        }

        let scarcities = devices.iter().filter_map(|device| self.scarcities.get(device));
        Drawbacks {
            foreign,
            is_borrowed: self.borrowed == Devices::ALL || !self.borrowed.intersection(devices).is_empty(),
            has_several_models: records.clone().any(|record| Some(&record.model) != first_model),
            unlinked,
            scarcity: scarcities.copied().max().unwrap_or(0),
        }
    }

    /// Counts the links from the GPUs in `from` to those in `to`.
    fn count_links(&self, from: Devices, to: Devices) -> usize {
        self.list_records(from).map(|record| record.links.intersection(to).count()).sum()
    }

    /// Returns the best subset of the `free` GPUs that is as large as `preferred`. `preferred` wins a tie.
    ///
    /// Sets with equal drawbacks are compared by their internal links, and then by how few links to other free GPUs
    /// they cut, which keeps pairs whole for later runs. A set is grown greedily from each GPU, since 16 GPUs have too
    /// many subsets.
    pub(crate) fn choose(&self, free: Devices, preferred: Devices) -> Devices {
        let count = preferred.count();
        let measure_cost = |devices: Devices| {
            let inside = self.count_links(devices, devices);
            let cut = self.count_links(devices, free.difference(devices));
            (self.rate(devices), Reverse(inside), cut)
        };

        if count == 0 || measure_cost(preferred) == (Drawbacks::default(), Reverse(0), 0) {
            return preferred;
        }

        let grow = |mut devices: Devices| {
            while devices.count() < count {
                let larger =
                    free.difference(devices).iter().filter_map(Devices::one).map(|next| devices.union(next));
                devices = larger.min_by_key(|larger| measure_cost(*larger))?;
            }
            Some(devices)
        };

        let grown = free.iter().filter_map(Devices::one).filter_map(grow);
        [preferred].into_iter().chain(grown).min_by_key(|devices| measure_cost(*devices)).unwrap_or(preferred)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// The oracle tries every subset. GPUs are linked in pairs, as bridges link PCIe cards.
        #[test]
        fn gpu_choice_minimises_foreign_gpus_and_prefers_linked_pairs(
            gpus in prop::collection::vec((any::<bool>(), any::<bool>()), 8),
            count in 1usize..5,
        ) {
            let records: Vec<GpuRecord> = (0..8).map(|device: usize| {
                let mut record = GpuRecord::default();
                record.links = [device ^ 1].into_iter().collect();
                record.foreign_use = gpus[device].1.then(String::new);
                record
            }).collect();
            let free: Devices = (0..8).filter(|device| gpus[*device].0).collect();
            prop_assume!(free.count() >= count);
            let rater = GpuRater { records: &records, borrowed: Devices::NONE, scarcities: &[] };
            let chosen = rater.choose(free, free.iter().take(count).collect());
            let subsets = (0..256_usize).map(|bits| (0..8).filter(|device| bits >> device & 1 == 1).collect::<Devices>());
            let best = subsets.filter(|set| set.count() == count && set.is_subset(free)).map(|set| rater.rate(set)).min().unwrap();
            prop_assert!(chosen.count() == count && chosen.is_subset(free));
            prop_assert_eq!(rater.rate(chosen).foreign, best.foreign);
            prop_assert!(count > 2 || rater.rate(chosen) == best);
        }
    }
}
