//! The assumptions of a simulation about the cluster: its machines, quotas and prices, and the behaviour of the
//! provider.
//!
//! Times are in milliseconds. Money is in millionths of a dollar. Each field has a default unless it is marked as
//! required.

use serde::{Deserialize, Serialize};
use tidegate_scheduler::command::QueueOrder;
use tidegate_scheduler::policy::Backfill;
use tidegate_scheduler::state::pools::THIS_MACHINE;
use tidegate_scheduler::time::Millis;

pub mod booking;
mod check;
pub mod elastic;
pub mod machines;
pub mod market;
pub mod pool;
pub mod quota;
pub mod run_quota;
pub mod serverless;

pub use booking::{ScenarioBooking, ScenarioResources};
pub use check::ScenarioError;
pub use elastic::{ElasticJobs, ElasticRange};
pub use machines::{PlannedGpu, PlannedMachine};
pub use market::{Evictions, HazardPhase, PlannedZone, Spread, StockOuts, TraceStep};
pub use pool::{Commitment, CommitmentKind, PlannedPool, PricedSize};
pub use quota::{PlannedQuota, TeamWeight};
pub use run_quota::PlannedRunQuota;
pub use serverless::{PlannedAccount, PlannedDeadline, RentalWish};

/// All assumptions of a simulation. [`Scenario::check`] refuses what is inconsistent or absurd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Scenario {
    /// The VM sizes of the pools, with their prices.
    pub sizes: Vec<PricedSize>,
    /// The pools; at least one is required. A job goes to the pool that it names. If no pool has that name, the job
    /// goes to the first pool of its team that can hold it, or else to the first pool without a team.
    pub pools: Vec<PlannedPool>,
    /// If set, a job that names no ordinary pool runs serverless on the pools that are offers, and asks for this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub serverless: Option<RentalWish>,
    /// The provider accounts, at most one for each region. Empty by default.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<PlannedAccount>,
    /// The limits on the vCPUs of VMs. Anything that no quota covers is unlimited.
    pub quotas: Vec<PlannedQuota>,
    /// The weights of teams; 1 for each team that is not listed.
    pub teams: Vec<TeamWeight>,
    /// Limits, guarantees, budgets and weights on the resources that jobs hold. Empty by default.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub run_quotas: Vec<PlannedRunQuota>,
    /// The users who are exempt from the limits of pools. Empty by default.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub operators: Vec<String>,
    /// Bookings and maintenance windows. Empty by default.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bookings: Vec<ScenarioBooking>,
    /// Whether jobs may start on resources where a booking will stop them. If `None`, a job may do so once it has a
    /// checkpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crosses_bookings: Option<bool>,
    /// The jobs that can have any size in a range; none when absent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub elastic: Vec<ElasticJobs>,
    /// How jobs save their work. If `None`, a stopped job restarts from the beginning.
    pub checkpoints: Option<Checkpoints>,
    /// Whether all jobs say that they continue from their checkpoints, so that they are moved to cheaper VMs. Defaults to
    /// `false`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub resumes: bool,
    /// Whether a job is stopped when its requested run time is over. Defaults to `true`. If `false`, the requested time
    /// is only the scheduler's estimate.
    pub stops_at_requested: bool,
    /// The time resolution. Every event happens at a whole multiple of this time, and so takes up to that much longer.
    /// With a coarse resolution the planner decides less often, which makes long simulations of large clusters much
    /// faster. Defaults to one millisecond.
    pub resolution: Millis,
    /// The time at which the simulation ends, relative to the beginning of the workload. If `None`, it ends after the
    /// last job.
    pub length: Option<Millis>,
    /// The end of the warm-up. Jobs that were submitted earlier are simulated, but left out of the figures. Defaults
    /// to 0.
    pub warm_up: Millis,
    /// The seeds of the simulations that are compared. Defaults to the seeds 1 to 20.
    pub seeds: Seeds,
    /// The maximum random delay that each seed adds to each submission, so that no result depends on a coincidence.
    /// Defaults to 0.
    pub shake: Millis,
}

/// How jobs save their work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Checkpoints {
    /// The amount of work between two checkpoints. If `None`, jobs save nothing unless they are asked to stop.
    pub interval: Option<Millis>,
    /// The time that saving a checkpoint takes, during which the job makes no progress. Defaults to 0.
    pub cost: Millis,
    /// Whether a job that is asked to stop first saves a checkpoint, if its notice is long enough. Defaults to `false`.
    pub on_notice: bool,
    /// The time that a job takes to load its checkpoint when it restarts. Defaults to 0.
    pub restore: Millis,
}

impl Checkpoints {
    /// The checkpoints that are assumed for recorded jobs if a policy depends on checkpoints. Saving costs nothing,
    /// because recorded run times already include it.
    pub const ASSUMED: Checkpoints = Checkpoints {
        interval: Some(Millis::seconds(1800)),
        cost: Millis(0),
        on_notice: false,
        restore: Millis::seconds(60),
    };

