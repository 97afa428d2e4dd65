//! What a simulation assumes about the cluster: its machines, quotas and prices, and what the provider does.
//!
//! Times are in milliseconds. Money is in millionths of a dollar. Each field has a default unless it says otherwise.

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

pub use booking::{ScenarioBooking, ScenarioResources};
pub use check::ScenarioError;
pub use elastic::{ElasticJobs, ElasticRange};
pub use machines::{PlannedGpu, PlannedMachine};
pub use market::{Evictions, HazardPhase, Spread, StockOuts, TraceStep};
pub use pool::{Commitment, CommitmentKind, PlannedPool, PricedSize};
pub use quota::{PlannedQuota, TeamWeight};
pub use run_quota::PlannedRunQuota;

/// All assumptions of a simulation. [`Scenario::check`] refuses what is inconsistent or absurd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Scenario {
    /// The VM sizes of the pools, with their prices.
    pub sizes: Vec<PricedSize>,
    /// At least one. A job goes to the pool that it names. If there is none of that name, it goes to the first pool of its
    /// team that can hold it, or else to the first one without a team.
    pub pools: Vec<PlannedPool>,
    /// Limits in vCPU; what no quota names is unlimited.
    pub quotas: Vec<PlannedQuota>,
    /// The weights of teams; 1 for each team that is not listed.
    pub teams: Vec<TeamWeight>,
    /// Limits, guarantees, budgets and weights on what jobs hold; none when absent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub run_quotas: Vec<PlannedRunQuota>,
    /// The users who are exempt from the limits of pools; none when absent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub operators: Vec<String>,
    /// Bookings and maintenance; none when absent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bookings: Vec<ScenarioBooking>,
    /// Whether jobs may start where a booking will stop them. When absent, they may once they have a checkpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub crosses_bookings: Option<bool>,
    /// The jobs that can have any size in a range; none when absent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub elastic: Vec<ElasticJobs>,
    /// How jobs save their work; when absent, a job that is stopped begins anew.
    pub checkpoints: Option<Checkpoints>,
    /// Whether a job is stopped once the time is over that its user had requested; true when absent. If not, that time is
    /// only what the scheduler expects.
    pub stops_at_requested: bool,
    /// Everything happens at whole multiples of this time, and takes up to that much longer. The planner then decides less
    /// often, which makes long simulations of large clusters much faster. When absent, a millisecond.
    pub resolution: Millis,
    /// When the simulation ends, counted from the beginning of the workload; when absent, after the last job.
    pub length: Option<Millis>,
    /// Jobs that were submitted earlier than this are simulated but not judged; 0 when absent.
    pub warm_up: Millis,
    /// The seeds of the simulations that are compared; the 20 from 1 on when absent.
    pub seeds: Seeds,
    /// Each seed submits each job up to this much later, so that no result hangs on a coincidence; 0 when absent.
    pub shake: Millis,
}

/// How jobs save their work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Checkpoints {
    /// The work between two checkpoints; when absent, jobs save nothing unless they are told to stop.
    pub interval: Option<Millis>,
    /// How long a checkpoint takes, during which the job does not go on; 0 when absent.
    pub cost: Millis,
    /// Whether a job that is told to stop makes a checkpoint first, if its notice is long enough; false when absent.
    pub on_notice: bool,
    /// How long a job takes to load its checkpoint when it starts again; 0 when absent.
    pub restore: Millis,
}

impl Checkpoints {
    /// What is assumed for recorded jobs if a policy depends on checkpoints. Their run times include the saving already.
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

/// The seeds of the simulations, which follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Seeds {
    /// 1 when absent.
    pub first: u64,
    /// 20 when absent.
    pub count: u32,
}

impl Default for Scenario {
    fn default() -> Scenario {
        Scenario {
            sizes: Vec::new(),
            pools: Vec::new(),
            quotas: Vec::new(),
            teams: Vec::new(),
            run_quotas: Vec::new(),
            operators: Vec::new(),
            bookings: Vec::new(),
            crosses_bookings: None,
            elastic: Vec::new(),
            checkpoints: None,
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
    /// The first moment at or after this one at which events happen.
    pub(super) fn next_multiple(&self, at: Millis) -> Millis {
        Millis(at.0.checked_next_multiple_of(self.resolution.0).unwrap_or(u64::MAX))
    }

    /// How many VMs of a pool fit into the narrowest of its quotas, if no other pool has any. `None` without a quota.
    pub(super) fn within_quota(&self, pool: &PlannedPool, size: &PricedSize) -> Option<u64> {
        let quotas = self.quotas.iter().filter(|quota| quota.counts(pool, size));
        quotas.map(|quota| (quota.vcpu + quota.borrow) / u64::from(size.capacity.vcpu.max(1))).min()
    }

    /// Whether a search may choose the nodes of a pool. Machines that are paid for stay as they are, unless there are no
    /// others. The server's own machine always does, and so do machines that are listed.
    pub(super) fn can_resize(&self, pool: &PlannedPool) -> bool {
        pool.size != THIS_MACHINE
            && !pool.has_machines()
            && (!pool.is_paid || self.pools.iter().all(|pool| pool.is_paid))
    }

    /// The pool with no more nodes than its quotas allow.
    pub(super) fn limit_by_quota(&self, pool: &PlannedPool) -> PlannedPool {
        let allowed = self.size(&pool.size).and_then(|size| self.within_quota(pool, size));
        let allowed = allowed.and_then(|nodes| u32::try_from(nodes).ok()).unwrap_or(u32::MAX);
        PlannedPool { max_nodes: pool.max_nodes.min(allowed), ..pool.clone() }
    }

    /// The number of the pool that a question names. `this-machine` is the server's own machine, whatever its pool is called.
    pub(super) fn find_pool(&self, name: &str) -> Option<usize> {
        let named = self.pools.iter().position(|pool| pool.name == name);
        named.or_else(|| self.pools.iter().position(|pool| name == THIS_MACHINE && pool.size == name))
    }

    /// Returns whether any rule depends on who submits a job.
    pub fn has_rules_for_users(&self) -> bool {
        !self.run_quotas.is_empty()
            || self.pools.iter().any(|pool| pool.order == QueueOrder::People || pool.has_rules())
    }

    /// Returns whether the core must know who submits each job. Simulations are faster if it need not.
    pub(crate) fn needs_owners(&self) -> bool {
        self.has_rules_for_users()
            || !self.bookings.is_empty()
            || self.pools.iter().any(|pool| pool.policy.backfill == Backfill::Predicted)
    }

    /// Returns whether any policy depends on when jobs save. The growth of an elastic job does in any case.
    pub fn depends_on_checkpoints(&self) -> bool {
        let may_cross = self.crosses_bookings.is_none() && !self.bookings.is_empty();
        may_cross
            || self.pools.iter().any(|pool| pool.options.yield_after.is_some() || pool.options.defragments)
    }

    /// The size with this name.
    pub fn size(&self, name: &str) -> Option<&PricedSize> {
        self.sizes.iter().find(|size| size.name == name)
    }
}
