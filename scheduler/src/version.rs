//! The machine version: the formats and rules that a cluster follows.
//!
//! It is part of the state, and an entry raises it once every controller supports the next one. So controllers can be
//! upgraded one by one, and formats and rules change without a stop. From then on a controller with an older release
//! stops and says why.

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The version that every release supports. New clusters begin with it.
pub const FIRST: u32 = 1;

/// From this version on runs have [settings](crate::job::JobSettings), and history
/// gets the settings of pools that change.
pub const JOB_SETTINGS: u32 = 2;

/// From this version on clients hold, change and delete runs, and drain nodes and pools.
pub const HOLD_AND_DRAIN: u32 = 2;

/// From this version on a run can be held by its submission.
pub const SUBMIT_HELD: u32 = 3;

/// From this version on the state holds encrypted secrets.
pub const SECRETS: u32 = 2;

/// From this version on machines join, and runs can require labels.
pub const MACHINES: u32 = 2;

/// From this version on a machine that was revoked says when its runs have stopped.
pub const STOPPED_MACHINES: u32 = 3;
/// From this version on there are users with roles, and an audit log.
pub const USERS: u32 = 2;

/// From this version on the state knows which attempts may still execute as a Unix user that their owner has lost.
pub const FORMER_UNIX_USERS: u32 = 3;

/// From this version on an eviction counts once if the provider first gives notice, and then reports the node gone.
pub const EVICTIONS_ONCE: u32 = 2;

/// From this version on a pool records when its last run ended.
pub const LAST_ENDS: u32 = 2;

/// From this version on the cluster's CA can be renewed.
pub const AUTHORITY_RENEWAL: u32 = 2;

/// From this version on workspaces have environments.
pub const ENVIRONMENTS: u32 = 2;

/// From this version on the core records and checks the owners of assets and secrets, and a new user inherits nothing from
/// a deleted user of the same name.
pub const OWNERS: u32 = 4;

/// From this version on the owners of a user's [home](crate::access::User::home) manage that user.
pub const HOME_WORKSPACES: u32 = 4;

/// From this version on a pool can have an [origin](crate::state::pools::Pool::origin).
pub const POOL_ORIGINS: u32 = 4;

/// From this version on the tokens of users can expire.
pub const TOKEN_EXPIRY: u32 = 3;

/// From this version on users have [named tokens](crate::access::NamedToken).
pub const NAMED_TOKENS: u32 = 4;

/// From this version on [people](crate::access::Person) sign in at an issuer.
pub const SIGN_INS: u32 = 4;

/// From this version on controllers [report](crate::access::AccessReport) used tokens and refused requests.
pub const ACCESS_REPORTS: u32 = 4;

/// From this version on a workspace can be limited in stored bytes.
pub const STORAGE_LIMITS: u32 = 4;

/// From this version on each user has idempotency keys of its own.
pub const KEYS_OF_USERS: u32 = 3;

/// From this version on the audit log has the workspace of nodes, join tokens and users, and the values that were set.
pub const AUDIT_DETAILS: u32 = 3;

/// From this version on every controller records who uploads content, so other workspaces can be denied access to it.
pub const CONTENT_OF_WORKSPACES: u32 = 3;

/// From this version on runs have [settings for their attempts](crate::job::AttemptSettings), and time limits can change.
pub const ATTEMPT_SETTINGS: u32 = 3;

/// From this version on history gets the logs of attempts that were lost.
pub const LATE_REPORTS: u32 = 3;

/// From this version on all kinds of assets have one command, and assets have revisions and labels.
pub const ASSETS: u32 = 3;

/// From this version on the controllers share one configuration.
pub const CONFIGURATION: u32 = 3;

/// From this version on workspaces have webhooks.
pub const WEBHOOKS: u32 = 3;

/// From this version on workspaces have models.
pub const MODELS: u32 = 3;

/// From this version on workspaces have datastores and data assets.
pub const DATA: u32 = 3;

/// From this version on workspaces have components.
pub const COMPONENTS: u32 = 3;

/// From this version on the state remembers ended attempts: their numbering continues after a retry, a retry prefers
/// another node, and a failing node is quarantined.
pub const PAST_ATTEMPTS: u32 = 3;

/// From this version on the reason of a failing node, which is part of the state, says that it is quarantined.
pub const QUARANTINE_REASON: u32 = 4;

/// From this version on a forced drain asks attempts to stop, and waits for their last checkpoints.
pub const DRAIN_WITH_NOTICE: u32 = 3;

/// From this version on the audit log has backups, and a restored cluster waits until it is told to take over.
pub const BACKUPS: u32 = 3;

/// From this version on pools rent VMs from provider accounts.
pub const RENTALS: u32 = 3;
/// From this version on VMs are billed by elapsed time, and the wall clock only dates their cost.
pub const BILLED_TIME: u32 = 4;
/// From this version on a monthly limit in money can stop runs.
pub const SPENDING_CAPS: u32 = 4;
/// From this version on a join token can name a controller that the new one replaces.
pub const SUCCESSOR_TOKENS: u32 = 4;
/// From this version on a drain of the cluster can outlast its leader.
pub const STORED_DRAINS: u32 = 4;
/// From this version on, in a new machine pool without a node size, each machine becomes one node with its full capacity.
pub const UNEQUAL_MACHINES: u32 = 3;
/// From this version on the drain of a node can have a deadline.
pub const DRAIN_DEADLINES: u32 = 3;
/// From this version on an attempt counts against no retry limit if an unhealthy machine never started it, or its worker
/// gave it back.
pub const REFUSED_STARTS: u32 = 3;
/// From this version on the log carries metrics, parameters and tags to history.
pub const TRACKING: u32 = 3;
/// From this version on a job logs to its owner's ended jobs, points without steps add up over attempts, and the results of a
/// registered model outlast their job.
pub const LASTING_RESULTS: u32 = 4;

