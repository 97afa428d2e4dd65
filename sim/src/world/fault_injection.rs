//! Injects the faults of the schedule: chooses the hosts that they hit, applies them, and ends them.

use super::SimulatedWorld;
use crate::agent::SimulatedAgent;
use crate::clock::TRUE_RATE;
use crate::cloud::CloudError;
use crate::disk::SnapshotFlaw;
use crate::events::{ClusterEvent, ToController, ToVm};
use crate::faults::{FaultKind, ScheduledFault};
use crate::network::{Block, Congestion, HostSet, SimulatedHost};
use crate::vm::RunningVm;
use tidegate_scheduler::Input;
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

/// An exclusive upper bound on the IDs of controllers in any simulation.
const NUMBERS: u64 = 64;

/// Returns `true` if a fault of this `kind` has taken effect as soon as it has hit a target. Other kinds are counted
/// where they take effect.
fn takes_effect_at_once(kind: FaultKind) -> bool {
    use FaultKind::*;
    match kind {
        Crash | CrashLeader | CrashAll | Pause | PauseLeader | Speed | WallJump | StoreFails => true,
        Vanish | AgentRestart | Reboot | FolderRemade | MachinePause | Repeat | Replay | Poison => true,
        Loss | Duplicate | Reorder | SmallQueues | Clog | SwizzleClog | SlowLink => false,
        Partition | OneWay | Isolate | IsolateLeader | HalfOpenClient | Zombie | LoseLeaderLink => false,
        SlowDisk | FullDisk | BitRot | MisdirectedWrite | SyncFails | DiskLost => false,
        SnapshotTruncated | SnapshotFlipped | SnapshotMissing | HungDisk => false,
        CrashInside | MixedVersions | Drift | Transfer | Replace => false,
        Evict | EvictPool | FalseNotice | RackOut | Congestion | PauseAll => true,
        QuotaError | Throttled | Partial | Rejects | Unkillable | NodeDiskHangs => false,
        StockOut | ZoneOut | ListFails | Condemned | CreateTimesOut | CreatesTwice | NeverBoots
        | DeleteIgnored | StaleList => false,
    }
}

impl SimulatedWorld {
    pub(super) fn begin_fault(&mut self, at: usize) {
        if self.healed {
            return;
        }
        let fault = self.faults[at].clone();
        let mut random = Random::new(fault.dice);
        self.log.mix(&[u64::from(fault.number), fault.at.0]);
        let hit = match fault.kind.name().split('.').next() {
            Some("net") => self.begin_network_fault(&fault, &mut random),
            Some("disk") => self.begin_disk_fault(&fault, &mut random),
            Some("worker" | "cloud") => self.begin_vm_fault(&fault, &mut random),
            _ => self.begin_process_fault(&fault, &mut random),
        };
        if let Some(target) = hit {
            self.log_line(|| {
                format!("fault {}: {} hits {target} for {:?}", fault.number, fault.kind, fault.span)
            });
            if takes_effect_at_once(fault.kind) {
                self.note_fault(fault.kind);
            }
            self.engine.after(fault.span, ClusterEvent::FaultEnds { at });
        }
    }

    /// Picks a random running controller, or returns `None` if none is running.
    fn pick_running_controller(&self, random: &mut Random) -> Option<u64> {
        let up: Vec<u64> =
            self.controllers.iter().filter(|(_, controller)| controller.is_up()).map(|(id, _)| *id).collect();
        random.pick(&up).copied()
    }

    fn pick_vm(&self, random: &mut Random) -> Option<u64> {
        let on: Vec<u64> = self
            .vms
            .iter()
            .filter(|(_, vm)| vm.on && !vm.paused && !vm.agent.has_left())
            .map(|(id, _)| *id)
            .collect();
        random.pick(&on).copied()
    }

    fn controller_hosts() -> HostSet {
        (1..NUMBERS).map(SimulatedHost::Controller).collect()
    }

