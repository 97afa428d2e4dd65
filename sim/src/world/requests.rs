//! Simulates the requests of clients. Each request is retried with the same key, also at other controllers, until it
//! gets a response.

use super::SimulatedWorld;
use crate::checkers::replication::acknowledged_is_visible::{self, is_undecided};
use crate::client_request::ClientRequest;
use crate::controller::{SimulatedController, Status};
use crate::coverage::Mark;
use crate::events::{Call, CallKind, ClusterEvent, CommandResponse, RequestStep, ToController};
use crate::faults::FaultKind;
use crate::network::SimulatedHost;
use crate::workload::ClientAction;
use tidegate_scheduler::booking::{BookedResources, Booking, BookingCommand};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::{ClientToken, ControllerId};
use tidegate_scheduler::{Input, Outcome, Refusal};
use tidegate_sim_base::Micros;

/// The time for which a client waits for a response before it retries the request.
const TIMEOUT: Micros = Micros::millis(2500);

/// The ID of the client that reads continuously.
const WATCHER: u64 = 98;

impl SimulatedWorld {
    /// Sends the planned request with index `at`, and schedules the next one.
    pub(super) fn send_planned(&mut self, at: usize) {
        if let Some(next) = self.planned.get(at + 1) {
            self.engine.at(next.at, ClusterEvent::Planned { at: at + 1 });
        }
        if self.healed {
            return;
        }
        let planned = self.planned[at].clone();
        let adds = |action: &ClientAction| {
            matches!(action, ClientAction::Command { command: ClientCommand::AddController { .. }, .. })
        };
        if adds(&planned.action) && !self.may_add() {
            return;
        }
        if let ClientAction::Command { key, .. } = &planned.action {
            self.commands.insert(*key);
        }
        let what = match planned.action {
            ClientAction::Command { key, command } => CallKind::Command { key, command: Box::new(command) },
            ClientAction::Template { machine, command } => {
                let Some(command) = self.complete_template(&machine, command) else { return };
                CallKind::Command { key: self.draw_key(), command: Box::new(command) }
            }
            ClientAction::Read => CallKind::Read,
            ClientAction::Transfer { dice } => CallKind::Transfer { dice },
            ClientAction::Remove { dice } => match self.pick_removal(dice) {
                Some(command) => CallKind::Command { key: self.draw_key(), command: Box::new(command) },
                None => CallKind::Transfer { dice },
            },
        };
        self.start_request(planned.client, what, None);
    }

    /// Puts a machine's node and a booking's revision into a command. Returns `None` if the machine has not joined.
    fn complete_template(&self, machine: &str, mut command: ClientCommand) -> Option<ClientCommand> {
        let state = self.reference.state();
        let id = *state.machines().nodes_with_name(machine).first()?;
        if let ClientCommand::SetGpuDrain { node, .. } = &mut command {
            *node = id;
        } else if let ClientCommand::Booking(change) = &mut command {
            match &mut **change {
                BookingCommand::Put(Booking { resources: BookedResources::Nodes(nodes), .. }) => {
                    *nodes = [id].into()
                }
                BookingCommand::Extend { workspace, name, revision, .. } => {
                    *revision = state.find_booking(workspace, name)?.revision
                }
                _ => {}
            }
        }
        Some(command)
    }

    /// Sends `ConfirmProgress`, as the server does, for attempts that have progressed beyond the checkpoint at which
    /// they had yielded. Every second run reports no steps, and so gets no confirmation.
    pub(super) fn confirm_progress(&mut self) {
        let attempts = self.reference.state().attempts().filter(|(_, attempt)| {
            attempt.tries.yielded > 0
                && attempt.saved > attempt.placed
                && attempt.slot.run.0.is_multiple_of(2)
        });
        let new: Vec<_> =
            attempts.map(|(fence, _)| fence).filter(|fence| self.confirmed.insert(*fence)).collect();
        new.into_iter().for_each(|fence| self.send_as_operator(ClientCommand::ConfirmProgress { fence }));
    }

    pub(super) fn draw_key(&mut self) -> tidegate_scheduler::ids::RequestKey {
        let mut key = [0; 16];
        key[..8].copy_from_slice(&self.random.next_u64().to_be_bytes());
        key[8..].copy_from_slice(&self.random.next_u64().to_be_bytes());
        tidegate_scheduler::ids::RequestKey(key)
    }

    pub(super) fn start_request(&mut self, client: u64, what: CallKind, replaces: Option<u64>) {
        let number = self.requests.len();
        self.log_line(|| format!("client {client} sends request {number}: {what:?}"));
        self.requests.push(ClientRequest { client, what, attempt: 0, has_response: false, replaces });
        self.step_request(number, RequestStep::Try { attempt: 1 });
    }

