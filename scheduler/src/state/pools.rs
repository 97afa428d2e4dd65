//! Pools: their settings, and the data that `apply` needs to check a plan.

use crate::build_tools::BuildTools;
use crate::command::{PoolSettings, QueueOrder};
use crate::gpus::Gpus;
use crate::ids::{RunId, WorkspaceId};
use crate::limits::agreed;
use crate::mutants::{self, Mutant};
use crate::refusal::{BrokenRule, Refusal, check_limit};
use crate::resources::{Need, Resources};
pub use crate::resources::{is_plain_share, plain_share};
use crate::stall::StallRules;
use crate::state::quota::{Account, DecayingUse};
use crate::state::rentals::offers::HeldOffer;
use crate::state::spans::Durations;
use crate::state::typical::Typical;
use crate::time::Millis;
use serde::Deserialize;
use std::collections::BTreeMap;

pub use tidegate_types::ids::{DEFAULT_POOL, SERVERLESS, THIS_MACHINE};

/// The boot time that is assumed for a pool in which no node has booted yet.
const DEFAULT_BOOT_TIME: Millis = Millis::seconds(60);

/// A pool of nodes, with its settings, counters and recent history.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Pool {
    pub workspace: WorkspaceId,
    pub settings: PoolSettings,
    /// Whether the pool is being deleted. If so, it gets no new nodes or runs, and is dropped when its last node and
    /// run are gone.
    pub deleting: bool,
    /// The number of nodes that exist or were requested.
    pub nodes: u32,
    /// The number of runs that are queued for the pool or running in it.
    pub open_runs: u64,
    /// The number of consecutive failures to create a VM.
    pub boot_failures: u32,
    /// The earliest time at which the pool may request a node again after a failure.
    pub retry_at: Millis,
    /// The provider's error message from its last failure to create a VM.
    pub last_failure: Option<String>,
    /// A moving average of the time from requesting a node until it is ready, or 0 before the first boot.
    pub boot_time: Millis,
    /// Recent run times of completed attempts.
    pub run_times: Durations,
    /// The total number of evictions in the pool so far.
    pub evictions: u64,
    /// The time at which a run was last stopped for another run, or a node was last drained for another pool.
    pub preempted: Millis,
    /// The needs that the pool's runs typically request.
    pub typical: Typical,
    /// The current and recent usage of each team, in millionths of a node.
    pub teams: BTreeMap<Box<str>, DecayingUse>,
    /// The time at which the pool's last run ended. It is set from machine version 2 on, and
    /// omitted before, because release 0037fe1 cannot read it.
    #[serde(default)]
    pub last_end: Millis,
    /// The number of nodes of each size in a pool of unequal machines, or `None` for any other pool.
    #[serde(default)]
    pub sizes: Option<BTreeMap<Resources, u32>>,
    /// The API that has created the pool, if that API deletes its pools together with something else.
    #[serde(default)]
    pub origin: Option<String>,
    /// The stall rules for runs that have none of their own.
    #[serde(default)]
    pub stall_rules: StallRules,
    /// The current and recent usage by team and then by user, in millionths of a node. It is empty unless the order is
    /// [`QueueOrder::People`].
    #[serde(default)]
    pub people: BTreeMap<Box<str>, BTreeMap<Box<str>, DecayingUse>>,
    /// The [pinned run](crate::State::pinned_run).
    #[serde(default)]
    pub pinned_run: Option<RunId>,
    /// Whether the pool was pruned while it had machines. To clients it does not exist, and to the planner it is drained.
    #[serde(default)]
    pub is_pruned: bool,
    /// The build tools that the newest rented VM has lacked. They are forgotten when the pool or its image changes.
    #[serde(default)]
    pub missing_tools: BuildTools,
    /// Whether the pool was last applied before the upgrade to machine version 8, and so was written for other defaults.
    #[serde(default)]
    pub predates_upgrade: bool,
    /// The offer whose VMs the pool holds for serverless runs, if any.
    #[serde(default)]
    pub offer: Option<HeldOffer>,
}

impl Pool {
    /// Creates a pool that has no nodes and no runs.
    pub fn new(workspace: WorkspaceId, settings: PoolSettings) -> Pool {
        Pool {
            workspace,
            settings,
            deleting: false,
            nodes: 0,
            open_runs: 0,
            boot_failures: 0,
            retry_at: Millis::default(),
            last_failure: None,
            boot_time: Millis::default(),
            run_times: Durations::default(),
            evictions: 0,
            preempted: Millis::default(),
            typical: Typical::default(),
            teams: BTreeMap::new(),
            last_end: Millis::default(),
            sizes: None,
            origin: None,
            stall_rules: StallRules::default(),
            people: BTreeMap::new(),
            pinned_run: None,
            is_pruned: false,
            missing_tools: BuildTools::NONE,
            predates_upgrade: false,
            offer: None,
        }
    }

    /// Returns `true` if the pool accepts runs, because it is neither being deleted nor pruned.
    pub fn is_open(&self) -> bool {
        !self.deleting && !self.is_pruned
    }

    /// Returns `true` if the pool was created automatically for runs that name no pool.
    pub fn is_serverless(&self) -> bool {
        self.settings.name.starts_with(SERVERLESS)
    }

    /// Returns `true` if this is the pool whose single node represents the server's own machine.
    pub fn is_this_machine(&self) -> bool {
        self.settings.size.name == THIS_MACHINE
    }

    /// Returns `true` if `name` is an alias of the pool. A new server has one pool under both names, where older
    /// servers have the two pools `default` and `this-machine`.
    pub fn has_alias(&self, name: &str) -> bool {
        name.eq_ignore_ascii_case(THIS_MACHINE)
            && self.is_this_machine()
            && self.settings.name == DEFAULT_POOL
    }

