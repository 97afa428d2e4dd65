//! The kinds of faults.
//!
//! Disk faults damage or delete synced data of a minority at a time, and the next start finds the damage. No fault
//! makes a disk report a sync as done and then lose the end of the log without a trace. A controller cannot distinguish
//! that from a write that a crash cut short, so the majority that counted on the write never existed. Neither Raft nor
//! anything else that stores data once can cope with such a disk.

use tidegate_sim_base::Micros;

/// When faults of a kind happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultTiming {
    /// All the time, at a drawn rate.
    Always,
    /// At the moments of the schedule.
    AtMoments,
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident = $word:literal, $how:ident, $longest:literal;)*) => {
        /// A kind of fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FaultKind {
            $($(#[$doc])* $name,)*
        }

        impl FaultKind {
            pub const ALL: &[FaultKind] = &[$(FaultKind::$name,)*];

            /// Returns the name of this kind in options and logs.
            pub fn name(self) -> &'static str {
                match self { $(FaultKind::$name => $word,)* }
            }

            /// Returns when faults of this kind happen.
            pub fn timing(self) -> FaultTiming {
                match self { $(FaultKind::$name => FaultTiming::$how,)* }
            }

            /// Returns the maximum duration of a fault of this kind.
            pub fn max_span(self) -> Micros {
                match self { $(FaultKind::$name => Micros::seconds($longest),)* }
            }
        }
    };
}

