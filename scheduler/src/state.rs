//! The replicated state of the cluster.
//!
//! Only `State::apply` changes the state, and its result depends on nothing but the state and the entry.

pub mod apply;
pub mod assets;
pub mod authority;
mod bands;
pub mod bookings;
mod build_tools;
pub mod check;
pub mod claims;
pub mod configuration;
pub mod costs;
pub mod deadline;
pub mod elastic;
pub mod elements;
pub mod failures;
pub(crate) mod gpus;
pub mod guests;
pub mod idempotency_keys;
mod isolation;
mod job_warnings;
pub mod loans;
mod locality;
pub mod machines;
mod migration;
pub mod nodes;
pub mod pools;
mod predictions;
pub mod quota;
pub mod rentals;
mod restore;
mod retention;
pub mod run_quota;
pub mod runs;
mod saves;
pub mod scarce;
pub mod secrets;
mod settings;
pub mod snapshot;
pub mod spans;
mod stalls;
pub mod teams;
pub mod trees;
pub mod typical;
pub mod usage;
pub mod users;
pub mod webhooks;
pub mod workspaces;

use crate::command::{ClusterDrain, Outcome, QueueOrder};
use crate::controllers::{Controller, ControllerCard, DesiredRole};
pub use crate::ids::DEFAULT_WORKSPACE;
use crate::ids::{ControllerId, Fence, NodeId, PoolId, RequestKey, RunId, WorkspaceId};
use crate::isolation::Isolation;
use crate::job::{AttemptSettings, JobSettings};
use crate::limits::agreed;
use crate::machine::GPU_LABEL;
use crate::mutants::{self, Mutant};
use crate::page_map::PageMap;
use crate::policy::PoolOptions;
use crate::time::{Millis, WallMicros};
use crate::version;
use nodes::Node;
use pools::Pool;
use quota::Quota;
use runs::{Attempt, Run, Runs};
use serde::Deserialize;
use workspaces::Workspace;