    fn all_hosts(&self) -> HostSet {
        let vms = self.vms.keys().map(|id| SimulatedHost::Vm(*id));
        let clients = (0..self.swarm.mix.clients).map(SimulatedHost::Client);
        let controllers = self.controllers.keys().map(|id| SimulatedHost::Controller(*id));
        controllers.chain(vms).chain(clients).collect()
    }

    fn cut(&mut self, fault: &ScheduledFault, from: HostSet, to: HostSet, both: bool) {
        if both {
            self.network.block(fault.number, Block { from: to.clone(), to: from.clone() });
        }
        self.network.block(fault.number, Block { from, to });
    }

    fn begin_network_fault(&mut self, fault: &ScheduledFault, random: &mut Random) -> Option<String> {
        let both = fault.kind != FaultKind::OneWay && random.below(4) > 0;
        match fault.kind {
            FaultKind::Partition | FaultKind::OneWay => {
                let (one, other): (HostSet, HostSet) =
                    self.all_hosts().into_iter().partition(|_| random.flip());
                self.cut(fault, one.clone(), other, fault.kind == FaultKind::Partition);
                Some(format!("{one:?}"))
            }
            FaultKind::Isolate | FaultKind::IsolateLeader => {
                let id = match fault.kind {
                    FaultKind::Isolate => self.pick_running_controller(random)?,
                    _ => self.leader()?,
                };
                let alone = HostSet::from([SimulatedHost::Controller(id)]);
                let mut others = self.all_hosts();
                others.remove(&SimulatedHost::Controller(id));
                // An asymmetric cut may go either way.
                let (from, to) = if random.flip() { (alone, others) } else { (others, alone) };
                self.cut(fault, from, to, both);
                Some(format!("controller {id}, both ways: {both}"))
            }
            FaultKind::HalfOpenClient => {
                let client = HostSet::from([SimulatedHost::Client(random.below(self.swarm.mix.clients))]);
                let all = SimulatedWorld::controller_hosts();
                let (from, to) = if random.flip() { (client.clone(), all) } else { (all, client.clone()) };
                self.cut(fault, from, to, false);
                Some(format!("{client:?}"))
            }
            FaultKind::Replay => {
                let old: Vec<_> = self.old_messages.iter().filter(|_| random.flip()).cloned().collect();
                let count = old.len();
                if count == 0 {
                    return None;
                }
                for message in old {
                    let to = message.to;
                    let message = Box::new(message);
                    self.engine.after(
                        Micros(random.below(50_000)),
                        ClusterEvent::Controller { to, what: ToController::Peer { message } },
                    );
                }
                Some(format!("{count} old messages"))
            }
            FaultKind::Clog | FaultKind::SwizzleClog => self.clog(fault, random),
            FaultKind::SlowLink => {
                let id = self.pick_running_controller(random)?;
                self.slow(fault.number, id, random.scale(5..=200) as u32);
                Some(format!("controller {id}"))
            }
            FaultKind::Congestion => {
                let congestion = Congestion::draw(random);
                self.network.congest(Some(congestion));
                Some(format!("all paths: {congestion:?}"))
            }
            _ => None,
        }
    }

    fn clog(&mut self, fault: &ScheduledFault, random: &mut Random) -> Option<String> {
        let now = self.now();
        let places: Vec<SimulatedHost> = self.all_hosts().into_iter().collect();
        let paths = match fault.kind {
            FaultKind::Clog => random.between(1..=3),
            _ => random.between(3..=12),
        };
        for _ in 0..paths {
            let from = *random.pick(&places)?;
            let to = *random.pick(&places)?;
            // The paths are unclogged in a different order than they were clogged.
            let until = now.after(Micros(random.below(fault.span.0.max(1))));
            self.network.clog(fault.number, from, to, until);
        }
        Some(format!("{paths} paths"))
    }

    fn pause_all(&mut self, span: Micros) {
        for id in self.controllers.keys().copied().collect::<Vec<u64>>() {
            self.pause(id, span);
        }
    }

    fn slow(&mut self, number: u32, id: u64, times: u32) {
        let here = SimulatedHost::Controller(id);
        for there in self.all_hosts() {
            self.network.slow(number, here, there, times);
            self.network.slow(number, there, here, times);
        }
    }