    /// Returns the capacity of one node. For unequal machines it is the maximum of each resource, which may exceed
    /// every single machine. Team shares are measured in this unit.
    pub fn capacity(&self) -> &Resources {
        &self.settings.size.capacity
    }

    /// Returns `true` if each node is a whole machine with its own size.
    pub fn is_unequal(&self) -> bool {
        self.sizes.is_some()
    }

    /// Returns `true` if an empty node of the pool can hold `need`. A pool of unequal machines accepts any need until
    /// its first machine joins.
    pub fn can_hold(&self, need: &Need) -> bool {
        let holds = |size: &Resources| size.fits(&need.on(size));
        match &self.sizes {
            Some(sizes) => sizes.is_empty() || sizes.keys().any(holds),
            None => holds(self.capacity()),
        }
    }

    /// Returns the expected time from the request for a node until the node is ready.
    pub fn usual_boot_time(&self) -> Millis {
        if self.boot_time.0 > 0 { self.boot_time } else { DEFAULT_BOOT_TIME }
    }

    /// Returns the quota account that the pool's nodes count against.
    pub fn account(&self) -> Account {
        self.settings.account()
    }

    /// Adds `part`, in millionths of a node, to the current usage of `team`.
    pub fn add_team_use(&mut self, team: &str, part: u64, now: Millis) {
        let history = self.teams.entry(team.into()).or_default();
        let rate = history.rate().saturating_add(part);
        history.set_rate(now, rate, part);
    }

    /// Subtracts `part`, in millionths of a node, from the current usage of `team`.
    pub fn remove_team_use(&mut self, team: &str, part: u64, now: Millis) {
        if let Some(history) = self.teams.get_mut(team) {
            debug_assert!(history.rate() >= part, "team `{team}` returns more than it uses");
            history.set_rate(now, history.rate().saturating_sub(part), 0);
        }
        self.teams.retain(|_, history| !history.is_forgotten(now));
    }

    /// Changes the current usage of `user` in `team` by `part`, in millionths of a node.
    pub(super) fn change_personal_use(&mut self, team: &str, user: &str, part: i64, now: Millis) {
        let change = |history: &mut DecayingUse| {
            // Charge no penalty per start, which would give people with short runs less than their share.
            history.set_rate(now, history.rate().saturating_add_signed(part), 0);
        };
        if let Some(history) = self.people.get_mut(team).and_then(|users| users.get_mut(user)) {
            return change(history);
        }

        // Pruning scans every person, so do it only when the table grows.
        self.forget_idle_people(now);
        change(self.people.entry(team.into()).or_default().entry(user.into()).or_default());
    }

    /// Replaces the current usage of all people with `held`, which is keyed by team and user. Their past usage is kept.
    pub(super) fn set_personal_use(&mut self, held: BTreeMap<(Box<str>, Box<str>), u64>, now: Millis) {
        if self.settings.order != QueueOrder::People {
            return self.people.clear();
        }
        for history in self.people.values_mut().flat_map(BTreeMap::values_mut) {
            history.set_rate(now, 0, 0);
        }

        for ((team, user), part) in held {
            self.people.entry(team).or_default().entry(user).or_default().set_rate(now, part, 0);
        }
    }

    fn forget_idle_people(&mut self, now: Millis) {
        self.people.retain(|_, users| {
            users.retain(|_, history| !history.is_forgotten(now));
            !users.is_empty()
        });
    }

    /// Records that a VM could not be created. The back-off grows with each consecutive failure.
    pub fn boot_failed(&mut self, now: Millis, reason: String) {
        let pause = if mutants::is(Mutant::EndlessPause) {
            Millis::seconds(3600)
        } else {
            agreed::pause(self.boot_failures)
        };
        self.boot_failures += 1;
        self.retry_at = now.after(pause);
        self.last_failure = Some(reason);
    }

    /// Records a successful boot, and resets the back-off.
    pub fn boot_succeeded(&mut self, took: Millis) {
        self.boot_time = match self.boot_time.0 {
            0 => took,
            before => Millis((before * 3 + took.0) / 4),
        };
        self.boot_failures = 0;
        self.retry_at = Millis::default();
        self.last_failure = None;
    }
}

/// Refuses settings that are inconsistent or too large.
pub fn check(settings: &PoolSettings) -> Result<(), Refusal> {
    let bad = |reason: String| Err(Refusal::BadPool { pool: settings.name.clone(), reason });
    check_limit("max_instances", settings.max_instances.into(), agreed::INSTANCES.into())?;
    if settings.min_instances > settings.max_instances {
        let min = settings.min_instances;
        let max = settings.max_instances;
        return bad(format!("min_instances ({min}) is more than max_instances ({max})"));
    }

    if settings.size.capacity.gpu_milli > 1000 * Gpus::COUNT as u32 {
        return bad(format!("VM size {} {}", settings.size.name, BrokenRule::TooManyGpus.text()));
    }

    let fallbacks = settings.policy.fallbacks.len() as u64;
    check_limit("the number of fallbacks", fallbacks, agreed::FALLBACKS as u64)?;
    if settings.policy.fallbacks.iter().any(|name| name.eq_ignore_ascii_case(&settings.name)) {
        return bad("it cannot be its own fallback".into());
    }
    if settings.size.capacity.vcpu == 0 {
        return bad(format!("VM size {} {}", settings.size.name, BrokenRule::NoVcpu.text()));
    }
    Ok(())
}