/// The state that all controllers replicate: workspaces, pools, nodes, runs, attempts, quota, users and assets.
///
/// A clone is a cheap fork: pages are shared until one side writes to them.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct State {
    /// The machine version, which determines the formats and rules in force. An entry raises it once every controller
    /// supports a higher one.
    pub(crate) version: u32,
    pub(crate) now: Millis,
    pub(crate) wall: WallMicros,
    pub(crate) applied: u64,
    /// The number of planned commands that no longer fitted when they were applied.
    pub(crate) refused: u64,
    pub(crate) next_workspace: u32,
    pub(crate) next_pool: u32,
    pub(crate) next_node: u64,
    pub(crate) workspaces: PageMap<WorkspaceId, Workspace>,
    pub(crate) pools: PageMap<PoolId, Pool>,
    pub(crate) nodes: PageMap<NodeId, Node>,
    pub(crate) quota: Quota,
    pub(crate) runs: Runs,
    pub(crate) attempts: PageMap<Fence, Attempt>,
    /// The dependencies between runs, each as the run that must end and the run that waits for it.
    pub(crate) dependents: PageMap<(RunId, RunId), ()>,
    /// The shortages for which providers have refused VMs.
    pub(crate) scarce: scarce::ProviderShortages,
    pub(crate) next_controller: u64,
    pub(crate) controllers: PageMap<ControllerId, Controller>,
    pub(crate) keys: idempotency_keys::IdempotencyKeys,
    #[serde(default)]
    pub(crate) settings: settings::SettingsOfRuns,
    /// The pools that clients drained, each with the reason.
    #[serde(default)]
    pub(crate) drained_pools: PageMap<PoolId, String>,
    #[serde(default)]
    pub(crate) secrets: secrets::Secrets,
    #[serde(default)]
    pub(crate) machines: machines::Machines,
    #[serde(default)]
    pub(crate) users: users::Users,
    #[serde(default)]
    pub(crate) usage: usage::UsageByMonth,
    #[serde(default)]
    pub(crate) authority: authority::Authority,
    #[serde(default)]
    pub(crate) assets: assets::Assets,
    /// The nodes on which attempts have failed since their last success.
    #[serde(default)]
    pub(crate) failing: PageMap<NodeId, failures::FailingNode>,
    #[serde(default)]
    pub(crate) rentals: rentals::Rentals,
    #[serde(default)]
    pub(crate) is_standby: bool,
    #[serde(default)]
    pub(crate) configuration: std::sync::Arc<configuration::Configuration>,
    #[serde(default)]
    pub(crate) webhooks: webhooks::Webhooks,
    /// The range of log indexes that the latest restore skipped: the index of the last entry before the restore, and of
    /// the first one after it.
    #[serde(default)]
    pub(crate) skipped: (u64, u64),
    #[serde(default)]
    pub(crate) trees: trees::Trees,
    #[serde(default)]
    pub(crate) locality: locality::Locality,
    #[serde(default)]
    pub(crate) drain: Option<ClusterDrain>,
    /// The attempts for which an agent has ever reported a stall.
    #[serde(default)]
    pub(crate) stalls: PageMap<Fence, stalls::AttemptStalls>,
    #[serde(default)]
    pub(crate) outcomes: PageMap<PoolId, failures::RecentOutcomes>,
    /// The options of each pool in which any option differs from its default.
    #[serde(default)]
    pub(crate) pool_options: PageMap<PoolId, PoolOptions>,
    /// The runs that are in a pool other than the one that they were submitted to.
    #[serde(default)]
    pub(crate) guests: PageMap<RunId, guests::Guest>,
    #[serde(default)]
    pub(crate) claims: PageMap<RunId, claims::PreemptionClaim>,
    #[serde(default)]
    pub(crate) run_quota: run_quota::RunQuotas,
    #[serde(default)]
    pub(crate) teams: teams::DeclaredTeams,
    #[serde(default)]
    pub(crate) gpu_usage: usage::GpuUsageByMonth,
    /// The GPU inventory of each node that has records of its GPUs, or a drained GPU.
    #[serde(default)]
    pub(crate) gpus: PageMap<NodeId, gpus::GpuInventory>,
    #[serde(default)]
    pub(crate) bookings: bookings::Bookings,
    /// The runs that wait for their earliest start, ordered by that time.
    #[serde(default)]
    pub(crate) deferred: PageMap<(WallMicros, RunId), ()>,
    #[serde(default)]
    pub(crate) run_times: predictions::RunTimesByOwner,
    /// By pool and a hash of a user's name, the time until which that user's new runs are backfilled by their time limits.
    #[serde(default)]
    pub(crate) overruns: PageMap<(PoolId, u64), Millis>,
    #[serde(default)]
    pub(crate) removed_budgets: quota::RemovedBudgets,
    /// The nodes whose agents have reported that they cannot confine runs, by pool.
    #[serde(default)]
    pub(crate) unconfined: PageMap<(PoolId, NodeId), Isolation>,
    #[serde(default)]
    pub(crate) optional_gpus: PageMap<PoolId, apply::gpus::optional::OptionalGpuRuns>,
    #[serde(default)]
    pub(crate) offers: PageMap<crate::ids::OfferId, rentals::offers::Offer>,
    #[serde(default)]
    pub(crate) quota_claims: PageMap<RunId, claims::QuotaClaim>,
}

impl State {
    /// Creates the state of an empty cluster of one controller, with the default workspace. The state starts at the
    /// newest machine version, because no other release needs to read it.
    pub fn new() -> State {
        State { version: version::NEWEST, ..State::founded(&[1]) }
    }

    /// Creates the state of an empty cluster whose voters are the controllers `founders`, with the default workspace.
    pub fn founded(founders: &[u64]) -> State {
        let mut state = State { version: version::FIRST, ..State::default() };
        state.ensure_workspace(DEFAULT_WORKSPACE);

        for id in founders {
            let card = ControllerCard::default();
            state
                .controllers
                .insert(ControllerId(*id), Controller { card, wish: DesiredRole::Voter, replaces: None });
            state.next_controller = state.next_controller.max(*id);
        }

        state
    }

    /// Returns the machine version, which determines the formats and rules in force.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Returns the outcome of the request with the idempotency key `key`, if that request succeeded in the last 24
    /// hours.
    pub fn outcome_of(&self, key: RequestKey) -> Option<&Outcome> {
        self.keys.outcome(key)
    }

    /// Returns all controllers, including those that are joining or leaving.
    pub fn controllers(&self) -> impl Iterator<Item = (ControllerId, &Controller)> {
        self.controllers.iter()
    }

    /// Returns the controller with the given `id`, or `None` if it is not in the table of controllers.
    pub fn controller(&self, id: ControllerId) -> Option<&Controller> {
        self.controllers.get(&id)
    }

    /// Returns `true` if the controller `id` has left the cluster.
    pub fn has_left(&self, id: ControllerId) -> bool {
        id.0 <= self.next_controller && self.controllers.get(&id).is_none()
    }

