//! Checks a job's choice of machines against those that its pool has.
//!
//! A job file may wait for a machine that has yet to join. A batch script is refused if the pool cannot give what it names, as
//! in Slurm.

use super::features::{PoolFeatures, require_gpu_type, require_vm_model};
use crate::error::AdmissionError;
use crate::target_pool::{list_reachable_pools, target_pool};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use tidegate_controller::Controller;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::ids::{NodeId, PoolId};
use tidegate_scheduler::job::JobSettings;
use tidegate_scheduler::machine::GPU_LABEL;
use tidegate_scheduler::resources::Need;
use tidegate_scheduler::state::machines::MachineNode;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::{Core, Refusal, State};
use tidegate_spec::{CommandJob, compress_host_list};

/// What a job says about its machines beside their names.
#[derive(Clone, Debug)]
pub(crate) struct RequestedMachines {
    is_script: bool,
    constraint: Option<String>,
    /// Whether the job has several instances that are to be on distinct machines.
    pub(crate) is_distinct: bool,
}

/// Why a pool cannot give a batch script its machines. Tools look for the words with which Slurm begins.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnmetChoice {
    #[error(
        "Invalid node name specified: {option} names {names}, but pool {pool} has no such machine; see `sinfo -N`"
    )]
    UnknownNames { option: &'static str, names: String, pool: String },
    #[error(
        "Invalid feature specification: no machine of pool {pool} has the label or GPU model `{feature:.100}`; \
         `sinfo -o '%N %f'` lists the features"
    )]
    UnknownFeature { pool: String, feature: String },
    #[error(
        "Invalid node name specified: {option} chooses among machines that have joined a static pool, but pool {pool} starts \
         its own nodes; remove the option"
    )]
    NamesWithoutMachines { option: &'static str, pool: String },
    #[error(
        "Invalid feature specification: pool {pool} starts its own nodes, so --constraint can only name the GPU model of a \
         job that asks for GPUs; for a GPU, add `--gres=gpu:1`, and otherwise remove the option"
    )]
    FeatureWithoutMachines { pool: String },
    #[error("Invalid feature specification: join features with `|` and `&`, without counts or parentheses")]
    ComplexConstraint,
    #[error("Invalid feature specification: only GPU models can be in brackets; name one of the labels")]
    SameAlternative,
    #[error("no machine that it may use has all features of its --constraint; `sinfo -o '%N %f'` lists them")]
    NoMachineWithFeatures,
    #[error(
        "Requested node configuration is not available: it needs {members} of the machines of pool {pool}, but {count} suit \
         it; `sinfo -o '%P %N %c %m %G %f'` lists them"
    )]
    TooFewMachines { members: usize, count: usize, pool: String },
}

impl RequestedMachines {
    /// Takes the constraint out of the job, because the core stores it as requirements. Returns `None` if the job may
    /// run anywhere.
    pub(crate) fn take(job: &mut CommandJob) -> Option<RequestedMachines> {
        let is_gang = job.instance_count() > 1;
        let keys = &mut job.tidegate;
        let request = RequestedMachines {
            is_script: keys.slurm.is_some(),
            constraint: keys.slurm.as_mut().and_then(|slurm| slurm.constraint.take()),
            is_distinct: is_gang && keys.distinct_machines.unwrap_or(keys.slurm.is_some()),
        };
        let has_names = !keys.machines.is_empty() || !keys.exclude_machines.is_empty();
        let has_gpu_type = request.is_script && keys.require.contains_key(GPU_LABEL);
        (has_names || has_gpu_type || request.is_distinct || request.constraint.is_some()).then_some(request)
    }
}

/// Records the choice in `submit`, and returns warnings. `has_pool` is false if the run gets VMs of a size.
pub(crate) async fn choose_machines(
    controller: &Controller,
    request: RequestedMachines,
    submit: &mut Submit,
    has_pool: bool,
) -> Result<Vec<String>, AdmissionError> {
    let (workspace, pool_name, run) = (submit.workspace.clone(), submit.pool.clone(), submit.name.clone());
    let members = if submit.scheduling.gang.is_some() { submit.count as usize } else { 1 };
    let mut chooser = MachineChooser {
        request,
        need: submit.need,
        members,
        settings: submit.settings.clone(),
        warnings: Vec::new(),
    };
    let read = move |core: &Core| {
        let state = core.state();
        let pool = target_pool(state, &workspace, pool_name.as_deref()).filter(|_| has_pool);
        (chooser.choose(state, pool), chooser)
    };
    let (outcome, chooser) = controller.read(read).await?;
    outcome.map_err(|unmet| Refusal::BadRun { run, reason: unmet.to_string() })?;
    submit.settings = chooser.settings;
    Ok(chooser.warnings)
}

