//! Applies log entries: checks every command against the current state, changes the state, and returns the resulting
//! `Changes`.
//!
//! A command that no longer fits is refused on its own; the other commands of its entry still take effect.

mod accounting;
mod announced_ends;
mod attempt_numbers;
mod audit;
mod authority;
mod bookings;
mod build_tools;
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
pub(crate) mod gpus;
mod guest_terms;
mod isolation;
mod job_defaults;
mod loans;
mod machine_health;
mod machines;
mod moves;
mod observations;
mod outcome;
mod overruns;
mod passing_down;
mod plan;
mod pool_options;
mod rentals;
mod rights;
mod run_changes;
mod serverless;
mod stalls;
mod stops;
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
use crate::state::migration;
use crate::time::Millis;
use std::collections::BTreeSet;

/// The consequences of an applied entry, which the core turns into effects and index updates.
#[derive(Debug, Default)]
pub struct Changes {
    /// Replies to client commands, by position in the entry.
    pub replies: Vec<(usize, Result<Outcome, Refusal>)>,
    /// The events for history, in order.
    pub events: Vec<Event>,
    /// Messages to agents.
    pub sends: Vec<(NodeId, ToWorker)>,
    /// Nodes to create.
    pub provision: Vec<NodeId>,
    /// Nodes to delete.
    pub release: Vec<NodeId>,
    /// The parts of the state for which the index must be updated.
    pub touched: Vec<IndexUpdate>,
    /// The number of attempts that the entry has created.
    attempts: usize,
    /// Ended runs whose dependent runs must still be handled.
    closed: Vec<RunId>,
    /// The nodes on which the entry has given an attempt its notice.
    notified_nodes: BTreeSet<NodeId>,
}

/// A part of the state that the index must read again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexUpdate {
    /// The run's waiting elements changed.
    Run(RunId),
    /// The run's priority, team or demand changed. The second field is its previous demand.
    Settings(RunId, crate::demand::Demand),
    /// The node's phase or free capacity changed.
    Node(NodeId),
    /// The expected end of an attempt in this pool changed, or the attempt started or ended.
    End {
        pool: PoolId,
        fence: Fence,
        /// The previous expected end, or `Millis::NEVER` if there was none.
        before: Millis,
    },
    /// The pool's settings changed.
    Pool(PoolId),
    /// A run of this pool has saved, so it may have become cheap to stop.
    Saved(PoolId),
    /// The order of the pool's runs changed.
    Order(PoolId),
    /// The typical needs that packing uses for the pool changed.
    Packing(PoolId),
    /// The run moved away from this pool.
    Moved(RunId, PoolId),
    /// The number of the workspace's runs changed, or its limits did.
    Workspace(WorkspaceId),
    /// Some account may have free quota again.
    Quota,
    Controllers,
}

/// The context in which one command is applied: its position in the log, its sender, and the changes that it causes.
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

    /// Allocates the fencing number of the next attempt. Returns `None` if the entry has created too many attempts.
    fn fence(&mut self) -> Option<Fence> {
        let position = self.changes.attempts;
        self.changes.attempts += 1;
        if position < Fence::POSITIONS { Some(Fence::new(self.index, position)) } else { None }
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
    /// Applies `entry`, and returns the resulting changes. `index` must directly follow the index of the last applied
    /// entry.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> Changes {
        debug_assert_eq!(index, self.applied + 1, "entries are applied in order, each once");
        self.applied = index;
        // Bookings and budgets count the time since the previous entry, so they need the clocks before these are set.
        self.count_time_until(entry.now, entry.wall);
        self.set_clocks(entry.now, entry.wall);

        // Replies are stored by idempotency key. Drop the old ones, and make room for those of this entry.
        let keyed = |command: &&Command| matches!(command, Command::Client { key: Some(_), .. });
        self.keys.expire(self.now, entry.commands.iter().filter(keyed).count());

        let mut changes = Changes::default();
        for (position, command) in entry.commands.iter().enumerate() {
            let touched_before = changes.touched.len();
            let events_before = changes.events.len();
            let mut context = ApplyContext { index, changes: &mut changes, wall: entry.wall, by: None };
            match command {
                Command::Client { key, command } => {
                    let result = self.apply_requested(*key, command, &mut context);
                    context.changes.replies.push((position, result));
                }
                Command::Plan(command) => {
                    if !self.apply_plan(command, &mut context) {
                        // The planner gets no reply, so its refused commands are only counted.
                        self.refused += 1;
                    }
                }
                Command::Observed(observation) => self.apply_observed(observation, &mut context),
            }

            // The next command must see the consequences of this one: runs that waited for it are released or cancelled,
            // notifications are queued, and quotas count the runs that are queued now.
            self.settle_milestones(events_before, &mut context);
            self.settle_dependents(&mut context);
            self.announce_events(&changes.events[events_before..]);
            self.count_queue_changes(&changes.touched[touched_before..]);
        }

        // Waiting runs for which a GPU is optional ask for one only while they can expect one, which this entry may have
        // changed.
        let mut context = ApplyContext { index, changes: &mut changes, wall: entry.wall, by: None };
        self.settle_optional_gpus(&mut context);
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

    /// Applies a client's command with an optional idempotency key. A request whose key is already known gets the same
    /// reply as before, and is not applied again.
    fn apply_keyed(
        &mut self,
        key: Option<RequestKey>,
        command: &ClientCommand,
        context: &mut ApplyContext<'_>,
    ) -> Result<Outcome, Refusal> {
        let Some(key) = key else { return self.apply_client(command, context) };

        let is_submission = matches!(command, ClientCommand::Submit(_) | ClientCommand::BareSubmit(_));
        let is_tagged =
            idempotency_keys::identifies_submission(key) && self.has_reached(migration::KEYED_SUBMISSIONS);

        // Most submissions need no idempotency key, because the run's name serves as one.
        if is_submission && !is_tagged {
            return self.apply_client(command, context);
        }

        // The repetition of a submission with a tagged key has another name, so its content must not count.
        let digest = if is_submission { 0 } else { idempotency_keys::digest(command) };
        if let Some(known) = self.keys.answer(key, digest) {
            return known;
        }

        let result = self.apply_client(command, context);
        self.keys.remember(key, digest, self.now, result.clone());
        result
    }

    /// Advances the applied index past an entry without commands, such as a membership change.
    pub fn skip(&mut self, index: u64) {
        debug_assert_eq!(index, self.applied + 1);
        self.applied = index;
    }
}
