//! Decides the next action of a parent run whose children are steps. A driver carries out the action with a
//! [`TreeCommand`](crate::command::TreeCommand).
//!
//! The decision depends only on the graph and the children's current states, so a new leader needs nothing from the
//! previous one.

pub mod stopping;
pub mod sweep;

use crate::job::Ending;
use crate::mutants::{self, Mutant};

/// The state of the child at one position of a parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChildState {
    /// The child has not been submitted.
    Absent,
    Open,
    /// The child has been cancelled, but has not ended yet.
    Stopping,
    Ended(Ending),
}

/// The next action of a parent of steps. Children are identified by their positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TreeAction {
    Submit(Vec<u32>),
    Cancel(Vec<u32>),
    End(Ending),
}

/// The dependency graph of a pipeline's steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepGraph {
    /// For each step, the positions of the steps that must complete before it starts.
    pub needs: Vec<Vec<u32>>,
    /// Whether independent steps continue after a step has failed.
    pub continues: bool,
}

impl StepGraph {
    /// Returns the pipeline's next action, or `None` if there is nothing to do until a child changes state. `children`
    /// holds the state of each step.
    pub fn next(&self, children: &[ChildState]) -> Option<TreeAction> {
        use ChildState::{Absent, Ended, Open, Stopping};
        let has = |state| children.contains(&state);
        let steps_in =
            |wanted| (0..).zip(children).filter(move |(_, state)| **state == wanted).map(|(step, _)| step);
        let is_completed = |step: &u32| match children.get(*step as usize) {
            Some(Ended(Ending::Failed)) => mutants::is(Mutant::StepAfterFailure),
            state => state == Some(&Ended(Ending::Completed)),
        };
        let is_ready =
            |step: &u32| self.needs.get(*step as usize).is_some_and(|needs| needs.iter().all(is_completed));
        let ending = if has(Ended(Ending::Failed)) && !mutants::is(Mutant::HideFailedStep) {
            Ending::Failed
        } else if has(Ended(Ending::Canceled)) {
            Ending::Canceled
        } else {
            Ending::Completed
        };
        if ending == Ending::Completed || self.continues {
            let ready: Vec<u32> = steps_in(Absent).filter(is_ready).collect();
            if !ready.is_empty() {
                return Some(TreeAction::Submit(ready));
            }
        } else if has(Open) {
            return Some(TreeAction::Cancel(steps_in(Open).collect()));
        }
        (!has(Open) && !has(Stopping)).then_some(TreeAction::End(ending))
    }
}