kinds! {
    /// Messages between controllers, and those of clients, are lost.
    Loss = "net.loss", Always, 0;
    /// Messages between controllers, and those of clients, arrive twice.
    Duplicate = "net.duplicate", Always, 0;
    /// Messages between controllers, and those of clients, arrive out of order.
    Reorder = "net.reorder", Always, 0;
    /// Each path, and each paused controller, holds only a few messages; more are lost.
    SmallQueues = "net.small-queues", Always, 0;
    /// Old messages between controllers arrive again.
    Replay = "net.replay", AtMoments, 1;
    /// Some paths hold back all messages for a while.
    Clog = "net.clog", AtMoments, 10;
    /// Many paths are clogged, and freed one after another.
    SwizzleClog = "net.swizzle-clog", AtMoments, 20;
    /// The paths of one controller are slow.
    SlowLink = "net.slow", AtMoments, 60;
    /// The hosts are split into two sides that do not reach each other.
    Partition = "net.partition", AtMoments, 60;
    /// One side does not receive what the other sends.
    OneWay = "net.one-way", AtMoments, 60;
    /// One controller is cut off.
    Isolate = "net.isolate", AtMoments, 60;
    /// The leader is cut off.
    IsolateLeader = "net.isolate-leader", AtMoments, 60;
    /// The requests of a client, or the responses to it, are lost.
    HalfOpenClient = "net.half-open-client", AtMoments, 30;
    /// An agent reaches no controller, and its attempts keep running.
    Zombie = "worker.zombie", AtMoments, 180;
    /// An agent loses only the link to the leader.
    LoseLeaderLink = "worker.lose-leader-link", AtMoments, 30;
    /// The syncs of a disk take long.
    SlowDisk = "disk.slow", AtMoments, 40;
    /// A disk has no space for new work or snapshots.
    FullDisk = "disk.full", AtMoments, 60;
    /// A bit of the acknowledged log flips, and the controller crashes.
    BitRot = "disk.bit-rot", AtMoments, 20;
    /// A record of the log is written over an earlier one, unnoticed until the next start.
    MisdirectedWrite = "disk.misdirected-write", AtMoments, 20;
    /// A sync returns an error, and the controller crashes.
    SyncFails = "disk.sync-fails", AtMoments, 20;
    /// The newest snapshot is truncated, and the controller crashes.
    SnapshotTruncated = "disk.snapshot-truncated", AtMoments, 20;
    /// A bit of the newest snapshot flips, and the controller crashes.
    SnapshotFlipped = "disk.snapshot-flipped", AtMoments, 20;
    /// The newest snapshot is deleted, and the controller crashes.
    SnapshotMissing = "disk.snapshot-missing", AtMoments, 20;
    /// A disk loses all data.
    DiskLost = "disk.lost", AtMoments, 20;
    /// A controller crashes.
    Crash = "process.crash", AtMoments, 60;
    /// The leader crashes.
    CrashLeader = "process.crash-leader", AtMoments, 30;
    /// A controller crashes between two effects of one step.
    CrashInside = "process.crash-inside", AtMoments, 20;
    /// All controllers crash at once.
    CrashAll = "process.crash-all", AtMoments, 10;
    /// A controller is paused.
    Pause = "process.pause", AtMoments, 600;
    /// The leader is paused.
    PauseLeader = "process.pause-leader", AtMoments, 60;
    /// Some controllers run the previous release, and are upgraded one by one.
    MixedVersions = "process.mixed-versions", Always, 0;
    /// The clocks of controllers run slightly fast or slow.
    Drift = "clock.drift", Always, 0;
    /// A controller's clock runs at half to double speed.
    Speed = "clock.speed", AtMoments, 120;
    /// A controller's wall clock jumps.
    WallJump = "clock.wall-jump", AtMoments, 1;
    /// The leader transfers leadership.
    Transfer = "raft.transfer", AtMoments, 1;
    /// A healthy controller is replaced by a new one.
    Replace = "raft.replace", AtMoments, 1;
    /// No VMs are available.
    StockOut = "cloud.stock-out", AtMoments, 120;
    /// The subscription's quota for a VM family is used up.
    QuotaError = "cloud.quota-error", AtMoments, 120;
    /// The cloud refuses requests because there were too many.
    Throttled = "cloud.throttled", AtMoments, 60;
    /// Some of the requests for VMs fail with a stock-out.
    Partial = "cloud.partial", Always, 0;
    /// A VM is evicted, at once or with a notice that may be too short for its runs.
    Evict = "cloud.evict", AtMoments, 1;
    /// All VMs of a pool are evicted.
    EvictPool = "cloud.evict-pool", AtMoments, 1;
    /// An eviction is announced, and the VM stays.
    FalseNotice = "cloud.false-notice", AtMoments, 1;
    /// The provider reports a running VM as failed, because its host is to be retired.
    Condemned = "cloud.condemned", AtMoments, 1;
    /// A VM disappears without notice.
    Vanish = "cloud.vanish", AtMoments, 1;
    /// A request for a VM times out although the VM is created.
    CreateTimesOut = "cloud.create-times-out", Always, 0;
    /// A request for one VM creates two.
    CreatesTwice = "cloud.creates-twice", Always, 0;
    /// A VM never boots.
    NeverBoots = "cloud.never-boots", Always, 0;
    /// A deletion is accepted but never carried out.
    DeleteIgnored = "cloud.delete-ignored", Always, 0;
    /// Listings of VMs are late.
    StaleList = "cloud.stale-list", Always, 0;
    /// An agent restarts.
    AgentRestart = "worker.agent-restart", AtMoments, 5;
    /// A VM reboots with the same folder.
    Reboot = "worker.reboot", AtMoments, 120;
    /// The folder of a node is replaced by an empty one.
    FolderRemade = "worker.folder-remade", AtMoments, 20;
    /// A VM is paused.
    MachinePause = "worker.pause", AtMoments, 150;
    /// An agent or a provider sends impossible messages: about nodes and attempts that never existed, about
    /// attempts of another node, or with numbers at the limits of their range.
    Poison = "worker.poison", AtMoments, 1;
    /// A node rejects every run, as with a full disk.
    Rejects = "worker.rejects", AtMoments, 120;
    /// An agent repeats its reports.
    Repeat = "worker.repeat", AtMoments, 1;
    /// All VMs of a rack disappear, and no new ones start there for a while.
    RackOut = "cloud.rack-out", AtMoments, 120;
    /// One zone is out of stock.
    ZoneOut = "cloud.zone-out", AtMoments, 120;
    /// A listing of VMs fails, or is empty.
    ListFails = "cloud.list-fails", Always, 0;
    /// The syncs of a disk do not return.
    HungDisk = "disk.hangs", AtMoments, 60;
    /// The next command that a node must stop survives for minutes, and its agent reports nothing.
    Unkillable = "worker.unkillable", AtMoments, 1;
    /// The disk of a node hangs, so that no results are stored. Its agent reports that, and gives up the attempts.
    NodeDiskHangs = "worker.disk-hangs", AtMoments, 1;
    /// A controller cannot store results, as without inodes or file descriptors.
    StoreFails = "disk.store-fails", AtMoments, 120;
    /// All paths are long and narrow, with round trips of up to a second.
    Congestion = "net.congestion", AtMoments, 120;
    /// All controllers are paused at once, as on one busy host.
    PauseAll = "process.pause-all", AtMoments, 10;
}

impl std::fmt::Display for FaultKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// The error returned when parsing a name that no kind of fault has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown kind of fault `{name}`; the known ones are {}", FaultKind::ALL.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(", "))]
pub struct UnknownFault {
    name: String,
}

impl std::str::FromStr for FaultKind {
    type Err = UnknownFault;

    fn from_str(name: &str) -> Result<FaultKind, UnknownFault> {
        let known = FaultKind::ALL.iter().find(|kind| kind.name() == name);
        known.copied().ok_or_else(|| UnknownFault { name: name.to_owned() })
    }
}