struct MachineChooser {
    request: RequestedMachines,
    need: Need,
    /// How many instances start together.
    members: usize,
    settings: JobSettings,
    warnings: Vec<String>,
}

fn format_names(names: &BTreeSet<String>) -> String {
    format!("{:.200}", compress_host_list(&names.iter().cloned().collect::<Vec<_>>()))
}

impl MachineChooser {
    fn choose(&mut self, state: &State, pool: Option<(PoolId, &Pool)>) -> Result<(), UnmetChoice> {
        let pool_name = pool.map_or("serverless", |(_, pool)| pool.settings.name.as_str());
        let reachable = pool.map(|(id, _)| list_reachable_pools(state, id)).unwrap_or_default();
        let is_reachable = |id: NodeId| state.node(id).is_some_and(|node| reachable.contains(&node.pool));
        let all = state.machines().nodes();
        let machines: Vec<(NodeId, &MachineNode)> = all
            .filter(|(id, machine)| state.is_own_machine(*id) && !machine.is_revoked && is_reachable(*id))
            .collect();
        let is_on_machines = pool.is_some_and(|(id, _)| state.machines().has_pool(id));
        // A run in a VM pool can exclude machines of a fallback pool, but cannot require them.
        let choices = if is_on_machines { machines.as_slice() } else { &[] };
        self.check_names(pool_name, is_on_machines, choices, &machines)?;
        // If `--nodelist` has fewer names than the job has nodes, the job must include those machines, but its other
        // nodes are unrestricted.
        let is_short = self.request.is_script && self.settings.machines.only.len() < self.members;
        let listed =
            if is_short { std::mem::take(&mut self.settings.machines.only) } else { BTreeSet::new() };
        if self.request.is_script
            && let Some((id, _)) = pool
        {
            require_gpu_type(state, id, choices, &mut self.settings);
        }
        if let Some(constraint) = self.request.constraint.take() {
            let has_gpus = !matches!(self.need, Need::Part(part) if part.gpu_milli == 0);
            let may_name_model = has_gpus && pool.is_some() && !is_on_machines;
            if !(may_name_model && require_vm_model(&constraint, &mut self.settings)) {
                if !is_on_machines && !constraint.is_empty() {
                    return Err(UnmetChoice::FeatureWithoutMachines { pool: pool_name.to_owned() });
                }
                let features = PoolFeatures { state, pool: pool_name, machines: choices };
                features.require(&constraint, (has_gpus, self.members), &mut self.settings)?;
            }
        }
        if let Some(pool) = pool.filter(|_| is_on_machines) {
            if !listed.is_empty() {
                self.complete_list(state, pool, choices, listed)?;
            }
            self.count_machines(state, pool, choices)?;
        }
        self.settings.machines.is_distinct =
            self.request.is_distinct && self.need != Need::WholeNode && pool.is_some();
        if pool.is_none() {
            self.settings.machines.except.clear();
        }
        Ok(())
    }

    /// Reports names that no machine has. `choices` may be named to use them, and `machines` to avoid them.
    fn check_names(
        &mut self,
        pool: &str,
        is_on_machines: bool,
        choices: &[(NodeId, &MachineNode)],
        machines: &[(NodeId, &MachineNode)],
    ) -> Result<(), UnmetChoice> {
        let (is_script, choice) = (self.request.is_script, &self.settings.machines);
        let lists = [
            (&choice.only, choices, "--nodelist", "machines"),
            (&choice.except, machines, "--exclude", "exclude_machines"),
        ];
        for (names, machines, option, key) in lists {
            let known: BTreeSet<&str> = machines.iter().map(|(_, machine)| &*machine.name).collect();
            let unknown: BTreeSet<String> =
                names.iter().filter(|name| !known.contains(name.as_str())).cloned().collect();
            if unknown.is_empty() {
                continue;
            }
            if is_script && !is_on_machines && machines.is_empty() {
                return Err(UnmetChoice::NamesWithoutMachines { option, pool: pool.to_owned() });
            }
            let names = format_names(&unknown);
            if is_script {
                return Err(UnmetChoice::UnknownNames { option, names, pool: pool.to_owned() });
            }
            self.warnings.push(format!(
                "`{key}` names {names}, but pool {pool} has no such machine yet; see `tidegate node list`"
            ));
        }
        if choice.has_names()
            && !choices.is_empty()
            && !choices.iter().any(|(_, one)| choice.allows(Some(&*one.name)))
        {
            self.warnings.push(format!(
                "the run may use no machine of pool {pool}, so it waits until another one joins"
            ));
        }
        Ok(())
    }

