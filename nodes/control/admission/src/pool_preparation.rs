//! Finds out whether the nodes of a run's pool may build its environment, and tells the core which tools that takes.

use crate::admission::Admission;
use crate::environment::find_submitted_run;
use crate::error::{AdmissionError, UnusableEnvironment};
use crate::once_cache::OnceCache;
use crate::target_pool::{list_machine_pools, list_reachable_pools, target_pool};
use serde_json::Value;
use tidegate_provider::{InvalidSettings, ProviderSettings};
use tidegate_scheduler::build_tools::BuildTools;
use tidegate_scheduler::command::Submit;
use tidegate_scheduler::ids::PoolId;
use tidegate_scheduler::policy::Serverless;
use tidegate_scheduler::{Core, State, version};
use tidegate_spec::EnvironmentRef;

/// Where the nodes of a pool come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PoolOrigin {
    Local,
    Rented,
    Joined,
}

/// What the state says about the builds of a pool's nodes.
#[derive(Debug, Clone)]
pub(crate) struct PoolPreparation {
    name: String,
    pub(crate) origin: PoolOrigin,
    /// The pool's own setting, which overrides the cluster's.
    pub(crate) conda: Option<bool>,
    pub(crate) containers: Option<bool>,
    /// Whether no node that has reported its tools has a container engine.
    lacks_engine: bool,
}

/// A cache, by workspace, pool and the region of serverless runs, of a pool's preparation and the machine version.
pub(crate) type PoolPreparations =
    OnceCache<(String, Option<String>, Option<String>), (Option<PoolPreparation>, u32)>;

impl PoolPreparation {
    pub(crate) fn of(state: &State, id: PoolId) -> Result<PoolPreparation, InvalidSettings> {
        let settings = ProviderSettings::of(state, id)?;
        let (conda, containers) = settings.preparation();
        let origin = match settings {
            ProviderSettings::Local(_) => PoolOrigin::Local,
            ProviderSettings::Rented(_) => PoolOrigin::Rented,
            ProviderSettings::Machines(_) => PoolOrigin::Joined,
        };
        let name = state.pool(id).map(|pool| pool.settings.name.clone()).unwrap_or_default();
        let lacks_engine = !state.find_tools_missing_in_pool(id, BuildTools::CONTAINERS).is_empty();
        Ok(PoolPreparation { name, origin, conda, containers, lacks_engine })
    }

    /// The pools that are created for serverless runs have no settings of their own.
    pub(crate) fn serverless(origin: PoolOrigin) -> PoolPreparation {
        PoolPreparation { name: String::new(), origin, conda: None, containers: None, lacks_engine: false }
    }

    /// Lists the pools in which a run may end up that names `pool`, or none.
    pub(crate) fn list_candidates(
        state: &State,
        workspace: &str,
        pool: Option<&str>,
    ) -> Result<Vec<PoolPreparation>, InvalidSettings> {
        let find = |name: Option<&str>| target_pool(state, workspace, name).map(|(id, _)| id);
        let own = find(pool);
        let mut ids = own.map(|id| list_reachable_pools(state, id)).unwrap_or_default();
        // A name that no pool has may be that of a partition.
        if pool.is_none() || own.is_none() {
            ids.extend(list_machine_pools(state, workspace).iter().filter_map(|name| find(Some(name))));
        }
        ids.into_iter().map(|id| PoolPreparation::of(state, id)).collect()
    }

    pub(crate) fn may_run_containers(&self, admission: &Admission) -> bool {
        let needed = BuildTools::CONTAINERS;
        !self.lacks_engine
            && self.check_settings(admission, needed).and(self.check_local_tools(admission, needed)).is_ok()
    }

    fn check_settings(&self, admission: &Admission, needed: BuildTools) -> Result<(), UnusableEnvironment> {
        let cluster = admission.controller.settings();
        let has_packages = !needed.without(BuildTools::CONTAINERS).is_empty();
        for (key, is_needed, own, shared) in [
            ("containers", needed.overlaps(BuildTools::CONTAINERS), self.containers, cluster.containers()),
            ("conda", has_packages, self.conda, cluster.conda()),
        ] {
            match own {
                Some(false) if is_needed => {
                    return Err(UnusableEnvironment::OffInPool { key, pool: self.name.clone() });
                }
                None if is_needed && !shared => return Err(UnusableEnvironment::OffInCluster { key }),
                _ => {}
            }
        }
        Ok(())
    }

    /// The core checks the tools of all other nodes. Whether `venv` works shows only when a node tries it.
    fn check_local_tools(
        &self,
        admission: &Admission,
        needed: BuildTools,
    ) -> Result<(), UnusableEnvironment> {
        let needed = needed.without(BuildTools::PIP);
        if self.origin != PoolOrigin::Local || needed.is_empty() {
            return Ok(());
        }
        let missing = needed.without((admission.config.local_tools)());
        if missing.is_empty() { Ok(()) } else { Err(UnusableEnvironment::MissingTools(missing)) }
    }
}

impl Admission {
    /// Returns the entry of the table `environments` that nodes use in place of `environment`, if there is one.
    pub(crate) fn find_mapping(&self, environment: &EnvironmentRef) -> Option<Value> {
        let mut table = self.controller.settings().environments();
        environment.lookup_keys().iter().find_map(|key| table.remove(key))
    }
}

/// Adds the tools for `environment` to the requirements of a run, and fails if the nodes of its pool may not build it.
/// `imitated` are the nodes that the run gets in place of its pool's.
pub(crate) async fn require_build_tools(
    admission: &Admission,
    known: &PoolPreparations,
    environment: &EnvironmentRef,
    imitated: Option<&Serverless>,
    submit: &mut Submit,
) -> Result<(), AdmissionError> {
    let serverless = imitated.or(submit.scheduling.serverless.as_deref());
    let question =
        (submit.workspace.clone(), submit.pool.clone(), serverless.map(|nodes| nodes.region.clone()));
    let (workspace, pool, region) = question.clone();
    let read = move |core: &Core| {
        let state = core.state();
        let pool = match region.map(|region| state.rentals().account(&region).is_some()) {
            Some(true) => Some(PoolPreparation::serverless(PoolOrigin::Rented)),
            Some(false) => Some(PoolPreparation::serverless(PoolOrigin::Local)),
            None => target_pool(state, &workspace, pool.as_deref())
                .map(|(id, _)| PoolPreparation::of(state, id))
                .transpose()?,
        };
        Ok::<_, InvalidSettings>((pool, state.version()))
    };
    let load = || async move { admission.controller.read(read).await?.map_err(AdmissionError::internal) };
    let (pool, machine_version) = known.get(question, load).await?;
    // The core refuses a pool that does not exist.
    let Some(pool) = pool else { return Ok(()) };

    // An operator has chosen the packages of a mapped environment, so no setting forbids them.
    let (needed, allowed) = match admission.find_mapping(environment) {
        Some(mapped) if mapped["packages"].is_array() => (BuildTools::UV, Ok(())),
        Some(_) => (BuildTools::NONE, Ok(())),
        None => {
            (environment.list_build_tools(), pool.check_settings(admission, environment.list_build_tools()))
        }
    };
    if let Err(error) = allowed.and_then(|()| pool.check_local_tools(admission, needed))
        && find_submitted_run(admission, &submit.workspace, &submit.name).await?.is_none()
    {
        return Err(AdmissionError::new(error, "job.environment"));
    }
    if machine_version >= version::BUILD_TOOLS {
        submit.settings.build_tools = needed;
    }
    Ok(())
}
