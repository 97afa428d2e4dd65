//! The sizes that an answer may choose from: those that are named, or else those that suit the jobs.

use super::{Sizes, own, with_price};
use crate::error::PlanError;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_planner::question::OfferedSize;
use tidegate_planner::scenario::PricedSize;
use tidegate_planner::workload::Workload;
use tidegate_provider::Catalogue;
use tidegate_scheduler::gpu_model::{GpuMatch, canonical, compare};
use tidegate_spec::PlanSpec;

fn has_gpus(size: &PricedSize) -> bool {
    size.capacity.gpu_milli > 0
}

impl Sizes {
    /// Returns the general-purpose sizes of `cloud`, which suit any program.
    fn list_general_sizes(&self, cloud: &Catalogue) -> Vec<PricedSize> {
        // The EC2 catalogue contains only general-purpose sizes.
        let of_ec2 = cloud.sizes().filter(|size| Sizes::is_of_ec2(&size.name));
        let of_azure = cloud.general_purpose_sizes().filter(|size| !Sizes::is_of_ec2(&size.name));
        // Exclude FPGA sizes, which have a model name but no GPU.
        let all = of_ec2.chain(of_azure).map(|size| self.price_size(size));
        all.filter(|size| has_gpus(size) || size.gpu_model.is_none()).collect()
    }

    /// Returns `true` if either cloud has GPUs of the model `name`.
    pub(crate) fn has_gpu_model(&self, name: &str) -> bool {
        let wanted = canonical(name);
        [&self.azure, &self.ec2].into_iter().any(|cloud| {
            let mut models = cloud.sizes().filter_map(|size| cloud.gpu_model(&size.name));
            models.any(|model| compare(&wanted, model) > GpuMatch::Other)
        })
    }

