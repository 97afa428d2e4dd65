//! Defines `DurationModel`, which gives a simulation the timing of the events that the core does not decide.

use crate::command::Entry;
use crate::event::Event;
use crate::ids::{NodeId, PoolId};
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::Attempt;
use crate::time::Millis;

/// The default time that an attempt takes to end after a request to stop.
pub(super) const STOP_TIME: Millis = Millis::seconds(1);
/// The default time that a node takes to be gone after its release.
pub(super) const RELEASE_TIME: Millis = Millis::seconds(5);

/// A model of the timing of events that the core does not decide, such as boots and the ends of attempts. A method
/// returns `None` if, as far as is known, the event never happens.
pub trait DurationModel {
    /// Returns the time from the request for `node` until the node is ready.
    fn boots_in(&mut self, state: &State, node: NodeId, pool: &Pool) -> Option<Millis>;

    /// Returns `true` if the provider has no VM for a node that was just requested.
    fn is_out_of_stock(&mut self, _state: &State, _node: NodeId, _now: Millis) -> bool {
        false
    }

    /// Returns the domain of a new node, or `None` if the provider names none.
    fn domain(&mut self, _state: &State, _node: NodeId, _pool: PoolId) -> Option<String> {
        None
    }

    /// Returns the time until a node that has just become ready is lost, and how it is lost.
    fn lost_in(&mut self, _state: &State, _node: NodeId, _now: Millis) -> Option<(Millis, NodeLoss)> {
        None
    }

    /// Returns the time that a node takes to be gone after its release.
    fn gone_in(&self, _node: NodeId) -> Millis {
        RELEASE_TIME
    }

    /// Returns the remaining run time of `attempt`, counted from `now`. `now` is passed separately because the time in
    /// `state` does not advance while nothing happens.
    fn ends_in(&mut self, state: &State, attempt: &Attempt, now: Millis) -> Option<Millis>;

    /// Returns the time from `now` until an attempt stores its next checkpoint. This is called when the attempt starts
    /// and after each checkpoint. A program that saves checkpoints is assumed to load them too.
    fn saves_in(&mut self, _state: &State, _attempt: &Attempt, _now: Millis) -> Option<Millis> {
        None
    }

    /// Returns the time that an attempt takes to end after a request to stop, which is made now or was made before the
    /// simulation started.
    fn stops_in(&mut self, _state: &State, _attempt: &Attempt, _now: Millis) -> Millis {
        STOP_TIME
    }

    /// Observes each event of the simulation, for models that learn from events or count them.
    fn sees(&mut self, _event: &Event, _now: Millis) {}

    /// Observes each entry before it is applied, for models that keep the log.
    fn applies(&mut self, _entry: &Entry) {}
}

/// The way in which a simulated node is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeLoss {
    /// The provider evicts the node.
    Evicted {
        /// The time from the eviction notice until the node is gone, or 0 if it is gone immediately.
        notice: Millis,
    },
    /// The node fails, and its runs are lost.
    Failed,
}
