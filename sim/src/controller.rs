//! A simulated controller: its core, disk and clocks, and the messages that wait while it is paused.

use crate::clock::HostClock;
use crate::disk::{Disk, DiskDamage};
use crate::events::ToController;
use crate::provider::ProviderLoop;
use crate::world::hung_disks::DiskMotion;
use std::collections::{BTreeMap, VecDeque};
use tidegate_scheduler::consensus::{Members, SnapshotPoint};
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::{Core, Member, version};
use tidegate_sim_base::Random;

/// State of a controller's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Up,
    /// The process is paused, and messages wait in its mailbox.
    Paused,
    /// The process has crashed, and will be restarted.
    Down,
    /// The disk is damaged: another controller must replace this one.
    Refuses(DiskDamage),
    /// The controller has left the cluster, or was replaced.
    Gone,
}

pub(crate) struct SimulatedController {
    pub(crate) member: Member,
    pub(crate) disk: Disk,
    pub(crate) clock: HostClock,
    /// The random number generator for the disk and for crashes.
    pub(crate) random: Random,
    pub(crate) status: Status,
    /// The number of times that the controller has been started. Messages to an earlier process are lost.
    pub(crate) life: u32,
    pub(crate) core: Option<Core>,
    /// Messages that arrived while the controller was paused.
    pub(crate) mailbox: Vec<ToController>,
    /// The time for which the next wake-up is scheduled, if any.
    pub(crate) armed: Option<tidegate_sim_base::Micros>,
    /// Terms of the entries in the log, by index.
    pub(crate) terms: BTreeMap<u64, u64>,
    /// The index of the last entry that was compared with the reference replica.
    pub(crate) observed: u64,
    /// Links to agents, by node: the VM, and the link's number.
    pub(crate) links: BTreeMap<NodeId, (u64, u64)>,
    pub(crate) provider: Option<ProviderLoop>,
    pub(crate) looking: bool,
    /// Snapshots that are being written to the disk.
    pub(crate) saving: VecDeque<(SnapshotPoint, Vec<u8>)>,
    /// The number of effects after which the controller crashes, if a crash is scheduled.
    pub(crate) countdown: Option<u32>,
    pub(crate) disk_full: bool,
    pub(crate) motion: DiskMotion,
    /// The highest machine version that the release supports.
    pub(crate) release: u32,
    /// Whether the core knows that its controller was removed, so that the driver is about to stop.
    pub(crate) removed: bool,
    /// Whether a replacement for this controller was requested.
    pub(crate) replacing: bool,
    /// The time since which the controller has been removed without knowing it, if that is the case.
    pub(crate) left_since: Option<tidegate_sim_base::Micros>,
    /// The newest membership that the controller knew.
    pub(crate) members: Members,
}

impl SimulatedController {
    /// Creates a controller that has not started yet, with an empty disk.
    pub(crate) fn new(member: Member, disk: Disk, clock: HostClock, random: Random) -> SimulatedController {
        SimulatedController {
            member,
            disk,
            clock,
            random,
            status: Status::Down,
            life: 0,
            core: None,
            mailbox: Vec::new(),
            armed: None,
            terms: BTreeMap::new(),
            observed: 0,
            links: BTreeMap::new(),
            provider: None,
            looking: false,
            saving: VecDeque::new(),
            countdown: None,
            disk_full: false,
            motion: DiskMotion::Working,
            release: version::NEWEST,
            removed: false,
            replacing: false,
            left_since: None,
            members: Members::default(),
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.status == Status::Up
    }

    pub(crate) fn can_write(&self) -> bool {
        self.motion == DiskMotion::Working
    }

    /// Returns `true` if the process exists, whether running or paused.
    pub(crate) fn is_there(&self) -> bool {
        matches!(self.status, Status::Up | Status::Paused)
    }

    /// Returns `true` if the controller believes that it is the leader.
    pub(crate) fn leads(&self) -> bool {
        self.core.as_ref().is_some_and(Core::is_leading)
    }
}