    /// [`Checkpoints::ASSUMED`] as a sentence.
    pub const ASSUMPTION: &str = "Every run is assumed to save a checkpoint every 30 minutes, and to load it in a minute. Runs \
                                  that save none never yield or move, so the real gain may be smaller.";
}

/// A range of consecutive seeds for simulations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Seeds {
    /// The first seed. Defaults to 1.
    pub first: u64,
    /// The number of seeds. Defaults to 20.
    pub count: u32,
}

impl Default for Scenario {
    fn default() -> Scenario {
        Scenario {
            sizes: Vec::new(),
            pools: Vec::new(),
            serverless: None,
            accounts: Vec::new(),
            quotas: Vec::new(),
            teams: Vec::new(),
            run_quotas: Vec::new(),
            operators: Vec::new(),
            bookings: Vec::new(),
            crosses_bookings: None,
            elastic: Vec::new(),
            checkpoints: None,
            resumes: false,
            stops_at_requested: true,
            resolution: Millis(1),
            length: None,
            warm_up: Millis(0),
            seeds: Seeds::default(),
            shake: Millis(0),
        }
    }
}

impl Default for Seeds {
    fn default() -> Seeds {
        Seeds { first: 1, count: 20 }
    }
}

impl Seeds {
    pub fn iter(self) -> impl Iterator<Item = u64> {
        (0..u64::from(self.count)).map(move |number| self.first.wrapping_add(number))
    }
}

impl Scenario {
    /// Rounds `at` up to the next multiple of `resolution`, the first moment at which an event can happen.
    pub(super) fn next_multiple(&self, at: Millis) -> Millis {
        Millis(at.0.checked_next_multiple_of(self.resolution.0).unwrap_or(u64::MAX))
    }

    /// Returns how many VMs of `pool` fit into the lowest of its quotas if no other pool has any VMs. Returns `None` if
    /// no quota applies.
    pub(super) fn within_quota(&self, pool: &PlannedPool, size: &PricedSize) -> Option<u64> {
        let quotas = self.quotas.iter().filter(|quota| quota.counts(pool, size));
        quotas.map(|quota| (quota.vcpu + quota.borrow) / u64::from(size.capacity.vcpu.max(1))).min()
    }

    /// Returns `true` if all nodes exist already, and so cost nothing more.
    pub(super) fn is_paid_for(&self) -> bool {
        self.pools.iter().all(|pool| pool.is_paid && pool.commitment.is_none())
    }

    /// Returns `true` if a search may choose the number of nodes of `pool`. Pools that are already paid for are fixed,
    /// unless there are no other pools. The server's own machine, offers and pools with listed machines are always
    /// fixed.
    pub(super) fn can_resize(&self, pool: &PlannedPool) -> bool {
        pool.size != THIS_MACHINE
            && !pool.is_offer
            && !pool.has_machines()
            && (!pool.is_paid || self.pools.iter().all(|pool| pool.is_paid))
    }

    /// Returns a copy of `pool` with `max_nodes` capped at what its quotas allow.
    pub(super) fn limit_by_quota(&self, pool: &PlannedPool) -> PlannedPool {
        let allowed = self.size(&pool.size).and_then(|size| self.within_quota(pool, size));
        let allowed = allowed.and_then(|nodes| u32::try_from(nodes).ok()).unwrap_or(u32::MAX);
        PlannedPool { max_nodes: pool.max_nodes.min(allowed), ..pool.clone() }
    }

    /// Returns the index of the pool called `name`, if any. `this-machine` refers to the server's own machine, whatever
    /// its pool is called.
    pub(super) fn find_pool(&self, name: &str) -> Option<usize> {
        let named = self.pools.iter().position(|pool| pool.name == name);
        named.or_else(|| self.pools.iter().position(|pool| name == THIS_MACHINE && pool.size == name))
    }

    /// Returns whether any rule depends on who submits a job.
    pub fn has_rules_for_users(&self) -> bool {
        !self.run_quotas.is_empty()
            || self.pools.iter().any(|pool| pool.order == QueueOrder::People || pool.has_rules())
    }

    /// Returns whether the core must know who submits each job. Simulations are faster without that information.
    pub(crate) fn needs_owners(&self) -> bool {
        self.has_rules_for_users()
            || !self.bookings.is_empty()
            || self
                .pools
                .iter()
                .any(|pool| pool.policy.backfill == Backfill::Predicted || pool.options.short_first)
    }

    /// Returns whether any policy depends on when jobs save. The growth of an elastic job does in any case.
    pub fn depends_on_checkpoints(&self) -> bool {
        let may_cross = self.crosses_bookings.is_none() && !self.bookings.is_empty();
        may_cross
            || self.pools.iter().any(|pool| pool.options.yield_after.is_some() || pool.options.defragments)
    }

    /// Returns the size called `name`, or `None` if the scenario has no such size.
    pub fn size(&self, name: &str) -> Option<&PricedSize> {
        self.sizes.iter().find(|size| size.name == name)
    }
}
