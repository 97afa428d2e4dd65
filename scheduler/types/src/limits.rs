//! The limits on what clients send and on what the state stores.

/// Limits that all replicas must share. They are constants because `apply` depends on them.
pub mod agreed {
    use crate::time::Millis;

    /// The number of system failures at which an element fails.
    pub const SYSTEM_TRIES: u16 = 10;
    /// The number of times that an element is requeued because a GPU broke under it. After that, its program is the
    /// likely cause.
    pub const GPU_FAILURES: u8 = 2;
    /// The number of evictions of one element that do not count as system failures.
    pub const EVICTIONS: u16 = 1000;
    /// The number of preemptions and unconfirmed yields after which an element no longer yields, moves, or is preempted
    /// for a fair share.
    pub const PREEMPTIONS: u16 = 10;
    /// The maximum length, in characters, of a reason such as a provider's error message. Longer reasons are truncated.
    pub const REASON: usize = 1000;
    /// The maximum number of members of a gang.
    pub const MEMBERS: u32 = 10_000;
    /// The maximum number of fallbacks of a pool.
    pub const FALLBACKS: usize = 16;
    /// The maximum number of VM sizes to choose from for a run that names no pool.
    pub const SIZES: usize = 32;
    /// The maximum number of different offers that the state stores.
    pub const OFFERS: usize = 50_000;
    /// The maximum number of elements of a run.
    pub const ELEMENTS: u32 = 10_000_000;
    /// The maximum size of a run's body, in bytes.
    pub const BODY_BYTES: usize = 64 << 10;
    /// The maximum number of shared secrets of a workspace, and of the personal ones of each user there.
    pub const SECRETS: usize = 1000;
    /// The maximum size of an encrypted secret, in bytes. A longer one would not fit in the environment of a process.
    pub const SECRET_BYTES: usize = 64 << 10;
    /// The maximum number of environments of a workspace; each version counts.
    pub const ENVIRONMENTS: usize = 1000;
    /// The maximum size of an environment's definition, in bytes. The definition becomes part of a run's body, which
    /// has other parts too.
    pub const ENVIRONMENT_BYTES: usize = 60 << 10;
    /// The maximum number of bytes in the keys and values of the labels of an asset, or of a version.
    pub const ASSET_LABEL_BYTES: usize = 16 << 10;
    /// The maximum number of bytes in the labels of an asset in a registry. MLflow allows 100,000 characters for a tag.
    pub const REGISTRY_LABEL_BYTES: usize = 512 << 10;
    /// The maximum number of bytes in all definitions and labels of a workspace's registry.
    pub const REGISTRY_BYTES: usize = 64 << 20;
    /// The maximum number of blobs that a version of an asset keeps. A folder counts once.
    pub const KEPT_BLOBS: usize = 1000;
    /// The maximum number of bytes in the keys and values of the shared configuration.
    pub const CONFIG_BYTES: usize = 256 << 10;
    /// The maximum number of messages that wait for one webhook.
    pub const WEBHOOK_MESSAGES: usize = 10_000;
    /// The time for which a message is kept while its webhook is failing.
    pub const WEBHOOK_KEPT: Millis = Millis::seconds(3 * 24 * 3600);
    /// The maximum back-off after a failed delivery to a webhook.
    pub const WEBHOOK_PAUSE_MAX: Millis = Millis::seconds(300);
    /// The maximum number of bytes of an encrypted CA.
    pub const AUTHORITY_BYTES: usize = 64 << 10;
    /// The percentage by which a machine's memory may fall short of what its nodes should offer together.
    pub const MISSING_MEMORY_PERCENT: u64 = 6;
    /// The maximum number of nodes into which a machine is divided.
    pub const NODES_PER_MACHINE: u32 = 64;
    /// The maximum number of join tokens that exist at once.
    pub const JOIN_TOKENS: usize = 1000;
    /// The time for which a month's usage is kept: two years, plus some days for the month itself.
    pub const USAGE_KEPT: Millis = Millis::seconds(762 * 24 * 3600);
    /// The maximum number of users of a cluster.
    pub const USERS: usize = 10_000;
    /// The maximum number of revoked session keys and used links that are remembered for one user.
    pub const SPENT_KEYS_OF_USER: usize = 500;
    /// The maximum number of named tokens of a user.
    pub const TOKENS_OF_USER: usize = 50;
    /// The maximum number of sign-ins of a person.
    pub const SIGN_INS_OF_PERSON: usize = 20;
    /// The maximum number of labels of a machine, or of those that a run requires.
    pub const LABELS: usize = 64;
    /// The maximum length of a label's name or value, in bytes.
    pub const LABEL_BYTES: usize = 255;
    /// The maximum number of runs that one run can depend on.
    pub const PREREQUISITES: usize = 1000;
    /// The machines that a run may name, to use or to avoid them.
    pub const NAMED_MACHINES: usize = 1000;
    /// The maximum number of ancestors of a run.
    pub const TREE_DEPTH: u64 = 16;
    /// The time that a run waits before it is promoted to the next band.
    pub const PROMOTION: Millis = Millis::seconds(24 * 3600);
    /// The maximum number of vCPUs or vCPU-hours in an allowance.
    pub const VCPU: u64 = 1 << 40;
    /// The highest weight of a quota account.
    pub const WEIGHT: u32 = 1000;
    /// The maximum number of scopes with a quota on what runs hold. Every start and end of an attempt visits all of them.
    pub const QUOTA_SCOPES: u64 = 1000;
    /// The maximum number of declared teams of a workspace.
    pub const TEAMS: u64 = 1000;
    /// The maximum number of classes of a pool.
    pub const CLASSES: u64 = 64;
    /// The maximum number of partitions of a pool.
    pub const PARTITIONS: u64 = 256;
    /// The maximum number of machines that a partition names.
    pub const PARTITION_MACHINES: u64 = 10_000;
    /// The maximum number of partitions that a job names.
    pub const NAMED_PARTITIONS: u64 = 16;
    /// The maximum number of bookings of a cluster.
    pub const BOOKINGS: u64 = 1000;
    /// The maximum number of windows of a booking. It is enough for one on every day of a year.
    pub const BOOKING_WINDOWS: u64 = 400;
    /// The duration that is assumed for a run without an expected time, to decide whether it would cross a booking.
    pub const ASSUMED_RUN_TIME: Millis = Millis::seconds(24 * 3600);
    /// The maximum total time that a run may wait after its yields. From then on the run no longer yields, and any
    /// long-running run yields to it.
    pub const MAX_SETBACK: Millis = Millis::seconds(24 * 3600);
    /// How often an elastic run may be stopped to grow or shrink within any hour.
    pub const RESIZES_PER_HOUR: usize = 6;
    /// The maximum number of nodes of a pool.
    pub const INSTANCES: u32 = 100_000;
    /// The initial back-off after a VM could not be created. It doubles with each further failure.
    pub const BOOT_RETRY: Millis = Millis(1_000);
    /// Returns the back-off after a failure, given the number of consecutive `failures` before it.
    pub fn pause(failures: u32) -> Millis {
        Millis((BOOT_RETRY.0 << failures.min(16)).min(BOOT_RETRY_MAX.0))
    }

    /// Returns the back-off after a gang failed to get all its nodes, given the number of consecutive failures before
    /// it, `times`, and its maximum.
    pub fn gang_pause(times: u32, max: Millis) -> Millis {
        match times {
            // Retry quickly after the first failure, because other nodes may soon be free or close enough together.
            0 => BOOT_RETRY,
            more => Millis((GANG_RETRY.0 << (more - 1).min(16)).min(max.0)),
        }
    }
    /// The back-off after a gang's second failure to get all its nodes. It doubles with each further failure.
    pub const GANG_RETRY: Millis = Millis::seconds(60);
    /// The maximum back-off after a gang has failed to get all its nodes. Each try is paid for.
    pub const GANG_RETRY_MAX: Millis = Millis::seconds(3840);

    /// The maximum number of stored replies to requests with an idempotency key. Beyond it the oldest expire early.
    pub const KEYS: usize = 1_000_000;
    /// The time for which the reply to a request with an idempotency key is kept.
    pub const KEYS_KEPT: Millis = Millis::seconds(24 * 3600);
    /// The maximum back-off after a VM could not be created.
    pub const BOOT_RETRY_MAX: Millis = Millis(60_000);
}
