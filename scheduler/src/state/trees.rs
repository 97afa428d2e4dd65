//! Tracks the parent-child relationships between runs. A parent never ends before its children.

use super::State;
use super::runs::Run;
use crate::command::{StepRecord, TrialRecord, TrialVerdict};
use crate::ids::{ContentId, RunId};
use crate::job::Ending;
use crate::mutants::{self, Mutant};
use crate::page_map::PageMap;
use crate::tree::ChildState;
use crate::tree::sweep::TrialPhase;
use serde::{Deserialize, Serialize};

/// The parent-child links of all runs, with indexes for looking them up.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Trees {
    links: PageMap<RunId, ParentLink>,
    /// The children, keyed by parent and position. A child that is not a step uses its own run id as its position.
    children: PageMap<(RunId, u64), RunId>,
    /// The number of open children of each parent that has any.
    open: PageMap<RunId, u32>,
    /// The revision of each open parent of steps: the index of the last log entry that may have changed the parent's
    /// next action.
    pub(super) revisions: PageMap<RunId, u64>,
    marked: PageMap<(ContentId, RunId), ()>,
}

/// A child's link to its parent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct ParentLink {
    parent: RunId,
    step: Option<StepRecord>,
}

impl ParentLink {
    fn key(&self, child: RunId) -> (RunId, u64) {
        (self.parent, self.step.as_ref().map_or(child.0, |step| step.position.into()))
    }
}

impl Trees {
    pub(crate) fn is_empty(&self) -> bool {
        self.links.is_empty() && self.revisions.is_empty()
    }

    /// Returns the parent of `run`, or `None` if the run is not a child.
    pub fn parent(&self, run: RunId) -> Option<RunId> {
        self.links.get(&run).map(|link| link.parent)
    }

    /// Returns the ancestors of `run`, from its parent up to the root.
    pub fn ancestors(&self, run: RunId) -> impl Iterator<Item = RunId> + '_ {
        std::iter::successors(self.parent(run), |run| self.parent(*run))
    }

    /// Returns the children of `parent`. Steps are ordered by position, and other children by submission.
    pub fn children(&self, parent: RunId) -> impl Iterator<Item = RunId> + '_ {
        self.children.range((parent, 0)..=(parent, u64::MAX)).map(|(_, child)| *child)
    }

    /// Returns the step of `parent` at `position`, or `None` if that step has not been submitted.
    pub fn step_at(&self, parent: RunId, position: u32) -> Option<RunId> {
        self.children.get(&(parent, position.into())).copied()
    }

    /// Returns the step record of `run`, or `None` if the run is not a step.
    pub fn step(&self, run: RunId) -> Option<&StepRecord> {
        self.links.get(&run)?.step.as_ref()
    }

    /// Returns the trial record of `run`, or `None` if the run is not a trial of a sweep.
    pub fn trial(&self, run: RunId) -> Option<&TrialRecord> {
        self.step(run)?.trial.as_ref()
    }

    /// Sets the verdict of a trial. Does nothing if `run` is not a trial.
    pub(super) fn set_verdict(&mut self, run: RunId, verdict: Option<TrialVerdict>) {
        if let Some(trial) = self.links.get_mut(&run).and_then(|link| link.step.as_mut()?.trial.as_mut()) {
            trial.verdict = verdict;
        }
    }

    /// Returns the number of children of `parent` that have not ended.
    pub fn open_children(&self, parent: RunId) -> u32 {
        self.open.get(&parent).copied().unwrap_or(0)
    }

    /// Returns `true` if any parent of steps has not ended.
    pub fn has_open_parents(&self) -> bool {
        !self.revisions.is_empty()
    }

    /// Returns the open parents of steps, followed by the parents that have open children. A run in both groups appears
    /// twice.
    pub fn open_parents(&self) -> impl Iterator<Item = RunId> + '_ {
        self.revisions.iter().map(|(run, _)| run).chain(self.open.iter().map(|(run, _)| run))
    }

    /// Returns the steps that have `cache_key` among their cache keys, newest first.
    pub fn marked(&self, cache_key: ContentId) -> impl Iterator<Item = RunId> + '_ {
        let before = move |run: u64| {
            let ((found, run), ()) = self.marked.at_or_before((cache_key, RunId(run.checked_sub(1)?)))?;
            (found == cache_key).then_some(run)
        };
        std::iter::successors(before(u64::MAX), move |run| before(run.0))
    }

    pub(super) fn link(&mut self, child: RunId, parent: RunId, step: Option<StepRecord>) {
        for cache_key in step.iter().flat_map(|step| &step.marks) {
            self.marked.insert((*cache_key, child), ());
        }
        debug_assert!(parent < child, "a parent must be older than its child, which rules out cycles");
        let link = ParentLink { parent, step };
        self.children.insert(link.key(child), child);
        self.links.insert(child, link);
        self.open.insert(parent, self.open_children(parent) + 1);
    }

    /// Removes an ended run's link to its parent, and its cache keys.
    pub(super) fn unlink(&mut self, child: RunId) {
        let Some(link) = self.links.remove(&child) else { return };
        self.children.remove(&link.key(child));
        for cache_key in link.step.iter().flat_map(|step| &step.marks) {
            self.marked.remove(&(*cache_key, child));
        }
    }

    /// Records that `run` has ended or, if `is_open` is `true`, has been reopened. Returns the run's parent if the
    /// parent has no open children left.
    pub(super) fn set_open(&mut self, run: RunId, is_open: bool) -> Option<RunId> {
        let parent = self.parent(run)?;
        debug_assert!(is_open || self.open_children(parent) > 0, "{parent} did not count {run} as open");
        let open = self.open_children(parent).saturating_add_signed(if is_open { 1 } else { -1 });
        if open == 0 {
            self.open.remove(&parent);
            Some(parent)
        } else {
            self.open.insert(parent, open);
            None
        }
    }

    /// Sets the revision of `parent` to the log index `entry`, which invalidates pending decisions about the parent's
    /// steps and prompts a new one.
    pub(super) fn revise(&mut self, parent: Option<RunId>, entry: u64) {
        if let Some(revision) = parent.and_then(|parent| self.revisions.get_mut(&parent)) {
            *revision = entry;
        }
    }
}

