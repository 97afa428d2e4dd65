//! All limits and timeouts of the core.

use crate::time::Millis;
use crate::version;
use serde::{Deserialize, Serialize};

/// Limits and timeouts of one controller. Clusters use the defaults.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Limits {
    /// How long a silent node is trusted. Afterwards no run starts on it.
    pub lease: Millis,
    /// How long a silent node keeps its runs before they are queued again.
    pub lost_after: Millis,
    /// Time from the request for a node until its agent must have attached.
    pub boot_timeout: Millis,
    /// Interval between checks for silent nodes.
    pub watch_every: Millis,
    pub commands_per_entry: usize,
    /// Approximate size at which an entry takes no more commands.
    pub bytes_per_entry: usize,
    /// The maximum number of placements of one planning pass.
    pub placements_per_pass: usize,
    /// How long a run waits before it gets a reservation on nodes whose runs have no `expected_time`.
    #[serde(default = "default_reservation_delay")]
    pub patience: Millis,
    /// Entries after a snapshot until the next one is made.
    pub entries_per_snapshot: u64,
    /// Bytes of entries after a snapshot until the next one is made.
    pub bytes_per_snapshot: u64,
    /// How many bytes of applied entries stay in memory if the cluster has a single controller.
    pub tail_bytes: u64,
    /// Bytes of applied entries that stay in memory if the group has several members.
    pub replicated_tail_bytes: u64,
    /// Bytes of entries that a leader keeps in memory for a slow follower. A slower one gets a snapshot.
    pub lagging_bytes: u64,
    /// How long ended runs stay in the state.
    pub retention: Millis,
    /// How many ended runs stay in the state.
    pub retained_runs: u64,
    /// The highest machine version that this controller supports.
    #[serde(default = "newest")]
    pub machine_version: u32,
    /// Whether the driver stores files and history beside the log. Changes of members then wait for its `Input::Surveyed`.
    #[serde(default)]
    pub needs_surveys: bool,
}

fn default_reservation_delay() -> Millis {
    Millis::seconds(3600)
}

fn newest() -> u32 {
    version::NEWEST
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            lease: Millis::seconds(3),
            lost_after: Millis::seconds(60),
            boot_timeout: Millis::seconds(600),
            watch_every: Millis(500),
            commands_per_entry: 4096,
            bytes_per_entry: 1 << 20,
            placements_per_pass: 1024,
            patience: default_reservation_delay(),
            entries_per_snapshot: 200_000,
            bytes_per_snapshot: 256 << 20,
            tail_bytes: 1 << 20,
            replicated_tail_bytes: 8 << 20,
            lagging_bytes: 64 << 20,
            retention: Millis::seconds(30 * 24 * 3600),
            retained_runs: 1_000_000,
            machine_version: version::NEWEST,
            needs_surveys: false,
        }
    }
}

/// Limits that all replicas must share. They are constants because `apply` depends on them.
pub mod agreed {
    use crate::time::Millis;