    /// Returns the catalogues of both clouds. EC2 comes first if any size in `in_use` is an EC2 size.
    fn clouds<'a>(&self, mut in_use: impl Iterator<Item = &'a String>) -> [&Catalogue; 2] {
        if in_use.any(|name| Sizes::is_of_ec2(name)) {
            [&self.ec2, &self.azure]
        } else {
            [&self.azure, &self.ec2]
        }
    }

    /// Returns the sizes that `text`, the value of `option`, selects: one size, a cloud, or `[CLOUD:]MODEL[:GPUS]` in
    /// the first cloud that has it.
    pub(crate) fn select(&self, option: &'static str, text: &str) -> Result<Vec<PricedSize>, PlanError> {
        let unknown = match self.find_by_name(text) {
            Ok(size) => return Ok(vec![size]),
            Err(unknown) => unknown,
        };
        let (first, rest) = text.split_once(':').unwrap_or((text, ""));
        let (clouds, gpus) = match first.to_lowercase().as_str() {
            "azure" => (vec![&self.azure], rest),
            "ec2" | "aws" => (vec![&self.ec2], rest),
            _ => (vec![&self.azure, &self.ec2], text),
        };
        let (model, count) = gpus.split_once(':').map_or((gpus, None), |(model, count)| (model, Some(count)));
        let is_selected = |size: &&PricedSize| {
            let name = size.gpu_model.as_deref().unwrap_or_default();
            let chip = name.split('-').next().unwrap_or_default();
            [name, chip].contains(&canonical(model).as_str())
                && has_gpus(size)
                && count.is_none_or(|count| count.parse() == Ok(size.capacity.gpu_milli / 1000))
        };
        let mut known = BTreeSet::new();
        for sizes in clouds.into_iter().map(|cloud| self.list_general_sizes(cloud)) {
            let selected: Vec<PricedSize> =
                sizes.iter().filter(|size| gpus.is_empty() || is_selected(size)).cloned().collect();
            if !selected.is_empty() {
                return Ok(selected);
            }
            known.extend(sizes.into_iter().filter_map(|size| size.gpu_model));
        }
        if text.contains(['_', '.']) {
            return Err(PlanError::unknown_size(option, unknown));
        }
        Err(PlanError::UnknownGpus { option, name: unknown.name, known: Vec::from_iter(known).join(", ") })
    }

    /// Returns the sizes on offer to the serverless runs of `spec`: those that `selection` names, or else the scenario's
    /// own, or else Azure's.
    pub(crate) fn for_serverless(
        &self,
        spec: &PlanSpec,
        selection: &[String],
    ) -> Result<Vec<PricedSize>, PlanError> {
        let mut sizes = if !selection.is_empty() {
            self.resolve("serverless.sizes", selection, Some(spec)).map_err(|error| match error {
                PlanError::UnknownSize { place, error } => spec.error(&place, error.to_string()).into(),
                other => other,
            })?
        } else if spec.sizes.is_empty() {
            self.list_general_sizes(&self.azure)
        } else {
            spec.sizes.iter().filter_map(|size| self.find(&size.name, spec).ok()).collect()
        };
        let mut known = BTreeSet::new();
        sizes.retain(|size| known.insert(size.name.clone()));
        Ok(sizes.into_iter().map(|size| with_price(size, &spec.prices)).collect())
    }

    /// Returns the sizes that `--sizes` selects.
    fn resolve_selection(&self, spec: Option<&PlanSpec>) -> Result<Vec<PricedSize>, PlanError> {
        self.resolve("--sizes", &self.choices, spec)
    }

    /// Returns the sizes that the values of `option` select. Selecting a GPU model also selects its cloud's sizes without GPUs, for
    /// the jobs that need none.
    fn resolve(
        &self,
        option: &'static str,
        values: &[String],
        spec: Option<&PlanSpec>,
    ) -> Result<Vec<PricedSize>, PlanError> {
        let mut sizes = Vec::new();
        let mut by_model = Vec::new();
        for text in values {
            match spec.map_or_else(|| self.find_by_name(text), |spec| self.find(text, spec)) {
                Ok(size) => sizes.push(size),
                Err(_) if own::is_named(text) => return Err(PlanError::OwnServerAmongSizes(text.clone())),
                Err(_) => by_model.extend(self.select(option, text)?),
            }
        }
        if !by_model.is_empty() && sizes.iter().all(has_gpus) {
            let [cloud, _] = self.clouds(by_model.iter().map(|size| &size.name));
            sizes.extend(self.list_general_sizes(cloud).into_iter().filter(|size| !has_gpus(size)));
        }
        Ok([sizes, by_model].concat())
    }

    /// Returns the sizes that can be bought for the trace `workload`. A GPU model that one cloud does not offer comes
    /// from the other.
    pub(crate) fn for_trace(&self, workload: &Workload) -> Result<Vec<PricedSize>, PlanError> {
        if !self.choices.is_empty() {
            return self.resolve_selection(None);
        }
        let ran_on = &workload.reading.vm_sizes;
        let [mut sizes, elsewhere] = self.clouds(ran_on.iter()).map(|cloud| self.list_general_sizes(cloud));
        let current = ran_on.iter().filter(|name| self.retirement(name).is_none());
        sizes.extend(current.filter_map(|name| self.find_by_name(name).ok()).filter(has_gpus));
        let models: BTreeSet<&str> =
            workload.jobs.iter().filter_map(|job| job.gpu_model.as_deref()).collect();
        let has = |size: &PricedSize, model: &str| size.matches(Some(model)) > GpuMatch::Other;
        for model in &models {
            if !sizes.iter().any(|size| has(size, model)) {
                sizes.extend(elsewhere.iter().filter(|size| has(size, model)).cloned());
            }
        }
        // Jobs without a GPU model ran on the same cluster as the rest, so offer only the named models if those fit
        // every job.
        let is_named = |size: &PricedSize| models.iter().any(|model| has(size, model));
        let max_gpu_milli =
            sizes.iter().filter(|size| is_named(size)).map(|size| size.capacity.gpu_milli).max();
        let has_all = models.iter().all(|model| sizes.iter().any(|size| has(size, model)));
        if has_all && max_gpu_milli >= workload.jobs.iter().map(|job| job.needs.gpu_milli).max() {
            sizes.retain(|size| !has_gpus(size) || is_named(size));
        }
        Ok(sizes)
    }

    /// Returns the sizes that can be bought for the pools of a scenario file or of a cluster.
    pub(crate) fn for_pools(
        &self,
        spec: Option<&PlanSpec>,
        in_use: &[PricedSize],
    ) -> Result<Vec<PricedSize>, PlanError> {
        if !self.choices.is_empty() {
            return self.resolve_selection(spec);
        }
        let own = spec
            .into_iter()
            .flat_map(|spec| spec.sizes.iter().filter_map(|size| self.find(&size.name, spec).ok()));
        let [cloud, _] = self.clouds(in_use.iter().map(|size| &size.name));
        let current = in_use.iter().filter(|size| self.retirement(&size.name).is_none());
        Ok(current.cloned().chain(own).chain(self.list_general_sizes(cloud)).collect())
    }

    /// Returns `choices` as offers with all their prices. The other sizes in `in_use` are included only for their
    /// prices, and cannot be chosen.
    pub(crate) fn offers(
        &self,
        choices: &[PricedSize],
        spec: Option<&PlanSpec>,
        in_use: &[PricedSize],
    ) -> Vec<OfferedSize> {
        let of_file = spec.map(|spec| spec.prices.as_slice()).unwrap_or_default();
        let names: BTreeSet<&String> = choices.iter().map(|size| &size.name).collect();
        let mut offers = BTreeMap::new();
        for size in in_use.iter().chain(choices) {
            let prices = of_file.iter().chain(&self.prices);
            let given =
                prices.filter(|(name, _)| name.eq_ignore_ascii_case(&size.name)).map(|(_, price)| price);
            offers.entry(&size.name).or_insert_with(|| OfferedSize {
                reserved: given.clone().find_map(|price| price.reserved),
                owned: given.clone().find_map(|price| price.owned),
                can_be_chosen: names.contains(&size.name),
                size: with_price(size.clone(), of_file),
            });
        }
        offers.into_values().collect()
    }
}