/// From this version on a pool `default` that stands for the server's machine is also found by the name `this-machine`.
pub const MACHINE_ALIAS: u32 = 4;

/// From this version on a serverless run on rented VMs can move to other accounts, and only to sizes that suit it.
pub const SERVERLESS_ACCOUNTS: u32 = 4;

/// From this version on the provider's settings of a pool of rented VMs can have tags.
pub const VM_TAGS: u32 = 4;

/// From this version on runs have children.
pub const TREES: u32 = 3;

/// From this version on an attempt that waits for its children can [lend](crate::state::loans) them its place.
pub const LOANS: u32 = 4;

/// From this version on runs prefer nodes that have their data and environment.
pub const LOCALITY: u32 = 3;

/// From this version on a run can resume from an earlier checkpoint, and a completed member of a gang keeps its own.
pub const LASTING_CHECKPOINTS: u32 = 4;

/// From this version on a run can require a [least capacity](crate::job::JobSettings::least_machine) of its machines.
pub const LEAST_MACHINES: u32 = 4;

/// From this version on every controller decrypts the variables of a submitter's shell for nodes.
pub const SHELL_VARIABLES: u32 = 4;

/// From this version on every controller can rank the trials of a sweep by their last value.
pub const LAST_SCORES: u32 = 4;

/// From this version on workspaces have schedules.
pub const SCHEDULES: u32 = 3;

/// From this version on workspaces have endpoints and deployments.
pub const ENDPOINTS: u32 = 3;
/// From this version on runs can be spread over nodes.
pub const NODE_SPREAD: u32 = 4;
/// From this version on all controllers can read an endpoint's allowed origins, and a deployment's `spread`.
pub const SERVER_SETTINGS: u32 = 4;
/// From this version on `apply` refuses to start a gang across several domains if it requires a single one.
pub const GANG_DOMAINS: u32 = 3;
/// From this version on the use of a run that names no team counts for the team of its pool.
pub const USAGE_OF_POOLS: u32 = 3;

/// From this version on a gang that starts forgets a restart that a cancel has interrupted.
pub const INTERRUPTED_RESTARTS: u32 = 4;

/// From this version on a machine cannot join a pool of VMs that was created after its join token.
pub const JOINS_CHECK_POOL: u32 = 4;

/// From this version on the health reports of a revoked machine are ignored.
pub const FINAL_REVOCATIONS: u32 = 4;

/// From this version on an asset that has used the highest version number gets no more automatic numbers.
pub const UNIQUE_ASSET_NUMBERS: u32 = 4;

/// From this version on the state knows which attempts are stalled, and jobs and pools have [rules](crate::stall) for them.
pub const STALLS: u32 = 4;

/// From this version on a node is quarantined if unrelated runs fail or stall there far more often than elsewhere.
pub const FAILURE_RATES: u32 = 4;

/// From this version on pools have options beside their settings.
pub const POOL_OPTIONS: u32 = 5;

/// From this version on a run that moves remembers its own pool and stays charged to that pool's team, and a run that
/// requires a GPU model can use pools of VMs.
pub const HOME_POOLS: u32 = 5;

/// From this version on, what a preemption frees is reserved for the run that it was freed for.
pub const CLAIMS: u32 = 5;

/// From this version on an attempt also lends its place to the runs below its children, such as the steps of a pipeline.
pub const LOANS_TO_DESCENDANTS: u32 = 5;

/// From this version on the pages of run history have checksums, and every controller keeps the list of acknowledged losses.
pub const DAMAGE_REPAIR: u32 = 5;

/// From this version on every controller can read a pool that asks for the fast network of its VMs.
pub const FAST_NETWORKS: u32 = 5;

/// From this version on the runs of a node fail if its provider has ended it for what they used.
pub const OVERUSED_NODES: u32 = 5;

/// From this version on every controller can read a datastore that names a KMS key.
pub const KMS_KEYS: u32 = 5;

/// From this version on every controller can finish a sign-in whose device code is bound by PKCE.
pub const DEVICE_PKCE: u32 = 5;

/// From this version on the health checks of every node count, also of one that is no machine that joined.
pub const NODE_HEALTH: u32 = 5;

/// Adds quota on what runs hold, fair share between people, declared teams, and the defaults, limits and classes of pools.
pub const SHARED_POOLS: u32 = 5;

/// Adds a record for each GPU, drains of single GPUs, known models that match only as a whole, and the domains of machines.
pub const GPU_RECORDS: u32 = 5;

/// Adds bookings and the earliest start of runs.
pub const BOOKINGS: u32 = 5;

/// Adds backfill by predicted run times, and runs that yield or move at a checkpoint.
pub const YIELDING: u32 = 5;

/// Adds gangs that have a range of sizes.
pub const ELASTIC_RUNS: u32 = 5;

/// Adds runs that name their machines or need distinct ones, and dependencies on a start or on one element.
pub const MACHINE_CHOICES: u32 = 5;

/// The highest version that this build supports. It supports all earlier ones, too.
pub const NEWEST: u32 = 5;

/// The cluster needs a later release than this build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error(
    "the cluster has machine version {version}, and this release supports up to {supports}; install the release of \
     the other controllers, then start this one again; nothing on its disk is lost"
)]
pub struct Unsupported {
    pub version: u32,
    /// The highest version that this build supports.
    pub supports: u32,
}

/// Returns an error if `version` is not supported.
pub(crate) fn beyond(version: u32, supports: u32) -> Option<Unsupported> {
    (version > supports).then_some(Unsupported { version, supports })
}