    /// Returns the machines of each partition that the job may get in `pool`. An empty set stands for the whole pool.
    fn list_partitions<'a>(&self, state: &'a State, pool: PoolId) -> Vec<&'a BTreeSet<String>> {
        let Some(options) = state.find_pool_options(pool) else { return Vec::new() };
        let named = self.settings.list_named_partitions();
        let names = if named.is_empty() { options.default_partition.as_slice() } else { named };
        names.iter().filter_map(|name| options.partitions.get(name)).map(|one| &one.machines).collect()
    }

    /// Returns whether a machine could hold one instance if it were up and empty.
    fn is_suitable(&self, state: &State, pool: &Pool, (id, machine): (NodeId, &MachineNode)) -> bool {
        let JobSettings { require, gpus, machines, least_machine, .. } = &self.settings;
        let Some(node) = state.node(id) else { return false };
        let capacity = node.capacity(pool);
        let need = self.need.on(&least_machine.as_deref().copied().unwrap_or_default());
        let model = require.get(GPU_LABEL).map(String::as_str);
        let has_gpus = (model.is_none() && gpus.min_memory_mib == 0)
            || state.select_gpus(id, model, gpus.min_memory_mib).count()
                >= need.gpu_milli.div_ceil(1000) as usize;
        machines.allows(Some(&*machine.name))
            && capacity.fits(&need)
            && require
                .iter()
                .all(|(name, value)| name == GPU_LABEL || machine.labels.get(name) == Some(value))
            && has_gpus
    }

    /// Adds the emptiest suitable machines to a list, so that the run needs all of them. The core cannot require only some.
    fn complete_list(
        &mut self,
        state: &State,
        (id, pool): (PoolId, &Pool),
        machines: &[(NodeId, &MachineNode)],
        mut listed: BTreeSet<String>,
    ) -> Result<(), UnmetChoice> {
        let partitions = self.list_partitions(state, id);
        let holds_list = |names: &&BTreeSet<String>| names.is_empty() || listed.is_subset(names);
        let partition = partitions.into_iter().find(holds_list).filter(|names| !names.is_empty());
        let suitable = machines.iter().filter(|machine| {
            self.is_suitable(state, pool, **machine)
                && partition.is_none_or(|names| names.contains(&*machine.1.name))
        });
        let by_free_capacity: BTreeSet<_> = suitable
            .filter_map(|(node, machine)| {
                let node = state.node(*node).filter(|node| node.pool == id)?;
                Some((Reverse((node.is_ready(), node.free.gpu_milli, node.free.vcpu)), &*machine.name))
            })
            .collect();
        let named = format_names(&listed);
        for (_, name) in by_free_capacity {
            if listed.len() < self.members {
                listed.insert(name.to_owned());
            }
        }
        if listed.len() < self.members {
            let pool = pool.settings.name.clone();
            return Err(UnmetChoice::TooFewMachines { members: self.members, count: listed.len(), pool });
        }
        self.warnings.push(format!(
            "--nodelist={named} names fewer machines than the job's {} nodes, so the job is bound to {}",
            self.members,
            format_names(&listed)
        ));
        self.settings.machines.only = listed;
        Ok(())
    }

    /// Checks that one partition has enough suitable machines. Those that are down or drained count, since they come back.
    fn count_machines(
        &mut self,
        state: &State,
        (id, pool): (PoolId, &Pool),
        machines: &[(NodeId, &MachineNode)],
    ) -> Result<(), UnmetChoice> {
        let own = machines.iter().filter(|(node, _)| state.node(*node).is_some_and(|node| node.pool == id));
        let joined = BTreeSet::from_iter(own.clone().map(|(_, machine)| &*machine.name));
        let suitable = Vec::from_iter(own.filter(|machine| self.is_suitable(state, pool, **machine)));
        let partitions = self.list_partitions(state, id);
        let count_in = |names: &&BTreeSet<String>| {
            suitable.iter().filter(|(_, machine)| names.is_empty() || names.contains(&*machine.name)).count()
        };
        let count = partitions.iter().map(count_in).max().unwrap_or(suitable.len());
        let members = if self.request.is_distinct { self.members } else { 1 };
        if count >= members {
            return Ok(());
        }

        let choice = &self.settings.machines;
        let is_awaited =
            |name: &String| !joined.contains(name.as_str()) && choice.allows(Some(name.as_str()));
        let may_get_more = joined.is_empty()
            || !pool.settings.policy.fallbacks.is_empty()
            || partitions.iter().any(|names| names.iter().any(is_awaited));
        if self.request.is_script && !may_get_more {
            return Err(UnmetChoice::TooFewMachines { members, count, pool: pool.settings.name.clone() });
        }
        if members > 1 {
            self.warnings.push(format!(
                "the run has {members} nodes, but only {count} of the machines of pool {} can hold one, so it waits for more",
                pool.settings.name
            ));
        }
        Ok(())
    }
}
