//! Several controllers, some of which restart.

use super::*;
use tidegate_scheduler::command::ClusterDrain;
use tidegate_scheduler::consensus::Persist;
use tidegate_scheduler::controllers::ControllerCard;
use tidegate_scheduler::version;

struct RestartingController {
    core: Core,
    disk: Restored,
    unsynced: VecDeque<Persist>,
}

/// Messages arrive at once. Writes are durable after a tick, and on the slow disk after up to five.
struct RestartingGroup {
    founders: Vec<u64>,
    /// A removed controller never starts again.
    running: BTreeMap<u64, RestartingController>,
    ticks: u64,
    slow_disk: u64,
}

impl RestartingGroup {
    fn of(founders: &[u64]) -> RestartingGroup {
        let mut group =
            RestartingGroup { founders: founders.to_vec(), running: BTreeMap::new(), ticks: 0, slow_disk: 0 };
        for id in founders {
            group.start(*id, Restored::default());
        }
        group.advance(100);
        for id in founders {
            let card = ControllerCard { supports: version::NEWEST, ..ControllerCard::default() };
            group.step(group.leader().id().0, Input::PeerSaid { peer: ControllerId(*id), card });
        }
        group.advance(20);
        group
    }

    fn start(&mut self, id: u64, disk: Restored) {
        let member = Member { id, founders: self.founders.clone() };
        let loaded = Loaded::of(State::founded(&self.founders));
        let core = Core::new(&member, loaded, disk.clone(), Limits::default(), at(self.ticks * 10)).unwrap();
        self.running.insert(id, RestartingController { core, disk, unsynced: VecDeque::new() });
    }

    fn restart(&mut self, id: u64) {
        if let Some(controller) = self.running.remove(&id) {
            self.start(id, controller.disk);
        }
    }

    fn step(&mut self, id: u64, input: Input) {
        let mut inputs = VecDeque::from([(id, input)]);
        while let Some((id, input)) = inputs.pop_front() {
            let Some(controller) = self.running.get_mut(&id) else { continue };
            controller.core.step(at(self.ticks * 10), input);
            let mut is_removed = false;
            while let Some(effect) = controller.core.poll_effect() {
                match effect {
                    Effect::Persist(persist) => controller.unsynced.push_back(persist),
                    Effect::SendPeer { to, message } => inputs.push_back((to, Input::Peer { message })),
                    Effect::Removed => is_removed = true,
                    _ => {}
                }
            }
            if is_removed {
                self.running.remove(&id);
            }
        }
    }

    fn sync(&mut self, id: u64) {
        let Some(RestartingController { disk, unsynced, .. }) = self.running.get_mut(&id) else { return };
        let Some(number) = unsynced.back().map(|persist| persist.number) else { return };
        for persist in unsynced.drain(..) {
            disk.hard_state = persist.hard_state.unwrap_or(disk.hard_state);
            disk.entries
                .retain(|entry| persist.entries.first().is_none_or(|first| entry.index < first.index));
            disk.entries.extend(persist.entries);
        }
        self.step(id, Input::Persisted { number });
    }

    fn advance(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.ticks += 1;
            for id in self.founders.clone() {
                if id != self.slow_disk || self.ticks.is_multiple_of(5) {
                    self.sync(id);
                }
                self.step(id, Input::Wake);
            }
        }
    }

    fn leader(&self) -> &Core {
        let mut cores = self.running.values().map(|controller| &controller.core);
        cores.find(|core| core.is_leading()).expect("a controller leads")
    }

    fn send_command(&mut self, command: ClientCommand) {
        self.step(self.leader().id().0, Input::Client { token: ClientToken(0), key: None, command });
    }
}

#[test]
fn a_leader_is_elected_after_a_crash_during_two_removals() {
    for stays in 1..=3 {
        for crash_after in 0..50 {
            let mut group = RestartingGroup::of(&[1, 2, 3]);
            group.slow_disk = stays;
            for id in (1..=3).filter(|id| *id != stays) {
                group.send_command(ClientCommand::RemoveController { id: ControllerId(id) });
            }
            group.advance(crash_after);
            group.restart(stays);
            group.advance(300);
            let has_leader = group.running.values().any(|controller| controller.core.is_leading());
            assert!(has_leader, "c{stays} has crashed after {crash_after} ticks");
        }
    }
}

#[test]
fn a_drain_survives_a_rolling_restart_and_a_full_one_only_if_persistent() {
    for persists in [false, true] {
        let mut group = RestartingGroup::of(&[1, 2, 3]);
        group.send_command(ClientCommand::SetDrain(Some(ClusterDrain { force: false, persists })));
        group.advance(10);
        // After its own restart, this leader can learn only from the other voters that the cluster kept running.
        let first = group.leader().id().0;
        let term = group.leader().term();
        group.restart(first);
        let elect = PeerMessage {
            to: first,
            from: first % 3 + 1,
            term,
            ..leader_message(PeerMessageKind::TimeoutNow)
        };
        group.step(first, Input::Peer { message: Box::new(elect) });
        group.advance(20);
        assert!(group.leader().id().0 == first && group.leader().is_draining());
        for id in 1..=3 {
            group.restart(id);
            group.advance(200);
            assert!(group.leader().is_draining(), "after the restart of c{id}");
        }
        group.step(group.leader().id().0, Input::Drain { force: true });
        for id in 1..=3 {
            group.restart(id);
        }
        group.advance(200);
        assert_eq!(group.leader().is_draining(), persists);
        group.send_command(ClientCommand::SetDrain(None));
        group.advance(10);
        assert!(!group.leader().is_draining());
    }
}
