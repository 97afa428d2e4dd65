//! A single controller with its reconciler, on a disk that never fails.

use crate::clock::{HostClock, TRUE_RATE};
use crate::cloud::Cloud;
use crate::provider::ProviderLoop;
use std::collections::BTreeSet;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::consensus::Restored;
use tidegate_scheduler::ids::{ClientToken, NodeId};
use tidegate_scheduler::message::FromWorker;
use tidegate_scheduler::time::Moment;
use tidegate_scheduler::{Core, Effect, Input, Limits, Loaded, Member, State};
use tidegate_sim_base::Micros;

pub(super) struct RentingController {
    pub(super) clock: HostClock,
    pub(super) provider: ProviderLoop,
    core: Core,
    disk: Restored,
    attached: BTreeSet<NodeId>,
}

fn start(disk: &Restored, moment: Moment) -> Core {
    let member = Member { id: 1, founders: vec![1] };
    Core::new(&member, Loaded::of(State::new()), disk.clone(), Limits::default(), moment)
        .expect("the disk is sound")
}

impl RentingController {
    pub(super) fn new() -> RentingController {
        let clock = HostClock::start(Micros(0), TRUE_RATE);
        let disk = Restored::default();
        let core = start(&disk, clock.moment(Micros(0)));
        let mut controller = RentingController {
            clock,
            provider: ProviderLoop::default(),
            core,
            disk,
            attached: BTreeSet::new(),
        };
        controller.step(Micros(0), Input::Wake);
        controller
    }

    pub(super) fn restart(&mut self, now: Micros) {
        self.clock.restart(now);
        self.core = start(&self.disk, self.clock.moment(now));
        self.provider = ProviderLoop::default();
        self.attached.clear();
    }

    pub(super) fn state(&self) -> &State {
        self.core.state()
    }

    /// Steps the core with `input`, and handles its effects. Agents and the reconciler read the state directly, so only
    /// writes and replies need handling.
    pub(super) fn step(&mut self, now: Micros, input: Input) {
        let moment = self.clock.moment(now);
        self.core.step(moment, input);
        while let Some(effect) = self.core.poll_effect() {
            if let Effect::Persist(persist) = effect {
                self.disk.hard_state = persist.hard_state.unwrap_or(self.disk.hard_state);
                self.disk.entries.extend(persist.entries);
                self.core.step(moment, Input::Persisted { number: persist.number });
            } else if let Effect::Reply { result, .. } = effect {
                result.expect("all requests are valid");
            }
        }
    }

    pub(super) fn request(&mut self, now: Micros, command: ClientCommand) {
        self.step(now, Input::Client { token: ClientToken(0), key: None, command });
    }

    /// Delivers `message` from the agent of `node`, attaching the agent first if necessary.
    pub(super) fn receive(&mut self, now: Micros, node: NodeId, message: FromWorker) {
        if self.attached.insert(node) {
            self.receive(now, node, FromWorker::Attach { incarnation: 1, attempts: Vec::new() });
            self.receive(now, node, FromWorker::Reachable { address: format!("{node}.nodes") });
        }
        self.step(now, Input::Worker { node, message });
    }

    pub(super) fn reconcile(&mut self, now: Micros, cloud: &mut Cloud, problems: &mut Vec<String>) {
        for (node, event) in self.provider.reconcile(now, &self.core, self.core.state(), cloud, problems) {
            self.step(now, Input::Provider { node, event });
        }
    }
}