    fn begin_disk_fault(&mut self, fault: &ScheduledFault, random: &mut Random) -> Option<String> {
        let id = self.pick_running_controller(random)?;
        match fault.kind {
            FaultKind::SlowDisk => {
                let times = random.scale(10..=2000) as u32;
                self.controllers.get_mut(&id)?.disk.slow(times);
                return Some(format!("controller {id}, {times} times"));
            }
            FaultKind::FullDisk => {
                self.controllers.get_mut(&id)?.disk_full = true;
                self.step(id, Input::Storage { pressure: Some("the disk is full".into()) });
                return Some(format!("controller {id}"));
            }
            FaultKind::HungDisk => {
                let id = self.leader().filter(|_| random.flip()).unwrap_or(id);
                self.hang_disk(id);
                return Some(format!("controller {id}"));
            }
            FaultKind::StoreFails => {
                self.step(id, Input::Fitness { problem: Some("no inodes are left".into()) });
                return Some(format!("controller {id}"));
            }
            FaultKind::SyncFails => {
                self.controllers.get_mut(&id)?.disk.fail_next_sync();
                return Some(format!("controller {id}"));
            }
            _ => {}
        }
        if !self.may_damage(id) {
            return None;
        }
        let disk = &mut self.controllers.get_mut(&id)?.disk;
        let hit = match fault.kind {
            FaultKind::MisdirectedWrite => disk.misdirect(),
            FaultKind::SnapshotTruncated => disk.damage_snapshot(SnapshotFlaw::Truncated, random),
            FaultKind::SnapshotFlipped => disk.damage_snapshot(SnapshotFlaw::BitFlipped, random),
            FaultKind::SnapshotMissing => disk.damage_snapshot(SnapshotFlaw::Missing, random),
            _ => true,
        };
        if !hit {
            return None;
        }
        if fault.kind == FaultKind::MisdirectedWrite {
            // Only a restart finds the damage, so the controller must crash later.
            self.controllers.get_mut(&id)?.countdown = Some(random.scale(16..=4096) as u32);
            return Some(format!("controller {id}"));
        }
        self.crash(id, "because its disk is damaged", Some(fault.span));
        let controller = self.controllers.get_mut(&id)?;
        match fault.kind {
            FaultKind::BitRot => controller.disk.flip_bit(),
            FaultKind::DiskLost => controller.disk.lose_all(),
            _ => {}
        }
        Some(format!("controller {id}"))
    }

    fn begin_process_fault(&mut self, fault: &ScheduledFault, random: &mut Random) -> Option<String> {
        match fault.kind {
            FaultKind::Crash => {
                let id = self.pick_running_controller(random)?;
                self.crash(id, "by a fault", Some(fault.span));
                Some(format!("controller {id}"))
            }
            FaultKind::CrashLeader => {
                let id = self.leader()?;
                self.crash(id, "by a fault", Some(fault.span));
                Some(format!("controller {id}"))
            }
            FaultKind::CrashInside => {
                let id = self.pick_running_controller(random)?;
                self.controllers.get_mut(&id)?.countdown = Some(random.scale(1..=64) as u32);
                Some(format!("controller {id}"))
            }
            FaultKind::CrashAll => {
                let all: Vec<u64> = self.controllers.keys().copied().collect();
                for id in all {
                    let pause = Micros(random.below(fault.span.0.max(1)));
                    self.crash(id, "together with all others", Some(pause));
                }
                Some("all controllers".into())
            }
            FaultKind::PauseAll => {
                self.pause_all(fault.span);
                Some("all controllers".into())
            }
            FaultKind::Pause | FaultKind::PauseLeader => {
                let id = match fault.kind {
                    FaultKind::Pause => self.pick_running_controller(random)?,
                    _ => self.leader()?,
                };
                self.pause(id, fault.span);
                Some(format!("controller {id}"))
            }
            FaultKind::Speed => {
                let id = self.pick_running_controller(random)?;
                let rate = random.between(TRUE_RATE / 2..=2 * TRUE_RATE);
                self.set_clock(id, rate);
                Some(format!("controller {id}: {rate} ppm"))
            }
            FaultKind::WallJump => {
                let id = self.pick_running_controller(random)?;
                let jump = random.scale(1..=86_400_000_000) as i64;
                let jump = if random.flip() { jump } else { -jump };
                self.controllers.get_mut(&id)?.clock.jump_wall(jump);
                Some(format!("controller {id} by {jump} us"))
            }
            FaultKind::Transfer => {
                let id = self.leader()?;
                self.transfer(id, None, true);
                Some(format!("controller {id}"))
            }
            FaultKind::Replace => {
                let voters = self.members.voters.clone();
                let id = *random.pick(&voters)?;
                let free = self.may_add() && self.may_replace_healthy();
                if !free {
                    return None;
                }
                self.request_replacement(id, true);
                Some(format!("controller {id}"))
            }
            _ => None,
        }
    }