    /// Returns `true` if `node` once existed and is now gone.
    pub fn has_been(&self, node: NodeId) -> bool {
        node.0 <= self.next_node && self.nodes.get(&node).is_none()
    }

    /// Returns a cheap copy of the state, which shares every page with the original until one side writes to it.
    pub fn fork(&self) -> State {
        self.clone()
    }

    /// Returns the cluster time as of the last entry.
    pub fn now(&self) -> Millis {
        self.now
    }

    /// Returns the leader's wall-clock time in the last entry.
    pub fn wall(&self) -> WallMicros {
        self.wall
    }

    /// Returns both the cluster time and the wall-clock time of the last entry.
    pub fn moment(&self) -> quota::Now {
        quota::Now { time: self.now, wall: self.wall }
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the number of planned commands that no longer fitted when they were applied.
    pub fn refused(&self) -> u64 {
        self.refused
    }

    /// Returns the id of the workspace called `name`, or `None` if it does not exist.
    pub fn workspace(&self, name: &str) -> Option<WorkspaceId> {
        self.workspaces.iter().find(|(_, known)| &*known.name == name).map(|(id, _)| id)
    }

    /// Returns the name of the workspace `id`, or an empty string if it does not exist.
    pub fn workspace_name(&self, id: WorkspaceId) -> &str {
        self.workspaces.get(&id).map_or("", |workspace| &workspace.name)
    }

    /// Returns all workspaces, in order of creation.
    pub fn workspaces(&self) -> impl Iterator<Item = &Workspace> {
        self.workspaces.iter().map(|(_, workspace)| workspace)
    }

    /// Returns the workspace with the given `id`, or `None` if it does not exist.
    pub fn workspace_of(&self, id: WorkspaceId) -> Option<&Workspace> {
        self.workspaces.get(&id)
    }

    fn ensure_workspace(&mut self, name: &str) -> WorkspaceId {
        if let Some(id) = self.workspace(name) {
            return id;
        }

        self.next_workspace += 1;
        let id = WorkspaceId(self.next_workspace);
        self.workspaces.insert(id, Workspace { name: name.into(), ..Workspace::default() });
        id
    }

    /// Returns the pool with the given `id`, or `None` if it does not exist.
    pub fn pool(&self, id: PoolId) -> Option<&Pool> {
        self.pools.get(&id)
    }

    /// Returns the options of the pool `id`, or the defaults if the pool does not exist.
    pub fn pool_options(&self, id: PoolId) -> PoolOptions {
        self.pool_options.get(&id).cloned().unwrap_or_default()
    }

    /// Finds a pool by its name or alias, ignoring case.
    pub fn find_pool(&self, workspace: WorkspaceId, name: &str) -> Option<(PoolId, &Pool)> {
        // Pool names are case-insensitive, as in Azure ML.
        let same = |pool: &Pool| pool.workspace == workspace && pool.settings.name.eq_ignore_ascii_case(name);
        let has_alias = self.has_reached(migration::MACHINE_ALIAS);
        let is_alias = |pool: &Pool| has_alias && pool.workspace == workspace && pool.has_alias(name);

        let named = self.pools.iter().find(|(_, pool)| same(pool));
        named.or_else(|| self.pools.iter().find(|(_, pool)| is_alias(pool)))
    }

    /// Returns the pool for a run that names none: the one called `default`, or otherwise the oldest pool of
    /// `workspace`. Serverless pools and pools that are not open are skipped.
    pub fn default_pool(&self, workspace: WorkspaceId) -> Option<(PoolId, &Pool)> {
        let open = |pool: &Pool| pool.workspace == workspace && pool.is_open() && !pool.is_serverless();
        let named = self.find_pool(workspace, "default").filter(|(_, pool)| open(pool));
        named.or_else(|| self.pools.iter().find(|(_, pool)| open(pool)))
    }

    /// Returns the queue order that a new pool gets if its settings state none.
    pub fn default_order(&self) -> QueueOrder {
        if self.has_reached(migration::SHARED_POOLS) { QueueOrder::People } else { QueueOrder::Fair }
    }

    /// Returns the pool id from which a planning pass at `now` starts. It changes with time, so that no pool is always
    /// last.
    pub fn turn(&self, now: Millis) -> PoolId {
        PoolId((now.0 % (u64::from(self.next_pool) + 1)) as u32)
    }

    /// Returns the time at which `pool` may request nodes again, which is in the past if it may do so now.
    pub fn retry_at(&self, pool: &Pool) -> Millis {
        self.scarce.of(pool).map_or(pool.retry_at, |(_, scarce)| scarce.retry_at.max(pool.retry_at))
    }

    /// Returns `true` if the last request of `pool` for a node failed, or a provider's shortage affects the pool.
    pub fn has_failed(&self, pool: &Pool) -> bool {
        pool.boot_failures > 0 || self.scarce.of(pool).is_some()
    }

    /// Returns whether `pool` has failed, and has not gone without a retry for long. An older failure says nothing about today.
    pub(crate) fn has_just_failed(&self, pool: &Pool, now: Millis) -> bool {
        self.has_failed(pool) && now < self.retry_at(pool).after(agreed::BOOT_RETRY_MAX)
    }

    /// Returns the shortages for which providers have refused VMs.
    pub fn scarce(&self) -> &scarce::ProviderShortages {
        &self.scarce
    }

    /// Returns all pools, in order of creation.
    pub fn pools(&self) -> impl Iterator<Item = (PoolId, &Pool)> {
        self.pools.iter()
    }

    /// Returns the node with the given `id`, or `None` if it does not exist.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id)
    }

