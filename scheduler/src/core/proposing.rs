//! Turns requests, observations and plans into log entries. One entry of this controller is in flight at a time.

use super::Core;
use crate::command::{ClientCommand, Command, Entry, Observation};
use crate::effect::{Effect, Outcome};
use crate::forecast::Fork;
use crate::ids::{ClientToken, NodeId, PoolId, RequestKey};
use crate::mutants::{self, Mutant};
use crate::plan::{self, PlanInput};
use crate::refusal::Refusal;
use crate::state::nodes::Node;
use crate::stored;
use std::collections::BTreeSet;

/// The maximum backlog of commands, in log entries, beyond which requests are refused. Clients retry slow requests, and
/// an unbounded queue would hold the duplicates long after the overload has ended.
const BACKLOG_ENTRIES: usize = 256;

impl Core {
    pub(crate) fn handle_client_command(
        &mut self,
        token: ClientToken,
        key: Option<RequestKey>,
        command: ClientCommand,
    ) {
        let submits = command.submission().is_some();
        let command = match &self.pressure {
            _ if self.leading.is_none() => Err(Refusal::NotLeader),
            Some(reason) if submits => Err(Refusal::Unavailable(reason.clone())),
            _ if self.waiting.len() / BACKLOG_ENTRIES >= self.limits.commands_per_entry => {
                Err(Refusal::Unavailable("the leader has too many requests; try again".to_owned()))
            }
            _ => self.readable_by_all(command),
        };
        let command = command.and_then(|command| self.check_joining(command));
        let command = command.and_then(|command| self.check_end_of_renewal(command));
        let command = command.and_then(|command| self.check_extension(command));
        match command {
            Ok(command) => self.waiting.push_back((Command::Client { key, command }, Some(token))),
            Err(refusal) => self.effects.push_back(Effect::Reply { token, result: Err(refusal) }),
        }
    }

    /// Refuses a command that joins a machine under the name of another, connected machine. Other commands are returned
    /// unchanged.
    ///
    /// The check is made here because only the leader knows which machines are connected.
    fn check_joining(&self, command: ClientCommand) -> Result<ClientCommand, Refusal> {
        let ClientCommand::JoinMachine(joining) = command.bare() else { return Ok(command) };
        let machines = self.state.machines();
        let is_connected = |node: &NodeId| {
            let is_up = self.state.node(*node).is_some_and(Node::is_up);
            is_up && !self.watch.silent().contains(node)
        };
        let is_other = |node: &NodeId| machines.node(*node).is_some_and(|machine| machine.key != joining.key);
        let others = machines.nodes_with_name(&joining.name);
        if others.iter().any(|node| is_other(node) && is_connected(node)) {
            Err(Refusal::MachineConnected(joining.name.clone()))
        } else {
            Ok(command)
        }
    }

    /// Refuses a user's command that gives a running run time which it may not have. The check is made here because
    /// reservations are not in the state.
    fn check_extension(&self, command: ClientCommand) -> Result<ClientCommand, Refusal> {
        if let ClientCommand::Requested(request) = &command
            && let ClientCommand::SetRun { workspace, run, settings } = &request.command
            && let Some((id, _)) = self.state.find_run(workspace, run).filter(|_| self.state.has_run_limits())
            && crate::access::principal::covers(&request.by.user, self.state.owner(id))
            && let Some(reason) = Fork::of(self).refuse_extension(id, settings, &request.by.user)
        {
            return Err(Refusal::BadRun { run: run.clone(), reason });
        }
        Ok(command)
    }

    pub(crate) fn observe(&mut self, observation: Observation) {
        if self.leading.is_some() {
            self.waiting.push_back((Command::Observed(observation), None));
        }
    }

    /// Queues a command that the leader itself issues, unless the same command is already queued.
    pub(super) fn enqueue_once(&mut self, command: Command) {
        if !self.waiting.iter().any(|(waiting, _)| *waiting == command) {
            self.waiting.push_back((command, None));
        }
    }

