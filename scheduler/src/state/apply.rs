//! Applies log entries: checks every command against the current state, changes the state, and returns what must
//! follow. A command that no longer fits is refused alone; the others of its entry stand.

mod accounting;
mod attempt_numbers;
mod audit;
mod authority;
mod bookings;
mod claims;
mod client;
mod controllers;
mod cordon;
mod deferral;
mod dependencies;
mod displacement;
mod evictions;
mod failing_nodes;
mod gangs;
mod gpus;
mod job_defaults;
mod loans;
mod machine_health;
mod machines;
mod moves;
mod observations;
mod outcome;
mod passing_down;
mod plan;
mod pool_options;
mod rentals;
mod rights;
mod run_changes;
mod serverless;
mod stalls;
mod submit;
mod trees;
mod unequal_machines;
mod user_changes;

use super::{State, idempotency_keys};
use crate::access::Requester;
use crate::command::{ClientCommand, Command, Entry, Outcome};
use crate::event::{Event, What};
use crate::ids::{Fence, NodeId, PoolId, RequestKey, RunId, WorkspaceId};
use crate::message::ToWorker;
use crate::refusal::Refusal;
use crate::time::Millis;

/// What follows from an applied entry.
#[derive(Debug, Default)]
pub struct Changes {
    /// Replies to client commands, by position in the entry.
    pub replies: Vec<(usize, Result<Outcome, Refusal>)>,
    /// For history, in order.
    pub events: Vec<Event>,
    /// Messages to agents.
    pub sends: Vec<(NodeId, ToWorker)>,
    /// Nodes to create.
    pub provision: Vec<NodeId>,
    /// Nodes to delete.
    pub release: Vec<NodeId>,
    /// What the index must update.
    pub touched: Vec<IndexUpdate>,
    /// How many attempts the entry created.
    attempts: usize,
    /// Ended runs whose dependent runs must still be handled.
    closed: Vec<RunId>,
}

/// A part of the state that the index must read again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexUpdate {
    /// Its waiting elements changed.
    Run(RunId),
    /// Its priority, team or demand changed. It had this demand before.
    Settings(RunId, crate::demand::Demand),
    /// Its phase or free capacity changed.
    Node(NodeId),
    /// The expected end of an attempt in this pool changed, or the attempt started or ended.
    End {
        pool: PoolId,
        fence: Fence,
        /// The expected end until now; `NEVER` if there was none.
        before: Millis,
    },
    /// Its settings changed.
    Pool(PoolId),
    /// The order of its runs changed.
    Order(PoolId),
    /// The usual needs that packing uses changed.
    Packing(PoolId),
    /// The run moved away from this pool.
    Moved(RunId, PoolId),
    /// The number of its runs changed, or its limits.
    Workspace(WorkspaceId),
    /// Some account may have free quota again.
    Quota,
    Controllers,
}

/// The position of a command in the log, and the changes that it causes.
struct ApplyContext<'a> {
    index: u64,
    changes: &'a mut Changes,
    wall: crate::time::WallMicros,
    /// The user who sent the command, if one did.
    by: Option<&'a Requester>,
}

impl ApplyContext<'_> {
    fn user(&self) -> Option<&str> {
        self.by.map(|by| by.user.as_str())
    }

    /// The number of the next attempt; `None` if the entry has created too many.
    fn fence(&mut self) -> Option<Fence> {
        let position = self.changes.attempts;
        self.changes.attempts += 1;
        (position < Fence::POSITIONS).then(|| Fence::new(self.index, position))
    }

    fn event(&mut self, what: What) {
        self.changes.events.push(Event { index: self.index, wall: self.wall, what });
    }

    fn pass_to_history(&mut self, batch: &[u8]) -> Outcome {
        self.event(What::Tracked(batch.to_vec()));
        Outcome::Done
    }

    fn touch(&mut self, touched: IndexUpdate) {
        self.changes.touched.push(touched);
    }

    fn send(&mut self, node: NodeId, message: ToWorker) {
        self.changes.sends.push((node, message));
    }
}

impl State {
    /// Applies the entry at `index`, which must be the next one.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> Changes {
        debug_assert_eq!(index, self.applied + 1, "entries are applied in order, each once");
        self.applied = index;
        self.count_booking_use(entry.wall);
        self.set_clocks(entry.now, entry.wall);
        let keyed = |command: &&Command| matches!(command, Command::Client { key: Some(_), .. });
        self.keys.expire(self.now, entry.commands.iter().filter(keyed).count());
        let mut changes = Changes::default();
        for (position, command) in entry.commands.iter().enumerate() {
            let (touched_before, events_before) = (changes.touched.len(), changes.events.len());
            let mut context = ApplyContext { index, changes: &mut changes, wall: entry.wall, by: None };
            match command {
                Command::Client { key, command } => {
                    let result = self.apply_requested(*key, command, &mut context);
                    context.changes.replies.push((position, result));
                }
                Command::Plan(command) => {
                    if !self.apply_plan(command, &mut context) {
                        self.refused += 1;
                    }
                }
                Command::Observed(observation) => self.apply_observed(observation, &mut context),
            }
            self.settle_milestones(events_before, &mut context);
            self.settle_dependents(&mut context);
            self.count_queue_changes(&changes.touched[touched_before..]);
        }
        changes
    }

    /// Applies a client's command. If a user sent it, checks the user's role first, and writes the audit log.
    fn apply_requested<'a>(
        &mut self,
        key: Option<RequestKey>,
        command: &'a ClientCommand,
        context: &mut ApplyContext<'a>,
    ) -> Result<Outcome, Refusal> {
        let ClientCommand::Requested(request) = command else {
            return self.apply_keyed(key, command, context);
        };
        self.check_right(request)?;
        context.by = Some(&request.by);
        let is_repeated = key.is_some_and(|key| self.keys.is_known(key));
        // Describe the command first, because applying it may remove the node, token or user.
        let described = self.describe(request.command.bare());
        let outcome = self.apply_keyed(key, request.command.bare(), context)?;
        if !is_repeated {
            audit::note(&request.by, described, &outcome, context);
        }
        Ok(outcome)
    }

    /// A request with a known key gets the same reply as before.
    fn apply_keyed(
        &mut self,
        key: Option<RequestKey>,
        command: &ClientCommand,
        context: &mut ApplyContext<'_>,
    ) -> Result<Outcome, Refusal> {
        // Submissions need no key, because the run's name serves as one.
        let Some(key) =
            key.filter(|_| !matches!(command, ClientCommand::Submit(_) | ClientCommand::SubmitJob(_)))
        else {
            return self.apply_client(command, context);
        };
        let digest = idempotency_keys::digest(command);
        if let Some(known) = self.keys.answer(key, digest) {
            return known;
        }
        let result = self.apply_client(command, context);
        self.keys.remember(key, digest, self.now, result.clone());
        result
    }

    /// Passes over an entry without commands, such as a membership change.
    pub fn skip(&mut self, index: u64) {
        debug_assert_eq!(index, self.applied + 1);
        self.applied = index;
    }
}