    /// Returns all nodes, in order of creation.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        self.nodes.iter()
    }

    /// Returns the run with the given `id`, or `None` if it is not in the state.
    pub fn run(&self, id: RunId) -> Option<&Run> {
        self.runs.get(id)
    }

    /// Returns the run called `name` in `workspace`, with its id, or `None` if there is none.
    pub fn find_run(&self, workspace: &str, name: &str) -> Option<(RunId, &Run)> {
        self.runs.find(self.workspace(workspace)?, name)
    }

    /// Returns the optional settings of `run`, or `None` if all of them have their defaults.
    pub fn settings(&self, run: RunId) -> Option<&JobSettings> {
        self.settings.of(run)
    }

    pub(crate) fn attempt_settings(&self, run: RunId) -> AttemptSettings {
        self.settings.of(run).map(|settings| settings.attempts).unwrap_or_default()
    }

    /// Returns the blobs that hold the modification times of runs' code. Consecutive runs can share a blob, which is
    /// then listed with the first of them.
    pub fn code_times(&self) -> impl Iterator<Item = (RunId, crate::ids::ContentId)> {
        self.settings.iter().filter_map(|(run, settings)| Some((run, settings.attempts.code_times?)))
    }

    /// Returns the reason, which may be empty, for which a client drained or pruned `pool`. Returns `None` if the pool is
    /// not drained.
    pub fn pool_drain(&self, pool: PoolId) -> Option<&str> {
        if self.pool(pool).is_some_and(|pool| pool.is_pruned) {
            return Some("its pool was pruned; apply the pool again, or delete it");
        }
        self.drained_pools.get(&pool).map(String::as_str)
    }

    /// Returns `true` if the cluster has a drain that outlasts a restart.
    pub fn drain_persists(&self) -> bool {
        self.drain.is_some_and(|drain| drain.persists)
    }

    /// Returns `true` if the scheduler may choose `pool` for a run, because the pool is neither drained nor being
    /// deleted.
    pub(crate) fn may_choose_pool(&self, pool: PoolId) -> bool {
        self.pool(pool).is_some_and(|pool| !pool.deleting) && self.pool_drain(pool).is_none()
    }

    /// Returns the machines that joined.
    pub fn machines(&self) -> &machines::Machines {
        &self.machines
    }

    /// Returns descriptions of the machines in `pool` that have the most vCPUs, the most memory and the most GPUs. The
    /// list is empty unless the pool's machines differ in size.
    pub(crate) fn largest_machines(&self, pool: PoolId) -> Vec<String> {
        let of_pool = self.nodes.iter().filter(|(_, node)| node.pool == pool);
        let all: Vec<_> =
            of_pool.filter_map(|(id, node)| Some((node.size?, &self.machines.node(id)?.name))).collect();

        let most_vcpus = all.iter().max_by_key(|(size, _)| *size);
        let most_memory = all.iter().max_by_key(|(size, _)| (size.memory_mib, *size));
        let most_gpus = all.iter().max_by_key(|(size, _)| (size.gpu_milli, *size));

        let mut largest = Vec::new();
        for max in [most_vcpus, most_memory, most_gpus] {
            let Some((size, name)) = max else { continue };
            let description = format!("{name} ({size})");
            if !largest.contains(&description) {
                largest.push(description);
            }
        }

        largest
    }

    /// Returns whether both the machine and the agent of a node meet the requirements of a run.
    pub(crate) fn fulfils(&self, node: NodeId, run: RunId) -> bool {
        self.is_suitable_machine(node, run)
            && !self.is_agent_too_old(node, run)
            && self.find_missing_tools(node, run).is_empty()
    }

    /// Returns whether the agent of a node is of a release that could not honour all of a run's job.
    pub(crate) fn is_agent_too_old(&self, node: NodeId, run: RunId) -> bool {
        let needed = self.settings(run).map_or(0, |settings| settings.min_agent_protocol);
        needed != 0 && self.node(node).and_then(|node| node.agent_protocol).is_some_and(|own| own < needed)
    }

    /// Returns whether a node has the name, the labels and the capacity that a run requires, and any GPU that suits it.
    pub(crate) fn is_suitable_machine(&self, node: NodeId, run: RunId) -> bool {
        let Some(JobSettings { require, least_machine: min_machine, matching_pools, machines, .. }) =
            self.settings(run)
        else {
            return true;
        };

        let capacity = || self.node(node).and_then(|node| Some(node.capacity(self.pool(node.pool)?)));
        let labels = self.machines.node(node).map(|machine| &machine.labels);
        let has_label = |(name, wanted): (&String, &String)| {
            name == GPU_LABEL || labels.is_some_and(|labels| labels.get(name) == Some(wanted))
        };
        let has_labels = require.iter().all(has_label)
            || self.node(node).is_some_and(|node| matching_pools.contains(&node.pool));

        has_labels
            && (machines.allows(self.find_machine_name(node)) || mutants::is(Mutant::IgnoreMachineNames))
            && min_machine.as_ref().is_none_or(|min| capacity().is_some_and(|all| all.fits(min)))
            && !self.find_matching_gpus(node, run).is_empty()
    }

    /// Returns the name of a node's machine, or `None` for a node that a provider made.
    pub(crate) fn find_machine_name(&self, node: NodeId) -> Option<&str> {
        if !self.is_own_machine(node) {
            return None;
        }
        self.machines.node(node).map(|machine| &*machine.name)
    }

    /// Returns whether a run asks for a node of its own for each member.
    pub(crate) fn wants_distinct_nodes(&self, run: RunId) -> bool {
        self.settings(run).is_some_and(|settings| settings.machines.is_distinct)
            && !mutants::is(Mutant::ShareDistinctNodes)
    }

    /// Returns whether a node may hold only one member of a run. A VM may hold more, since scaling counts on that.
    pub(crate) fn holds_one_member(&self, node: NodeId, run: RunId) -> bool {
        self.wants_distinct_nodes(run) && self.is_own_machine(node)
    }

    /// Returns `true` if every VM of the pool `id`, including those not yet requested, has the labels and the capacity
    /// that `run` requires.
    pub(crate) fn matches_vms(&self, id: PoolId, run: RunId) -> bool {
        self.settings(run).zip(self.pool(id)).is_some_and(|(settings, pool)| {
            settings.accepts_vms(id)
                && settings.least_machine.as_ref().is_none_or(|min| pool.capacity().fits(min))
        })
    }

    /// Returns the users and their roles.
    pub fn users(&self) -> &users::Users {
        &self.users
    }

    /// Returns the assets of all workspaces.
    pub fn assets(&self) -> &assets::Assets {
        &self.assets
    }

    /// Returns the encrypted secrets of all workspaces.
    pub fn secrets(&self) -> &secrets::Secrets {
        &self.secrets
    }

    /// Returns all runs in the state, including ended runs that have not been dropped yet.
    pub fn runs(&self) -> &Runs {
        &self.runs
    }

    /// Returns the attempt with the fencing number `fence`, or `None` if it has ended or never existed.
    pub fn attempt(&self, fence: Fence) -> Option<&Attempt> {
        self.attempts.get(&fence)
    }

    /// Returns a copy of the list of attempts on `node`, so that the caller can change the attempts while iterating.
    fn fences_on(&self, node: NodeId) -> Vec<Fence> {
        self.nodes.get(&node).map(|node| node.attempts.iter().copied().collect()).unwrap_or_default()
    }

    /// Returns all attempts that have not ended.
    pub fn attempts(&self) -> impl Iterator<Item = (Fence, &Attempt)> {
        self.attempts.iter()
    }

    /// Returns the ledger of the vCPU quota that nodes count against.
    pub fn quota(&self) -> &Quota {
        &self.quota
    }
}
