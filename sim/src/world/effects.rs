//! Carries out the effects of a core, without making any decision.

use super::SimulatedWorld;
use crate::checkers::replication::promises_are_durable;
use crate::controller::Status;
use crate::coverage::Mark;
use crate::events::{ClusterEvent, ToController};
use crate::network::SimulatedHost;
use crate::provider::ProviderLoop;
use tidegate_scheduler::consensus::PeerMessage;
use tidegate_scheduler::message::ToWorker;
use tidegate_scheduler::{Effect, Input};
use tidegate_sim_base::Micros;

/// Interval at which a provider compares orders with the cloud.
const LOOK_EVERY: Micros = Micros::seconds(1);
/// Mean time until the cloud responds to a call.
const RESPONSE_TIME: Micros = Micros::millis(200);
/// How many old messages are kept to be sent again.
const OLD_MESSAGES: usize = 64;
/// The delay between a change and the provider's next comparison with the cloud.
const LOOK_SOON: Micros = Micros::millis(10);

impl SimulatedWorld {
    pub(super) fn carry_out(&mut self, id: u64, effect: Effect) {
        match effect {
            Effect::Persist(persist) => {
                let Some(controller) = self.controllers.get_mut(&id) else { return };
                let pause = controller.disk.write(persist, &mut controller.random);
                self.schedule_sync(id, pause);
            }
            Effect::SendPeer { to, message } => self.send_peer(id, to, message),
            Effect::SendSnapshot { to, message } => self.send_snapshot(id, to, *message),
            Effect::Lead { term } => self.begin_to_lead(id, term),
            Effect::Follow => {
                self.log_line(|| format!("controller {id} no longer leads"));
                if let Some(controller) = self.controllers.get_mut(&id) {
                    controller.provider = None;
                }
            }
            Effect::Members => self.note_members(id),
            Effect::Installed { index } => {
                self.coverage.mark(Mark::SnapshotInstalled);
                self.log_line(|| format!("controller {id} installs a snapshot up to entry {index}"));
            }
            Effect::Removed => self.handle_removal(id),
            Effect::Unsupported(why) => self.stop_outdated(id, &why),
            Effect::Unreadable { index, reason } => {
                self.problems.push(format!(
                    "entries are readable: controller {id} cannot read entry {index}: {reason}"
                ));
            }
            Effect::Readable { token } => self.readable(id, token),
            Effect::SendWorker { node, message } => {
                if let ToWorker::Acknowledge { fence } = message {
                    let settled = self.reference.settled();
                    promises_are_durable::check_acknowledgement(id, fence, settled, &mut self.problems);
                }
                self.send_worker(id, node, message);
            }
            Effect::Provision { .. } | Effect::Release { .. } => self.run_provider_soon(id),
            Effect::Reply { token, result } => self.handle_reply(id, token, result),
            // `observe` checks events against those of the other controllers.
            Effect::Record(_) => {}
            Effect::Snapshot { point, state } => self.save_snapshot(id, point, &state),
            Effect::Compact { index } => {
                if let Some(controller) = self.controllers.get_mut(&id) {
                    controller.disk.compact(index);
                }
            }
        }
    }

    fn send_peer(&mut self, from: u64, to: u64, message: Box<PeerMessage>) {
        let now = self.now();
        if let Some(sender) = self.controllers.get(&from) {
            promises_are_durable::check_message(sender, &message, &mut self.problems);
        }
        self.remember_message(&message);
        self.note_unreachable(from, to);
        let arrivals = self.network.toss(now, SimulatedHost::Controller(from), SimulatedHost::Controller(to));
        let [first, second] = arrivals;
        if let Some(at) = second {
            let what = ToController::Peer { message: message.clone() };
            self.engine.at(at, ClusterEvent::Controller { to, what });
        }
        if let Some(at) = first {
            self.engine.at(at, ClusterEvent::Controller { to, what: ToController::Peer { message } });
        }
    }

    /// Keeps `message` with a probability of one in a hundred, to replay it later.
    fn remember_message(&mut self, message: &PeerMessage) {
        if self.random.chance(10_000) {
            self.old_messages.push_back(message.clone());
            if self.old_messages.len() > OLD_MESSAGES {
                self.old_messages.pop_front();
            }
        }
    }

    /// If controller `to` is unreachable from `from`, reports that to the core of `from` with a probability of one in
    /// ten, as a driver would now and then.
    fn note_unreachable(&mut self, from: u64, to: u64) {
        let there = self.controllers.get(&to).is_some_and(|controller| controller.status != Status::Down);
        let open = self.network.is_open(SimulatedHost::Controller(from), SimulatedHost::Controller(to));
        if !(there && open) && self.random.chance(100_000) {
            let Some(life) = self.controllers.get(&from).map(|controller| controller.life) else { return };
            let what = ToController::Input { life, input: Box::new(Input::PeerUnreachable { peer: to }) };
            self.engine.after(Micros::millis(2), ClusterEvent::Controller { to: from, what });
        }
    }

    fn begin_to_lead(&mut self, id: u64, term: u64) {
        self.coverage.mark(Mark::Elected);
        self.log_line(|| format!("controller {id} leads in term {term}"));
        let now = self.now();
        self.silence.leads(id, now);
        self.note_transfer(id);
        if let Some(controller) = self.controllers.get_mut(&id) {
            controller.provider = Some(ProviderLoop::default());
        }
        self.run_provider_soon(id);
    }

    fn run_provider_soon(&mut self, id: u64) {
        let Some(controller) = self.controllers.get_mut(&id) else { return };
        if controller.provider.is_some() && !controller.looking {
            controller.looking = true;
            let what = ToController::Look { life: controller.life };
            self.engine.after(LOOK_SOON, ClusterEvent::Controller { to: id, what });
        }
    }

    /// Runs one step of the provider loop of the leader `id`, which compares its orders with the cloud.
    pub(super) fn run_provider(&mut self, id: u64) {
        let now = self.now();
        let Some(controller) = self.controllers.get_mut(&id) else { return };
        controller.looking = false;
        let (Some(provider), Some(core)) = (&mut controller.provider, &controller.core) else { return };
        let events =
            provider.reconcile(now, core, self.reference.state(), &mut self.cloud, &mut self.problems);
        let pause = if provider.has_responses() {
            Micros(LOOK_SOON.0 + self.random.exponential(RESPONSE_TIME.0))
        } else {
            LOOK_EVERY
        };
        let life = controller.life;
        controller.looking = true;
        self.engine.after(pause, ClusterEvent::Controller { to: id, what: ToController::Look { life } });
        self.schedule_cloud();
        for (node, event) in events {
            self.step(id, Input::Provider { node, event });
        }
    }

    /// Marks controller `id` as removed, and schedules the stop of its driver a little later. Until then, inputs still
    /// reach the core.
    fn handle_removal(&mut self, id: u64) {
        self.coverage.mark(Mark::Removed);
        let pause = Micros(self.random.exponential(500_000));
        let Some(controller) = self.controllers.get_mut(&id) else { return };
        controller.removed = true;
        let life = controller.life;
        self.engine.after(pause, ClusterEvent::Stop { controller: id, life });
    }

    /// Stops the removed controller `id` for good, unless it has restarted since `life`.
    pub(super) fn stop(&mut self, id: u64, life: u32) {
        if !self
            .controllers
            .get(&id)
            .is_some_and(|controller| controller.is_there() && controller.life == life)
        {
            return;
        }
        self.crash(id, "because it was removed", None);
        if let Some(controller) = self.controllers.get_mut(&id) {
            controller.status = Status::Gone;
        }
    }
}