    pub(super) fn step_request(&mut self, number: usize, step: RequestStep) {
        match step {
            RequestStep::Try { attempt } => self.try_request(number, attempt),
            RequestStep::TimeOut { attempt } => {
                let request = &self.requests[number];
                if !request.has_response && request.attempt == attempt {
                    self.preferred.remove(&SimulatedHost::Client(request.client));
                    self.try_request(number, attempt + 1);
                }
            }
            RequestStep::Response { attempt, response, by } => {
                self.receive_response(number, attempt, *response, by)
            }
        }
    }

    fn try_request(&mut self, number: usize, attempt: u32) {
        let now = self.now();
        let request = &mut self.requests[number];
        if request.has_response || attempt <= request.attempt {
            return;
        }
        request.attempt = attempt;
        let client = SimulatedHost::Client(request.client);
        let call = Call { request: number, attempt, client, via: None, what: request.what.clone() };
        let to = self.pick_controller(client);
        let time_out = RequestStep::TimeOut { attempt };
        self.engine.after(TIMEOUT, ClusterEvent::Request { number, step: time_out });
        for at in self.network.toss(now, client, SimulatedHost::Controller(to)).into_iter().flatten() {
            let what = ToController::Request { call: Box::new(call.clone()) };
            self.engine.at(at, ClusterEvent::Controller { to, what });
        }
    }

    /// Chooses the controller to which `client` sends its request: the one that last responded, until it fails to
    /// respond, or else a random one.
    fn pick_controller(&mut self, client: SimulatedHost) -> u64 {
        let is_known = |controller: &SimulatedController| {
            !matches!(controller.status, Status::Gone | Status::Refuses(_))
        };
        let there = |id: &u64| self.controllers.get(id).is_some_and(is_known);
        if let Some(last) = self.preferred.get(&client).copied().filter(there) {
            return last;
        }
        let members = self.controllers.iter().filter(|(_, controller)| is_known(controller));
        let known: Vec<u64> = members.map(|(id, _)| *id).collect();
        self.random.pick(&known).copied().unwrap_or(1)
    }

    pub(super) fn watch(&mut self) {
        if !self.healed && self.swarm.mix.watch_every > Micros(0) {
            if self.watched.is_none_or(|number| self.requests[number].has_response) {
                self.watched = Some(self.requests.len());
                self.start_request(WATCHER, CallKind::Read, None);
            }
            self.engine.after(self.swarm.mix.watch_every, ClusterEvent::Watch);
        }
    }

    /// Handles a request at controller `id`, which either responds itself or forwards the request to the leader.
    pub(super) fn handle_call(&mut self, id: u64, call: Call) {
        let now = self.now();
        let Some(core) = self.controllers.get(&id).and_then(|controller| controller.core.as_ref()) else {
            return;
        };
        let leader = core.leader().map(|leader| leader.0).filter(|leader| *leader != id);
        let leads = core.is_leading();
        match &call.what {
            CallKind::Read => {
                let token = self.wait_for(id, call);
                self.step(id, Input::Read { token });
            }
            CallKind::Command { key, command } if leads => {
                let key = Some(*key);
                let command = (**command).clone();
                let token = self.wait_for(id, call);
                self.step(id, Input::Client { token, key, command });
            }
            CallKind::Transfer { dice } if leads => {
                let to = self.transfer_target(*dice);
                self.reply(id, call, Ok(Outcome::Done));
                self.transfer(id, to, false);
            }
            CallKind::Command { .. } | CallKind::Transfer { .. } => {
                match leader.filter(|_| call.via.is_none()) {
                    Some(leader) => {
                        self.coverage.mark(Mark::Forwarded);
                        let call = Box::new(Call { via: Some(id), ..call });
                        for at in self
                            .network
                            .toss(now, SimulatedHost::Controller(id), SimulatedHost::Controller(leader))
                            .into_iter()
                            .flatten()
                        {
                            let what = ToController::Request { call: call.clone() };
                            self.engine.at(at, ClusterEvent::Controller { to: leader, what });
                        }
                    }
                    None => self.reply(id, call, Err(Refusal::NotLeader)),
                }
            }
        }
    }

    /// Registers `call` as pending at controller `id`, and returns the token with which the core will respond.
    fn wait_for(&mut self, id: u64, call: Call) -> ClientToken {
        self.next_token += 1;
        let token = ClientToken(self.next_token);
        if let CallKind::Read = call.what {
            // A read that begins now must show everything that any controller has applied.
            self.read_floors.insert(token, self.reference.index());
        }
        self.calls.insert(token, (call, id));
        token
    }

    pub(super) fn handle_reply(&mut self, id: u64, token: ClientToken, response: CommandResponse) {
        if let Some((call, _)) = self.calls.remove(&token) {
            let core = self.controllers.get(&id).and_then(|controller| controller.core.as_ref());
            if matches!(response, Err(Refusal::Unavailable(_)))
                && core.is_some_and(|core| core.pressure().is_some())
            {
                self.coverage.mark(Mark::FullDisk);
                self.note_fault(FaultKind::FullDisk);
            }
            // `NotUpgraded` is not logged and is valid only at this moment, so check it here. Another copy of the
            // request may arrive after the upgrade.
            let request = &self.requests[call.request];
            if response == Err(Refusal::NotUpgraded)
                && !request.has_response
                && request.attempt == call.attempt
            {
                self.check_response(&call.what, &response);
            }
            self.reply(id, call, response);
        }
    }