impl State {
    /// Returns the parent-child links of all runs.
    pub fn trees(&self) -> &Trees {
        &self.trees
    }

    /// Returns `true` if `run` is a parent of steps. A parent of steps is never placed on a node, and its steps
    /// determine when it ends.
    pub fn has_steps(&self, run: RunId) -> bool {
        self.settings(run).is_some_and(|settings| settings.tree.has_steps)
    }

    /// Returns all descendants of `run`, with parents before their children.
    pub fn descendants(&self, run: RunId) -> Vec<RunId> {
        let mut all: Vec<RunId> = self.trees.children(run).collect();
        let mut next = 0;
        while let Some(child) = all.get(next).copied() {
            all.extend(self.trees.children(child));
            next += 1;
        }
        all
    }

    /// Returns the parents whose steps may proceed now, each with its revision. A decision about a parent's steps is
    /// valid until the revision changes.
    pub fn steered_parents(&self) -> impl Iterator<Item = (RunId, u64)> + '_ {
        self.trees.revisions.iter().filter_map(|(run, _)| Some((run, self.steered_revision(run)?)))
    }

    /// Returns the revision of `parent`, or `None` unless its steps may proceed now.
    pub fn steered_revision(&self, parent: RunId) -> Option<u64> {
        let may_go_on = |run: &&Run| {
            run.pending == 0 && run.begin().is_none() && !run.elements.is_held() && run.takes_children()
        };
        self.runs.get(parent).filter(may_go_on)?;
        self.trees.revisions.get(&parent).copied()
    }

    /// Returns the state of the child at each of the first `steps` positions of `parent`.
    pub fn child_states(&self, parent: RunId, steps: usize) -> Vec<ChildState> {
        let state = |position| match self.trees.step_at(parent, position).and_then(|run| self.runs.get(run)) {
            None => ChildState::Absent,
            Some(run) => match run.ending() {
                Some(ending) => ChildState::Ended(ending),
                None if run.cancel_requested => ChildState::Stopping,
                None => ChildState::Open,
            },
        };
        (0..).take(steps).map(state).collect()
    }

    /// Returns the phase and run id of each trial of `sweep`, indexed by position, up to the last submitted trial. The
    /// id is `None` for a trial that has not been submitted.
    pub fn trials(&self, sweep: RunId) -> Vec<(TrialPhase, Option<RunId>)> {
        let mut all = Vec::new();
        for ((_, position), id) in self.trees.children.range((sweep, 0)..=(sweep, u32::MAX.into())) {
            let Some(run) = self.runs.get(*id) else { continue };
            let verdict = || self.trees.trial(*id).and_then(|trial| trial.verdict.as_ref());
            let phase = match run.ending() {
                None if run.cancel_requested => TrialPhase::Stopping,
                None => TrialPhase::Open,
                Some(Ending::Completed) => TrialPhase::Ended(Ending::Completed),
                Some(ending) => match verdict() {
                    Some(TrialVerdict::Again) => TrialPhase::Again,
                    Some(_) => TrialPhase::Stopped,
                    None => TrialPhase::Ended(ending),
                },
            };

            all.resize(position as usize, (TrialPhase::Absent, None));
            all.push((phase, Some(*id)));
        }
        all
    }

    pub(super) fn check_trees(&self, broken: &mut Vec<String>) {
        let is_open = |run: &RunId| self.runs.get(*run).is_some_and(|run| run.ended.is_none());
        for (id, _) in self.runs.iter() {
            let open = self.trees.children(id).filter(is_open).count();
            if open != self.trees.open_children(id) as usize || (open > 0 && !is_open(&id)) {
                broken.push(format!("{id} has ended before its {open} open children, or miscounts them"));
            }
            if self.trees.revisions.contains(&id) != (is_open(&id) && self.has_steps(id)) {
                broken.push(format!("{id} is wrongly listed among the open parents, or is missing there"));
            }
        }

        for (child, link) in self.trees.links.iter() {
            if self.runs.get(child).and(self.runs.get(link.parent)).is_none() {
                broken.push(format!("{child} is a child of {}, but one of them is gone", link.parent));
            }
        }
    }
}

impl Run {
    /// Returns `true` if children may be added to the run: it has not ended, and has neither failed nor been cancelled.
    pub fn takes_children(&self) -> bool {
        let is_stopped =
            self.cancel_requested || self.elements.ending().is_some_and(|ending| ending != Ending::Completed);
        self.ended.is_none() && (!is_stopped || mutants::is(Mutant::ChildAfterCancel))
    }
}