    /// Runs the planner, and proposes one entry if there are commands and none of this controller's entries is in
    /// flight.
    pub(super) fn propose(&mut self) -> bool {
        // Raft rejects proposals during a leadership transfer. The next Raft tick calls this function again.
        if self.leading.is_none() || !self.in_flight.is_empty() || self.consensus.is_transferring() {
            return false;
        }
        let (mut commands, clients) = self.take_waiting();
        // The planner would mistake a jump of the wall clock for spent budget, so skip planning until an entry has
        // adjusted the ledger.
        let is_clock_step = self.state.lags_behind_clock(self.cluster_now(), self.moment.wall);
        if is_clock_step {
            self.mark_all_pools();
        } else {
            commands.extend(self.plan());
        }
        let is_probe = std::mem::take(&mut self.fitness.needs_probe);
        if commands.is_empty() && !is_clock_step && !is_probe && !self.must_store_time() {
            return false;
        }
        let entry = Entry { now: self.cluster_now(), wall: self.moment.wall, commands };
        debug_assert!(entry.now >= self.state.now(), "the cluster's time must not go back");
        match self.consensus.propose(entry.encode()) {
            Ok(index) => {
                let clients =
                    if mutants::is(Mutant::ReplyBeforeCommit) { self.reply_early(clients) } else { clients };
                self.in_flight.insert((index, self.consensus.term()), clients);
                self.note_losses(&entry.commands);
                true
            }
            Err(_) => {
                self.undo_proposal(entry.commands, clients);
                false
            }
        }
    }

    /// Replies before the commit, for the mutant `ReplyBeforeCommit`.
    fn reply_early(&mut self, clients: Vec<(usize, ClientToken)>) -> Vec<(usize, ClientToken)> {
        let done = |(_, token)| Effect::Reply { token, result: Ok(Outcome::Done) };
        self.effects.extend(clients.into_iter().map(done));
        Vec::new()
    }

    /// Undoes a failed proposal: refuses clients, keeps observations for the next entry, and plans again.
    fn undo_proposal(&mut self, commands: Vec<Command>, clients: Vec<(usize, ClientToken)>) {
        let refuse = |(_, token)| Effect::Reply { token, result: Err(Refusal::NotLeader) };
        self.effects.extend(clients.into_iter().map(refuse));
        let observed = commands.into_iter().filter(|command| matches!(command, Command::Observed(_)));
        let observed: Vec<Command> = observed.collect();
        for command in observed.into_iter().rev() {
            self.waiting.push_front((command, None));
        }
        self.refresh_planned();
        self.mark_all_pools();
    }

    fn take_waiting(&mut self) -> (Vec<Command>, Vec<(usize, ClientToken)>) {
        let mut commands = Vec::new();
        let mut clients = Vec::new();
        let mut bytes = 0;
        let mut scratch = Vec::new();
        while commands.len() < self.limits.commands_per_entry && bytes < self.limits.bytes_per_entry {
            let Some((command, token)) = self.waiting.pop_front() else {
                break;
            };
            bytes += stored::encoded_size(&command, &mut scratch);
            clients.extend(token.map(|token| (commands.len(), token)));
            commands.push(command);
        }
        (commands, clients)
    }

    fn plan(&mut self) -> Vec<Command> {
        let now = self.cluster_now();
        if self.replan_at.is_some_and(|at| at <= now) {
            self.replan_at = None;
            self.mark_all_pools();
        }
        if !self.index.is_dirty() || self.state.is_standby() {
            return Vec::new();
        }
        let mut dirty: BTreeSet<PoolId> = self.index.take_dirty();
        dirty.append(&mut self.holds);
        let silent = self.watch.silent();
        let state = &self.state;
        let wall = self.moment.wall;
        let drain = self.drain_mode();
        let limits = &self.limits;
        let input = PlanInput { state, now, wall, silent, drain, limits };
        let (plan, taken) = plan::plan_ahead(&input, &mut self.index, &dirty);
        self.planned = taken;
        self.holds = plan.holds;
        for pool in plan.unfinished {
            self.index.mark_dirty(pool);
        }
        // Bookings and earliest start times use the wall clock, which can jump at any time, so replan periodically.
        let is_timed = state.has_upcoming_bookings(wall) || state.list_deferred_runs().next().is_some();
        let before_long = (plan.waits || is_timed).then(|| now.after(plan::REPLAN_INTERVAL));
        self.replan_at = [self.replan_at, plan.look_again, before_long].into_iter().flatten().min();
        let requests = plan.requests.into_iter().map(|command| Command::Client { key: None, command });
        plan.commands.into_iter().map(Command::Plan).chain(requests).collect()
    }
}
