//! The rules that earlier machine versions changed, for replaying the entries that were logged under them.
//!
//! An old log must be replayed with its old rules exactly, because one command with another result changes the state
//! that every later entry meets. Each such branch of `apply` asks [`State::has_reached`]. Nothing outside `state` can:
//! a leader raises the version to [`OLDEST`](crate::version::OLDEST) before it plans or accepts anything.

use super::State;

/// A change of the rules, identified by the first machine version that has it.
#[derive(Clone, Copy)]
pub(super) struct Migration(u32);

impl State {
    /// Returns `true` if the rule that `migration` introduces is in force.
    pub(super) fn has_reached(&self, migration: Migration) -> bool {
        self.version >= migration.0
    }
}

// Machine version 2
/// History receives the settings of pools that change, and a run that was not needed does not count as failed.
pub(super) const JOB_SETTINGS: Migration = Migration(2);

/// The usage of attempts is recorded for their users.
pub(super) const USERS: Migration = Migration(2);

/// An eviction counts only once if the provider first gives notice and then reports the node as gone.
pub(super) const EVICTIONS_ONCE: Migration = Migration(2);

/// A pool records when its last run ended.
pub(super) const LAST_ENDS: Migration = Migration(2);

// Machine version 3
/// A revoked machine reports when its runs have stopped.
pub(super) const STOPPED_MACHINES: Migration = Migration(3);

/// The state tracks which attempts may still execute as a Unix user that their owner no longer has.
pub(super) const FORMER_UNIX_USERS: Migration = Migration(3);

/// The audit log records the workspace of nodes, join tokens and users, and the values that were set.
pub(super) const AUDIT_DETAILS: Migration = Migration(3);

/// History receives the logs of lost attempts.
pub(super) const LATE_REPORTS: Migration = Migration(3);

/// Environments have revisions, like all other assets.
pub(super) const ASSETS: Migration = Migration(3);

/// The state remembers ended attempts: attempt numbering continues after a retry, a retry prefers another node, and a
/// failing node is quarantined.
pub(super) const PAST_ATTEMPTS: Migration = Migration(3);

/// A forced drain sends attempts a notice to stop, and waits for their last checkpoints.
pub(super) const DRAIN_WITH_NOTICE: Migration = Migration(3);

/// Each machine in a new machine pool without a node size becomes one node with the machine's full capacity.
pub(super) const UNEQUAL_MACHINES: Migration = Migration(3);

/// An attempt does not count against any retry limit if an unhealthy machine never started it, or if its worker handed
/// it back.
pub(super) const REFUSED_STARTS: Migration = Migration(3);

/// `apply` refuses to start a gang across several domains if the gang requires a single domain.
pub(super) const GANG_DOMAINS: Migration = Migration(3);

/// The usage of a run without a team is charged to the team of its pool.
pub(super) const USAGE_OF_POOLS: Migration = Migration(3);

// Machine version 4
/// The core records and checks the owners of assets and secrets, and a new user inherits nothing from a deleted user of
/// the same name.
pub(super) const OWNERS: Migration = Migration(4);

/// The owners of a user's home workspaces manage that user.
pub(super) const HOME_WORKSPACES: Migration = Migration(4);

/// The reason text that the state stores for a failing node states that the node is quarantined.
pub(super) const QUARANTINE_REASON: Migration = Migration(4);

/// VMs are billed by elapsed time, and the wall clock only determines the date of their cost.
pub(super) const BILLED_TIME: Migration = Migration(4);

/// A pool named `default` that represents the server's machine can also be found by the name `this-machine`.
pub(super) const MACHINE_ALIAS: Migration = Migration(4);

/// A serverless run on rented VMs can move to other provider accounts, and moves only to VM sizes that suit the run.
pub(super) const SERVERLESS_ACCOUNTS: Migration = Migration(4);

/// A run can resume from an earlier checkpoint, and a completed member of a gang keeps its own checkpoint.
pub(super) const LASTING_CHECKPOINTS: Migration = Migration(4);

/// Starting a gang clears a restart that a cancellation had interrupted.
pub(super) const INTERRUPTED_RESTARTS: Migration = Migration(4);

/// A machine cannot join a pool of VMs that was created after the machine's join token.
pub(super) const JOINS_CHECK_POOL: Migration = Migration(4);

/// The health reports of a revoked machine are ignored.
pub(super) const FINAL_REVOCATIONS: Migration = Migration(4);

/// An asset that has used the highest possible version number gets no further automatic version numbers.
pub(super) const UNIQUE_ASSET_NUMBERS: Migration = Migration(4);

/// The state tracks stalled attempts, and jobs and pools have rules for them.
pub(super) const STALLS: Migration = Migration(4);

/// A node is quarantined if unrelated runs fail or stall on it far more often than on other nodes.
pub(super) const FAILURE_RATES: Migration = Migration(4);

// Machine version 5
/// A run that moves remembers its home pool and stays charged to that pool's team, and a run that requires a GPU model
/// can use pools of VMs.
pub(super) const HOME_POOLS: Migration = Migration(5);

/// The resources that a preemption frees are reserved for the run that they were freed for.
pub(super) const CLAIMS: Migration = Migration(5);

