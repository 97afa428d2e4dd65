//! What a simulation must be told: how long events take that the core does not decide.

use crate::command::Entry;
use crate::event::Event;
use crate::ids::{NodeId, PoolId};
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::Attempt;
use crate::time::Millis;

/// How long an attempt usually takes to end after a request to stop.
pub(super) const STOP_TIME: Millis = Millis::seconds(1);
/// How long a node usually takes to be gone after its release.
pub(super) const RELEASE_TIME: Millis = Millis::seconds(5);

/// How long events take that the core does not decide; `None` if they never come, as far as is known.
pub trait DurationModel {
    /// How long a node takes from its request until it is ready.
    fn boots_in(&mut self, state: &State, node: NodeId, pool: &Pool) -> Option<Millis>;

    /// Whether the provider has no VM for a node that was just requested.
    fn is_out_of_stock(&mut self, _state: &State, _node: NodeId, _now: Millis) -> bool {
        false
    }

    /// The domain of a new node; `None` if the provider names none.
    fn domain(&mut self, _state: &State, _node: NodeId, _pool: PoolId) -> Option<String> {
        None
    }

    /// When a node that is ready now will be lost, and how.
    fn lost_in(&mut self, _state: &State, _node: NodeId, _now: Millis) -> Option<(Millis, NodeLoss)> {
        None
    }

    /// How long a node takes to be gone after its release.
    fn gone_in(&self, _node: NodeId) -> Millis {
        RELEASE_TIME
    }

    /// How much longer this attempt runs, counted from `now`: the time in `state` stands still while nothing happens.
    fn ends_in(&mut self, state: &State, attempt: &Attempt, now: Millis) -> Option<Millis>;

    /// Returns when an attempt stores its next checkpoint, counted from `now`. This is called when it starts and after each
    /// checkpoint. A program that saves is assumed to load its checkpoints too.
    fn saves_in(&mut self, _state: &State, _attempt: &Attempt, _now: Millis) -> Option<Millis> {
        None
    }

    /// How long this attempt takes to end after a request to stop, which comes now or came before the simulation began.
    fn stops_in(&mut self, _state: &State, _attempt: &Attempt, _now: Millis) -> Millis {
        STOP_TIME
    }

    /// Called for each event, for models that learn from events or count them.
    fn sees(&mut self, _event: &Event, _now: Millis) {}

    /// Called with each entry before it is applied, for models that keep the log.
    fn applies(&mut self, _entry: &Entry) {}
}

/// How a node is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeLoss {
    /// The provider takes it away.
    Evicted {
        /// How long the node stays after it was told; 0 if it is gone at once.
        notice: Millis,
    },
    /// It breaks, and its runs are lost.
    Failed,
}