    fn set_clock(&mut self, id: u64, rate: u64) {
        let now = self.now();
        if let Some(controller) = self.controllers.get_mut(&id) {
            controller.clock.set_rate(now, rate);
        }
        self.schedule_wakeup(id);
    }

    fn begin_vm_fault(&mut self, fault: &ScheduledFault, random: &mut Random) -> Option<String> {
        let now = self.now();
        if fault.kind == FaultKind::Poison {
            return self.send_invalid_inputs(random);
        }
        if fault.kind == FaultKind::ZoneOut {
            self.cloud.is_zone_out = true;
            return Some("the first zone".into());
        }
        let scarce = scarcity(fault.kind);
        if scarce.is_some() {
            self.cloud.set_scarce(scarce);
            return Some("the cloud".into());
        }
        let id = self.pick_vm(random)?;
        if let FaultKind::Evict | FaultKind::EvictPool | FaultKind::FalseNotice = fault.kind {
            return Some(self.evict(fault.kind, id, random));
        }
        let alone = HostSet::from([SimulatedHost::Vm(id)]);
        match fault.kind {
            FaultKind::Vanish => {
                self.cloud.vanish(now, id);
                self.schedule_cloud();
            }
            FaultKind::RackOut => self.fail_rack_of(id)?,
            FaultKind::Condemned => self.condemn(id, random)?,
            FaultKind::Zombie => self.cut(fault, alone, SimulatedWorld::controller_hosts(), true),
            FaultKind::LoseLeaderLink => {
                let leader = HostSet::from([SimulatedHost::Controller(self.leader()?)]);
                self.cut(fault, alone, leader, true);
            }
            FaultKind::AgentRestart => {
                self.drop_links(id);
                self.vms.get_mut(&id)?.agent.restart_agent(now);
            }
            FaultKind::Reboot => {
                self.drop_links(id);
                let vm = self.vms.get_mut(&id)?;
                vm.agent.reboot(now);
                vm.on = false;
                self.engine.after(fault.span, ClusterEvent::Vm { vm: id, what: ToVm::Back });
            }
            FaultKind::FolderRemade => {
                self.drop_links(id);
                let vm = self.vms.get_mut(&id)?;
                vm.agent = SimulatedAgent::new(vm.agent.node(), random.next_u64(), now);
            }
            FaultKind::MachinePause => {
                if fault.span > Micros::seconds(4) {
                    self.drop_links(id);
                }
                self.vms.get_mut(&id)?.paused = true;
                self.engine.after(fault.span, ClusterEvent::Vm { vm: id, what: ToVm::Resume });
            }
            FaultKind::Rejects => self.vms.get_mut(&id)?.health.reject_until(now.after(fault.span)),
            FaultKind::Unkillable | FaultKind::NodeDiskHangs => return self.hang_node(fault.kind, random),
            FaultKind::Repeat => {
                let actions = self.vms.get(&id)?.agent.repeat();
                if actions.is_empty() {
                    return None;
                }
                self.act(id, actions);
            }
            _ => return None,
        }
        Some(format!("VM {id}"))
    }

