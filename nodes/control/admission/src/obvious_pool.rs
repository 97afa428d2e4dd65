//! Sends a run that names no pool, and that the default pool refuses, to the only pool of own machines that accepts it.
//! Pools of VMs are never chosen, because they cost money.

use crate::error::{AdmissionError, AdmissionFault};
use crate::once_cache::OnceCache;
use crate::pool_fit::RequestedMachines;
use crate::submissions::Submissions;
use crate::target_pool::{list_machine_pools, target_pool};
use crate::try_out::try_out;
use crate::unmet_requirements::MachineSearch;
use tidegate_scheduler::command::{ClientCommand, Submit};
use tidegate_scheduler::{Refusal, State};
use tidegate_spec::CommandJob;

/// A cache of the chosen pool for each kind of run, so that a batch tries the pools once.
pub(crate) type ObviousPools = OnceCache<String, Option<String>>;

/// A run that is tried in one pool after another, on a fork of the state.
pub(crate) struct PoolProbe<'a> {
    pub(crate) submissions: &'a Submissions<'a>,
    pub(crate) submit: &'a Submit,
    pub(crate) pinned: &'a CommandJob,
    pub(crate) machines: Option<&'a RequestedMachines>,
    /// Whether the run will inherit a team or a class, with which the default pool may accept it after all.
    pub(crate) has_parent: bool,
}

impl PoolProbe<'_> {
    /// Returns the pool for the run, or `None` if the default pool accepts it or no other has machines for it.
    pub(crate) async fn choose(
        &self,
        known: &ObviousPools,
        warnings: &mut Vec<String>,
    ) -> Result<Option<String>, AdmissionError> {
        let Submit { workspace, need, count, priority, scheduling, .. } = self.submit;
        let kind = (
            workspace,
            need,
            count,
            priority,
            scheduling,
            &self.submit.settings,
            self.machines,
            self.has_parent,
            &self.pinned.tidegate.slurm,
            (self.pinned.environment.list_build_tools(), self.pinned.environment.lookup_keys()),
        );
        let kind = format!("{kind:?}");
        let pool = known.get(kind, || self.try_all()).await?;
        if let Some(pool) = &pool {
            warnings.push(format!("the default pool cannot take the run, so it goes to pool {pool}"));
        }
        Ok(pool)
    }

    async fn try_all(&self) -> Result<Option<String>, AdmissionError> {
        let state = self.submissions.admission.controller.read(|core| core.state().fork()).await?;
        let Submit { workspace, name, count, scheduling, .. } = self.submit;
        let others = list_machine_pools(&state, workspace);
        // A repeated request must get its run back, even if other pools would accept it by now.
        let earlier = state.find_run(workspace, name).and_then(|(_, run)| state.pool(run.pool));
        let Err(refusal) = self.try_in(&state, None).await else { return Ok(None) };
        let is_too_large = matches!(
            *refusal.cause,
            AdmissionFault::Refused(Refusal::NeverFits { .. } | Refusal::NoMachineFits { .. })
        );
        let has_machines =
            target_pool(&state, workspace, None).is_some_and(|(id, _)| state.machines().has_pool(id));
        let is_selective = self.machines.is_some()
            || !self.submit.settings.require.is_empty()
            || !self.submit.settings.gpus.is_empty();
        let lacks_hardware = is_too_large || (is_selective && !has_machines);
        if self.has_parent && !lacks_hardware {
            return Ok(None);
        }
        let members = if scheduling.gang.is_some() { u64::from(*count) } else { 1 };
        let (mut pools, mut obstacles) = (Vec::new(), Vec::new());
        for pool in others {
            let named = Submit { pool: Some(pool.clone()), ..self.submit.clone() };
            if MachineSearch::new(&named).count_places(&state, named.need) >= members {
                match self.try_in(&state, Some(&pool)).await {
                    Ok(()) => pools.push(pool),
                    Err(error) => {
                        obstacles.push(format!("Pool {pool} has machines for it, but refuses it: {error}"))
                    }
                }
            }
        }
        let advice = match (pools.len(), earlier) {
            (1, _) => return Ok(pools.pop()),
            (_, Some(pool)) => return Ok(Some(pool.settings.name.clone())),
            (0, None) if obstacles.is_empty() || !lacks_hardware => return Ok(None),
            (0, None) => obstacles.join(". "),
            (_, None) => {
                format!("These pools can run it: {}; choose one with `--pool` or `compute`", pools.join(", "))
            }
        };
        Err(AdmissionFault::NoObviousPool { refusal, advice }.into())
    }

    /// Checks that `pool`, or else the default pool, would accept the run.
    async fn try_in(&self, state: &State, pool: Option<&str>) -> Result<(), AdmissionError> {
        let mut submit = Submit { pool: pool.map(str::to_owned), ..self.submit.clone() };
        // The core accepts a known name without a look at the pool.
        while state.find_run(&submit.workspace, &submit.name).is_some() {
            submit.name = tidegate_api::friendly_name();
        }
        // Other runs have no bearing on the pool, and those of the same batch do not exist yet.
        submit.scheduling.after.clear();
        submit.settings.milestones.clear();
        submit.settings.tree = Default::default();
        submit.settings.owner = Some(self.submissions.user.to_owned());
        let fitted = self.submissions.fit_to_pool(self.pinned, self.machines.cloned(), &mut submit).await?;
        if let (Some(imitated), _) = fitted {
            submit.scheduling.serverless = Some(Box::new(imitated));
        }
        Ok(try_out(state, ClientCommand::Submit(Box::new(submit)))?)
    }
}

/// Writes a pool that was chosen in place of the default one into a planned `step`, so that the choice holds even if
/// another pool appears before the step or a later trial starts.
pub(crate) fn keep_chosen_pool(state: &State, submit: &Submit, step: &mut CommandJob) {
    if step.compute.is_none() {
        step.compute =
            submit.pool.clone().filter(|pool| list_machine_pools(state, &submit.workspace).contains(pool));
    }
}