/// An attempt also lends its place on the node to the descendants of its children, such as the steps of a pipeline.
pub(super) const LOANS_TO_DESCENDANTS: Migration = Migration(5);

/// Health checks take effect on every node, including nodes that do not belong to a joined machine.
pub(super) const NODE_HEALTH: Migration = Migration(5);

/// Runs have quotas, people have fair shares, and new pools order their queues by people.
pub(super) const SHARED_POOLS: Migration = Migration(5);

/// Known GPU models match only as a whole, and machines have domains.
pub(super) const GPU_RECORDS: Migration = Migration(5);

/// Attempts can be displaced by a booking, and runs can have an earliest start.
pub(super) const BOOKINGS: Migration = Migration(5);

// Machine version 6
/// One command applies all stops and claims of a decision, all members of a gang get their notice together, history
/// records the reason for a stop, and a pool can pin a run.
pub(super) const REARRANGEMENTS: Migration = Migration(6);

/// A new user does not inherit the run quotas of a deleted user of the same name.
pub(super) const FORMER_USERS_QUOTAS: Migration = Migration(6);

/// A failure on an unhealthy GPU uses up no retry.
pub(super) const GPU_FAILURES: Migration = Migration(6);

/// GPU models match MIG slices by their profile, and SXM cards by their form.
pub(super) const GPU_VARIANTS: Migration = Migration(6);

/// People get notifications, and webhooks can ask for events by name.
pub(super) const NOTIFICATIONS: Migration = Migration(6);

/// A change of a run's expected time also applies to its running attempts.
pub(super) const UPDATED_ENDS: Migration = Migration(6);

/// Limits also bound loans, preparations and grace periods, a fallback's defaults apply, and any membership opens a
/// booking.
pub(super) const HELD_LIMITS: Migration = Migration(6);

/// Budgets follow a step of the wall clock, and bookings do not count the time that it skips.
pub(super) const CLOCK_STEPS: Migration = Migration(6);

// Machine version 7
/// An array's first failed element is announced.
pub(super) const SORTED_REFUSALS: Migration = Migration(7);

/// An attempt has the time at which its last save was stored, besides the time that its node gives the save.
pub(super) const STORED_SAVE_TIMES: Migration = Migration(7);

/// A pruned pool keeps its machines, and a removed budget keeps its period's use.
pub(super) const REVERSIBLE_POLICIES: Migration = Migration(7);

/// A retry and a child need their owner's present right to their team, pool and class.
pub(super) const CURRENT_ACCESS: Migration = Migration(7);

/// A loan records when it expires.
pub(super) const SPARING_LOANS: Migration = Migration(7);

/// A guest keeps the team that a client sets, even if it had inherited that team, and its run time counts for the
/// yields of its home pool.
pub(super) const LASTING_GUEST_RECORDS: Migration = Migration(7);

/// A month keeps its spending if a clock that was set back runs into it again.
pub(super) const RESUMED_MONTHS: Migration = Migration(7);

/// A submission whose name a controller chooses is identified by its idempotency key.
pub(super) const KEYED_SUBMISSIONS: Migration = Migration(7);

// Machine version 8
/// A VM that its cloud accepts, and then ends for lack of capacity, does not count as a failed boot.
pub(super) const LATE_SHORTAGES: Migration = Migration(8);

/// The pools, schedules and deployments that exist at the upgrade are marked, since they were written for other defaults.
pub(super) const CHANGED_DEFAULTS: Migration = Migration(8);

/// Unused tokens lapse, and deleting a user revokes the keys of endpoints that the user has received.
pub(super) const ENDING_RIGHTS: Migration = Migration(8);

/// In every pool, a GPU gets no run unless its foreign use is small. The server's own machine gives out optional GPUs.
pub(super) const HELD_GPUS: Migration = Migration(8);

/// Each user has a Unix id, which agents use to confine the user's runs.
pub(super) const UNIX_IDS: Migration = Migration(8);

/// Guarantees and limits of GPUs count devices in every pool, and a guaranteed GPU comes with its share of the node.
pub(super) const DEVICE_QUOTAS: Migration = Migration(8);

/// A pool can set the default grace period, and the state records whether a job states its own.
pub(super) const DEFAULT_GRACE: Migration = Migration(8);

/// A start on a claim needs no quota and no slot of its workspace, and a claim may wait for new nodes.
pub(super) const PREPAID_CLAIMS: Migration = Migration(crate::version::PREPAID_CLAIMS);

/// Serverless runs have offers in place of fallbacks, and the state records which runs resume, and how often they save.
pub(super) const OFFERS: Migration = Migration(crate::version::OFFERS);

/// A gang that keeps failing to get all its nodes pauses for up to an hour, and no longer for up to this time.
pub(super) const LONG_GANG_PAUSES: Migration = Migration(8);
pub(super) const FORMER_GANG_RETRY_MAX: crate::time::Millis = crate::time::Millis::seconds(960);

/// Every monthly limit stops runs, and holds none. Running low-priority VMs follow their price, and the ledger records
/// savings and VMs that were rented in vain.
pub(super) const FIRM_LIMITS: Migration = Migration(crate::version::FIRM_LIMITS);