    /// The number of system failures at which an element fails.
    pub const SYSTEM_TRIES: u16 = 10;
    /// Evictions of one element that do not count as failures of the system.
    pub const EVICTIONS: u16 = 1000;
    /// Preemptions and unconfirmed yields of an element after which it is not stopped for another run again.
    pub const PREEMPTIONS: u16 = 10;
    /// Reasons, such as a provider's error message, are truncated to this many characters.
    pub const REASON: usize = 1000;
    /// The maximum number of members of a gang.
    pub const MEMBERS: u32 = 10_000;
    /// The maximum number of fallbacks of a pool.
    pub const FALLBACKS: usize = 16;
    /// The maximum number of VM sizes to choose from for a run that names no pool.
    pub const SIZES: usize = 32;
    /// The maximum number of elements of a run.
    pub const ELEMENTS: u32 = 10_000_000;
    /// The largest body of a run.
    pub const BODY_BYTES: usize = 64 << 10;
    /// The maximum number of secrets of a workspace.
    pub const SECRETS: usize = 1000;
    /// The largest encrypted secret. A longer one would not fit the environment of a process.
    pub const SECRET_BYTES: usize = 64 << 10;
    /// The maximum number of environments of a workspace; each version counts.
    pub const ENVIRONMENTS: usize = 1000;
    /// The largest definition of an environment. It becomes part of a run's body, which has other parts too.
    pub const ENVIRONMENT_BYTES: usize = 60 << 10;
    /// The maximum number of bytes in the keys and values of the labels of an asset, or of a version.
    pub const ASSET_LABEL_BYTES: usize = 16 << 10;
    /// The maximum size of the labels of an asset in a registry. MLflow allows 100,000 characters for a tag.
    pub const REGISTRY_LABEL_BYTES: usize = 512 << 10;
    /// The maximum number of bytes in all definitions and labels of a workspace's registry.
    pub const REGISTRY_BYTES: usize = 64 << 20;
    /// The maximum number of blobs that a version of an asset keeps. A folder counts once.
    pub const KEPT_BLOBS: usize = 1000;
    /// The maximum number of bytes in the keys and values of the shared configuration.
    pub const CONFIG_BYTES: usize = 256 << 10;
    /// The maximum number of messages that wait for one webhook.
    pub const WEBHOOK_MESSAGES: usize = 10_000;
    /// How long a message is kept while its webhook is failing.
    pub const WEBHOOK_KEPT: Millis = Millis::seconds(3 * 24 * 3600);
    /// The longest pause after a failure of a webhook.
    pub const WEBHOOK_PAUSE_MAX: Millis = Millis::seconds(300);
    /// The maximum number of bytes of an encrypted CA.
    pub const AUTHORITY_BYTES: usize = 64 << 10;
    /// How much less memory a machine may have than its nodes should offer together.
    pub const MISSING_MEMORY_PERCENT: u64 = 6;
    /// The maximum number of nodes into which a machine is divided.
    pub const NODES_PER_MACHINE: u32 = 64;
    /// The maximum number of join tokens that exist at once.
    pub const JOIN_TOKENS: usize = 1000;
    /// How long the use of a month is remembered: two years, and some days for the month itself.
    pub const USAGE_KEPT: Millis = Millis::seconds(762 * 24 * 3600);
    /// The maximum number of users of a cluster.
    pub const USERS: usize = 10_000;
    /// The maximum number of named tokens of a user.
    pub const TOKENS_OF_USER: usize = 50;
    /// The maximum number of sign-ins of a person.
    pub const SIGN_INS_OF_PERSON: usize = 20;
    /// The maximum number of labels of a machine, or of those that a run requires.
    pub const LABELS: usize = 64;
    /// The longest name or value of a label, in bytes.
    pub const LABEL_BYTES: usize = 255;
    /// The maximum number of runs that one run can depend on.
    pub const PREREQUISITES: usize = 1000;
    /// The machines that a run may name, to use or to avoid them.
    pub const NAMED_MACHINES: usize = 1000;
    /// The maximum number of ancestors of a run.
    pub const TREE_DEPTH: u64 = 16;
    /// How long a run waits until it rises to the next band.
    pub const PROMOTION: Millis = Millis::seconds(24 * 3600);
    /// The most vCPU or vCPU-hours in an allowance.
    pub const VCPU: u64 = 1 << 40;
    /// The highest weight of a quota account.
    pub const WEIGHT: u32 = 1000;
    /// The maximum number of scopes with a quota on what runs hold. Every start and end of an attempt visits all of them.
    pub const QUOTA_SCOPES: u64 = 1000;
    /// The maximum number of declared teams of a workspace.
    pub const TEAMS: u64 = 1000;
    /// The maximum number of classes of a pool.
    pub const CLASSES: u64 = 64;
    /// The maximum number of bookings of a cluster.
    pub const BOOKINGS: u64 = 1000;
    /// The maximum number of windows of a booking. It is enough for one on every day of a year.
    pub const BOOKING_WINDOWS: u64 = 400;
    /// How long a run without an expected time is assumed to take, to decide whether it would cross a booking.
    pub const ASSUMED_RUN_TIME: Millis = Millis::seconds(24 * 3600);
    /// How long a run may wait after its yields, in total. From then on it yields no more, and any long run yields to it.
    pub const MAX_SETBACK: Millis = Millis::seconds(24 * 3600);
    /// How often an elastic run may be stopped to grow or shrink within any hour.
    pub const RESIZES_PER_HOUR: usize = 6;
    /// The maximum number of nodes of a pool.
    pub const INSTANCES: u32 = 100_000;
    /// The first pause after a VM could not be created. It doubles with each further failure.
    pub const BOOT_RETRY: Millis = Millis(1_000);
    /// The back-off after a failure, given the number of consecutive failures before it.
    pub fn pause(failures: u32) -> Millis {
        Millis((BOOT_RETRY.0 << failures.min(16)).min(BOOT_RETRY_MAX.0))
    }

    /// The back-off after a gang failed to get all its nodes, given the number of consecutive failures before it.
    pub fn gang_pause(times: u32) -> Millis {
        match times {
            // Other nodes may be free or near enough soon.
            0 => BOOT_RETRY,
            more => Millis((GANG_RETRY.0 << (more - 1).min(16)).min(GANG_RETRY_MAX.0)),
        }
    }
    /// The second pause for a gang. It doubles each time.
    pub const GANG_RETRY: Millis = Millis::seconds(60);
    /// The longest pause for a gang.
    pub const GANG_RETRY_MAX: Millis = Millis::seconds(960);

    /// The maximum number of stored replies to requests with an idempotency key. Beyond it the oldest expire early.
    pub const KEYS: usize = 1_000_000;
    /// How long the reply to a keyed request is kept.
    pub const KEYS_KEPT: Millis = Millis::seconds(24 * 3600);
    /// The longest pause after a VM could not be created.
    pub const BOOT_RETRY_MAX: Millis = Millis(60_000);
}