    fn condemn(&mut self, id: u64, random: &mut Random) -> Option<()> {
        self.vms.get_mut(&id)?.condemned = true;
        if random.flip() {
            let leader = self.leader()?;
            self.report_retired_host(leader, id);
        }
        Some(())
    }

    /// Fails the rack of VM `id`. Returns `None` if that VM is not running.
    fn fail_rack_of(&mut self, id: u64) -> Option<()> {
        let node = self.vms.get(&id)?.agent.node();
        self.cloud.fail_rack(self.now(), node);
        self.schedule_cloud();
        Some(())
    }

    /// Evicts VM `id` or all VMs of its pool, or only announces an eviction, depending on `kind`. Returns a description
    /// for the log.
    fn evict(&mut self, kind: FaultKind, id: u64, random: &mut Random) -> String {
        let now = self.now();
        let state = self.reference.state();
        let pool_of = |vm: &RunningVm| state.node(vm.agent.node()).map(|node| node.pool);
        let pool = self.vms.get(&id).and_then(pool_of);
        let all = self.vms.iter().filter(|(_, vm)| pool.is_some() && pool_of(vm) == pool);
        let hit: Vec<u64> = match kind {
            FaultKind::EvictPool => all.map(|(id, _)| *id).collect(),
            _ => vec![id],
        };
        let notice = if random.below(3) == 0 { Micros(0) } else { Micros::millis(random.scale(1..=60_000)) };
        for id in &hit {
            self.cloud.evict(now, *id, notice, kind != FaultKind::FalseNotice);
        }
        self.schedule_cloud();
        format!("VMs {hit:?}, with a notice of {notice:?}")
    }

    pub(super) fn end_fault(&mut self, at: usize) {
        if self.healed {
            return;
        }
        let fault = self.faults[at].clone();
        self.note_lasting_faults();
        self.network.unblock(fault.number);
        match fault.kind {
            FaultKind::SlowLink => {
                let all: Vec<u64> = self.controllers.keys().copied().collect();
                all.into_iter().for_each(|id| self.slow(fault.number, id, 1));
            }
            FaultKind::SlowDisk => {
                self.controllers.values_mut().for_each(|controller| controller.disk.slow(1))
            }
            FaultKind::Congestion => self.network.congest(None),
            FaultKind::FullDisk => self.free_disks(),
            FaultKind::StoreFails => self.repair_stores(),
            FaultKind::HungDisk => self.resume_disks(),
            FaultKind::Speed => {
                let all: Vec<u64> = self.controllers.keys().copied().collect();
                all.into_iter().for_each(|id| self.set_clock(id, TRUE_RATE));
            }
            FaultKind::StockOut | FaultKind::QuotaError | FaultKind::Throttled => self.cloud.set_scarce(None),
            FaultKind::RackOut => self.cloud.repair_racks(),
            FaultKind::ZoneOut => self.cloud.is_zone_out = false,
            _ => {}
        }
    }

    /// Ends the full-disk fault on all controllers.
    pub(super) fn free_disks(&mut self) {
        let full: Vec<u64> = self
            .controllers
            .iter()
            .filter(|(_, controller)| controller.disk_full)
            .map(|(id, _)| *id)
            .collect();
        for id in full {
            if let Some(controller) = self.controllers.get_mut(&id) {
                controller.disk_full = false;
            }
            if let Some(life) = self
                .controllers
                .get(&id)
                .filter(|controller| controller.is_there())
                .map(|controller| controller.life)
            {
                let input = Box::new(Input::Storage { pressure: None });
                self.reach_controller(id, ToController::Input { life, input });
            }
        }
    }
}

/// Returns the error with which the cloud refuses requests while a fault of this `kind` lasts, or `None` if it refuses
/// none.
fn scarcity(kind: FaultKind) -> Option<CloudError> {
    match kind {
        FaultKind::StockOut => Some(CloudError::StockOut),
        FaultKind::QuotaError => Some(CloudError::Quota),
        FaultKind::Throttled => Some(CloudError::Throttled),
        _ => None,
    }
}