    /// Checks and completes the read with `token`, once the core of controller `id` allows it.
    pub(super) fn readable(&mut self, id: u64, token: ClientToken) {
        let Some((call, _)) = self.calls.remove(&token) else { return };
        let floor = self.read_floors.remove(&token).unwrap_or_default();
        let Some(core) = self.controllers.get(&id).and_then(|controller| controller.core.as_ref()) else {
            return;
        };
        if !core.is_leading() {
            self.coverage.mark(Mark::FollowerRead);
        }
        acknowledged_is_visible::read(id, floor, core.state(), &self.reference, &mut self.problems);
        self.reply(id, call, Ok(Outcome::Done));
    }

    /// Sends `response` from controller `id` to the controller that forwarded the request, or else to the client.
    pub(super) fn reply(&mut self, id: u64, call: Call, response: CommandResponse) {
        let now = self.now();
        if let Some(via) = call.via.filter(|via| *via != id) {
            let call = Box::new(Call { via: None, ..call });
            let [first, _] =
                self.network.toss(now, SimulatedHost::Controller(id), SimulatedHost::Controller(via));
            if let Some(at) = first {
                let what = ToController::Response { call, response: Box::new(response) };
                self.engine.at(at, ClusterEvent::Controller { to: via, what });
            }
            return;
        }
        let step =
            |response| RequestStep::Response { attempt: call.attempt, response: Box::new(response), by: id };
        for at in self.network.toss(now, SimulatedHost::Controller(id), call.client).into_iter().flatten() {
            self.engine.at(at, ClusterEvent::Request { number: call.request, step: step(response.clone()) });
        }
    }

    /// Handles the arrival of `response` at the client of request `number`.
    fn receive_response(&mut self, number: usize, attempt: u32, response: CommandResponse, by: u64) {
        let request = &mut self.requests[number];
        let client = SimulatedHost::Client(request.client);
        if is_undecided(&response) {
            self.preferred.remove(&client);
            if matches!(response, Err(Refusal::Uncertain)) {
                self.coverage.mark(Mark::Uncertain);
            }
            if !request.has_response && request.attempt == attempt {
                let pause = Micros::millis(50).after(Micros(self.random.below(400_000)));
                let again = RequestStep::Try { attempt: attempt + 1 };
                self.engine.after(pause, ClusterEvent::Request { number, step: again });
            }
            return;
        }
        // Ignore a `NotUpgraded` response to an earlier attempt, whose connection a real client would have closed. The
        // refusal is not logged, so a later attempt may succeed.
        if response == Err(Refusal::NotUpgraded) && request.attempt != attempt {
            return;
        }
        self.preferred.insert(client, by);
        let is_new = !std::mem::replace(&mut request.has_response, true);
        let what = request.what.clone();
        let replaces = request.replaces;
        self.log.mix(&[number as u64, u64::from(attempt), u64::from(response.is_ok())]);
        self.log_line(|| format!("client gets from controller {by} for request {number}: {response:?}"));
        if response != Err(Refusal::NotUpgraded) {
            self.check_response(&what, &response);
        }
        if let CallKind::Command { command, .. } = what {
            self.record_response(&command, &response);
            if is_new && let Ok(Outcome::Controller { id }) = response {
                self.start_new_controller(id.0, replaces);
            }
        }
    }

    fn check_response(&mut self, what: &CallKind, response: &CommandResponse) {
        if let CallKind::Command { key, command } = what {
            acknowledged_is_visible::check_reply(
                *key,
                command,
                response,
                &self.reference,
                &mut self.problems,
            );
        }
    }

    fn record_response(&mut self, command: &ClientCommand, response: &CommandResponse) {
        match (command, response) {
            (ClientCommand::Cancel(_), Err(Refusal::AlreadyEnded(_))) => {
                self.coverage.mark(Mark::CancelTooLate)
            }
            (_, Err(Refusal::TooManyRuns { .. })) => {
                self.coverage.mark(Mark::TooManyRuns);
            }
            (_, Err(Refusal::NeverFits { .. } | Refusal::NoMachineFits { .. })) => {
                self.coverage.mark(Mark::NeverFits)
            }
            (_, Err(Refusal::NotInTeam { .. } | Refusal::OtherTeam { .. })) => {
                self.coverage.mark(Mark::TeamRefused)
            }
            (_, Err(Refusal::BookingConflict { .. })) => self.coverage.mark(Mark::BookingRefused),
            (_, Ok(Outcome::Machine { nodes })) => self.start_machine(nodes),
            _ => {}
        }
    }

    fn transfer_target(&mut self, dice: u64) -> Option<ControllerId> {
        let voters = &self.members.voters;
        let picked = voters.get((dice % voters.len().max(1) as u64) as usize).copied();
        picked.filter(|_| dice & (1 << 40) != 0).map(ControllerId)
    }
}
