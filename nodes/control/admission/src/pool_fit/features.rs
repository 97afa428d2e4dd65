//! Translates Slurm's `--constraint` into labels, GPU models and names of machines.

use super::machine_choice::UnmetChoice;
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::ids::{NodeId, PoolId};
use tidegate_scheduler::job::JobSettings;
use tidegate_scheduler::machine::GPU_LABEL;
use tidegate_scheduler::state::machines::MachineNode;

/// The machines among which features are looked up.
pub(super) struct PoolFeatures<'a> {
    pub(super) state: &'a State,
    pub(super) pool: &'a str,
    pub(super) machines: &'a [(NodeId, &'a MachineNode)],
}

/// Returns the label that gives a machine a feature: `NAME=VALUE`, a value alone, or the name of a label that is `true`.
fn find_label<'a>(machine: &'a MachineNode, feature: &str) -> Option<(&'a String, &'a String)> {
    machine.labels.iter().filter(|(name, _)| *name != GPU_LABEL).find(|(name, value)| {
        feature.split_once('=') == Some((name.as_str(), value.as_str()))
            || value.eq_ignore_ascii_case(feature)
            || (name.eq_ignore_ascii_case(feature) && ["true", "yes"].contains(&value.as_str()))
    })
}

/// The label with the type that a machine's GPUs have in Slurm.
const GPU_TYPE_LABEL: &str = "gres";

/// Makes a script's GPU type select the machines that have it as their label, if there are any. A site's type can be any
/// word, and need not occur in the name of the model.
pub(super) fn require_gpu_type(
    state: &State,
    pool: PoolId,
    machines: &[(NodeId, &MachineNode)],
    settings: &mut JobSettings,
) {
    let Some(wanted) = settings.require.get(GPU_LABEL) else { return };

    // In a pool that 0.5.0 converted, a type that matches a model also selects other machines and VMs with that model.
    let has_partitions = state.find_pool_options(pool).is_some_and(|options| !options.partitions.is_empty());
    if !has_partitions
        && machines.iter().any(|(node, _)| !state.select_gpus(*node, Some(wanted), 0).is_empty())
    {
        return;
    }

    let mut types = machines.iter().filter_map(|(_, machine)| machine.labels.get(GPU_TYPE_LABEL));
    if let Some(found) = types.find(|own| own.eq_ignore_ascii_case(wanted)) {
        settings.require.insert(GPU_TYPE_LABEL.to_owned(), found.clone());
        settings.require.remove(GPU_LABEL);
    }
}

/// A model has a number. A word without one, such as `ib` or `amd`, would match any part of a model's name.
fn may_be_model(feature: &str) -> bool {
    feature.contains(|c: char| c.is_ascii_digit())
        && feature.chars().all(|c| c.is_alphanumeric() || "-_".contains(c))
}

/// Requires the GPU models that `constraint` names, in a pool whose nodes have no other features. Returns `false` if it
/// names anything else. The models are then checked like those of `--gres`.
pub(super) fn require_vm_model(constraint: &str, settings: &mut JobSettings) -> bool {
    let is_possible = constraint.split('|').all(may_be_model) && !settings.require.contains_key(GPU_LABEL);
    if is_possible {
        settings.require.insert(GPU_LABEL.to_owned(), constraint.replace('|', ","));
    }
    is_possible
}

impl PoolFeatures<'_> {
    fn has_model(&self, node: NodeId, feature: &str) -> bool {
        may_be_model(feature) && !self.state.select_gpus(node, Some(feature), 0).is_empty()
    }

    fn has_feature(&self, (node, machine): (NodeId, &MachineNode), feature: &str) -> bool {
        find_label(machine, feature).is_some() || self.has_model(node, feature)
    }

    /// Adds a constraint to the settings of a run with `members` nodes.
    pub(super) fn require(
        &self,
        constraint: &str,
        (has_gpus, members): (bool, usize),
        settings: &mut JobSettings,
    ) -> Result<(), UnmetChoice> {
        if constraint.contains(['(', '*']) {
            return Err(UnmetChoice::ComplexConstraint);
        }
        for term in constraint.split(['&', ',']).filter(|term| !term.is_empty()) {
            let features = Vec::from_iter(term.trim_matches(['[', ']']).split('|'));
            let is_known =
                |feature: &str| self.machines.iter().any(|machine| self.has_feature(*machine, feature));
            if let Some(unknown) = features.iter().find(|feature| !is_known(feature)) {
                return Err(UnmetChoice::UnknownFeature {
                    pool: self.pool.to_owned(),
                    feature: (*unknown).to_owned(),
                });
            }

            let is_by_model = has_gpus && self.require_model(&features, settings);
            if !is_by_model && !self.require_label(&features, settings) {
                self.require_names(&features, settings).ok_or(UnmetChoice::NoMachineWithFeatures)?;
            }
            // In a Slurm constraint, brackets require the same alternative on all nodes.
            if term.starts_with('[') && features.len() > 1 {
                if !is_by_model && members > 1 {
                    return Err(UnmetChoice::SameAlternative);
                }
                settings.gpus.is_uniform |= is_by_model;
            }
        }
        Ok(())
    }

    fn require_model(&self, features: &[&str], settings: &mut JobSettings) -> bool {
        let is_label =
            |feature: &&str| self.machines.iter().any(|(_, machine)| find_label(machine, feature).is_some());
        let is_possible = !settings.require.contains_key(GPU_LABEL) && !features.iter().any(is_label);
        if is_possible {
            settings.require.insert(GPU_LABEL.to_owned(), features.join(","));
        }
        is_possible
    }

    fn require_label(&self, features: &[&str], settings: &mut JobSettings) -> bool {
        let [feature] = features else { return false };
        let holders = self.machines.iter().filter(|machine| self.has_feature(**machine, feature));
        let labels: BTreeSet<_> = holders.map(|(_, machine)| find_label(machine, feature)).collect();
        match labels.first() {
            Some(Some((name, value))) if labels.len() == 1 && !settings.require.contains_key(*name) => {
                settings.require.insert((*name).clone(), (*value).clone());
                true
            }
            _ => false,
        }
    }

    /// Restricts the run by name to the allowed machines that have any of `features`, or returns `None` if there are none.
    ///
    /// This serves constraints that no label can express. Machines that join later are not used.
    fn require_names(&self, features: &[&str], settings: &mut JobSettings) -> Option<()> {
        let suitable = self.machines.iter().filter(|machine| {
            settings.machines.allows(Some(&*machine.1.name))
                && features.iter().any(|feature| self.has_feature(**machine, feature))
        });
        let names: BTreeSet<String> = suitable.map(|(_, machine)| machine.name.to_string()).collect();
        settings.machines.only = Some(names).filter(|names| !names.is_empty())?;
        Some(())
    }
}
