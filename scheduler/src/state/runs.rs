//! Runs, and the attempts of their elements.

mod prerequisites;

pub use super::saves::Checkpoint;
use crate::command::{DependsOn, OnDisconnect};
use crate::demand::{Demand, rounded};
use crate::event::Ending;
use crate::gpus::Devices;
use crate::ids::{ContentId, FNV_OFFSET, NodeId, PoolId, RunId, Slot, WorkspaceId, fnv1a};
use crate::job::ResumeFrom;
use crate::limits::agreed;
use crate::message::{ResumeOrder, StopCause};
use crate::mutants::{self, Mutant};
use crate::page_map::PageMap;
pub use crate::policy::Band;
use crate::policy::{Gang, Topology};
use crate::resources::{Need, Resources};
use crate::state::elastic::ElasticRun;
use crate::state::elements::{Elements, Tries};
use crate::state::failures::PastAttempts;
use crate::state::loans::Loan;
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A run in the state: the unit of work that a client submits. It has one element, or several if it is an array or a
/// gang.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Run {
    pub name: Box<str>,
    pub workspace: WorkspaceId,
    /// The pool that the run is queued for, or [`PoolId::NONE`] if the run is never placed.
    pub pool: PoolId,
    /// The resources that each element needs.
    pub need: Need,
    /// The run's priority. Higher values start first.
    pub priority: u8,
    /// The run's current band. It starts as the band of `priority`, and rises after each day of waiting.
    pub band: Band,
    /// The time at which the run was submitted, or its last prerequisite ended.
    pub queued: Millis,
    /// The start of the current wait: the time at which an element last started or stopped, or the run was promoted to
    /// its band.
    pub waits_since: Millis,
    /// The number of prerequisites that have not ended.
    pub pending: u32,
    /// Rarely used settings and state; `None` for most runs.
    pub terms: Option<Box<RunExtras>>,
    /// The maximum number of times that an element is retried after its program fails.
    pub retries: u16,
    /// What an agent does with the run when it loses contact with the controllers.
    pub on_disconnect: OnDisconnect,
    /// The time between SIGTERM and SIGKILL when the run is stopped.
    pub grace: Millis,
    /// The digest of the run's specification.
    pub digest: ContentId,
    pub submitted: WallMicros,
    /// The time at which the run's last element or last child ended, or `None` if the run has not ended.
    pub ended: Option<Millis>,
    /// Whether the whole run has been cancelled.
    pub cancel_requested: bool,
    pub elements: Elements,
}

/// Rarely used settings of a run, and the state that belongs to them.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct RunExtras {
    pub team: Option<Box<str>>,
    /// Prerequisites, including those that have ended.
    pub after: Vec<(RunId, DependsOn)>,
    /// The maximum number of elements that run at the same time, or `None` for no limit.
    pub max_concurrent: Option<u32>,
    /// If set, the elements form a gang: all of them start at once, or none does.
    pub gang: Option<Gang>,
    /// Set while a gang is stopping for a restart. It holds the attempt counters with which all members are requeued.
    pub restart: Option<Tries>,
    /// The expected duration of one element, if known.
    pub expected_time: Option<Millis>,
    /// Whether the run is never stopped for another run.
    pub protected: bool,
    /// The number of evictions after which the run moves to a dedicated pool.
    pub dedicated_after: Option<u16>,
    /// The time that the run may take, counted from `queued`.
    pub deadline: Option<Millis>,
    /// The amount of work time that the first element has saved in checkpoints.
    pub worked: Millis,
    /// The low-priority pool that the run left for a dedicated one. The run returns there when it is ahead of its
    /// deadline.
    pub cheaper: Option<PoolId>,
    /// The number of consecutive times that the run's gang did not get all its nodes.
    pub incomplete: u32,
    /// The earliest time at which nodes may be requested for the run's gang again.
    pub gang_at: Millis,
    /// The pool that the run left last.
    pub moved_from: Option<PoolId>,
    /// The newest checkpoint of each element that has one.
    pub checkpoints: BTreeMap<u32, Checkpoint>,
    /// A hash of the labels and the capacity that the run requires of a machine, or 0 if any will do.
    #[serde(default)]
    pub require: u64,
    #[serde(default)]
    pub past: PastAttempts,
    /// Whether the run may be stopped for a booking, because its job allows that or it has a checkpoint.
    #[serde(default)]
    pub may_cross_bookings: bool,
    /// The run's earliest start time. `None` if it has none, or once that time has been reached.
    #[serde(default)]
    pub begin: Option<WallMicros>,
    /// The predicted duration of one element, in a pool that backfills by predictions. This is not an upper bound.
    #[serde(default)]
    pub predicted_time: Option<Millis>,
    #[serde(default)]
    pub service: RunService,
    /// The range of an elastic gang, or `None` if the run has a fixed size.
    #[serde(default)]
    pub elastic: Option<Box<ElasticRun>>,
    /// The time limit, if backfill plans with it because the owner has recently exceeded an expected time.
    #[serde(default)]
    pub backfill_time: Option<Millis>,
    /// In a pool with `short_first`, the predicted duration by which the run is ranked. It is `Millis::NEVER` if the
    /// owner has no history there.
    #[serde(default)]
    pub ranking_time: Option<Millis>,
    /// Whether an operator has given the run a team that its owner could not have chosen.
    #[serde(default)]
    pub is_team_assigned: bool,
    /// Whether an attempt has [shown](crate::command::ClientCommand::ConfirmProgress) that the program resumes.
    #[serde(default)]
    pub has_resumed: bool,
    /// The time between the last two saves of an attempt, or from its start to its only save.
    #[serde(default)]
    pub save_interval: Option<Millis>,
    /// What each merged element saves until it next stops, in millionths of a US dollar an hour.
    #[serde(default)]
    pub merged: BTreeMap<u32, u64>,
}

/// The time that a run has had in attempts that were interrupted. It is counted only in pools that yield or predict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunService {
    /// The total time of an element's interrupted attempts. For an array it is the mean over all elements.
    pub served: Millis,
    /// The service level: 0 until the run has had its pool's `yield_after`, and one more each time that `served` has
    /// doubled. A run yields only to runs of a lower level, so two long runs change places ever more rarely.
    pub level: u8,
    /// The time at which the run yielded, or `None` once it has started again.
    pub yielded_at: Option<Millis>,
    /// The total time that the run has waited after its earlier yields.
    pub setback: Millis,
}

impl RunService {
    /// Returns the level that counts while the run waits. It is 0 for a run that is set back, so that any long run
    /// yields to it.
    pub(crate) fn find_waiting_level(&self, now: Millis) -> u8 {
        if self.is_set_back(now) { 0 } else { self.level }
    }

    /// Returns whether the run's total wait after its yields has reached `agreed::MAX_SETBACK`.
    pub fn is_set_back(&self, now: Millis) -> bool {
        self.setback.after(now.since(self.yielded_at.unwrap_or(now))) >= agreed::MAX_SETBACK
    }
}

/// Returns the [level](RunService::level) of a run that has had the execution time `served` in a pool whose
/// `yield_after` is `share`.
pub fn find_service_level(served: Millis, share: Millis) -> u8 {
    (served.0 / share.0.max(1)).checked_ilog2().map_or(0, |doublings| doublings as u8 + 1)
}

impl RunExtras {
    /// Sets the checkpoint from which the element `only` resumes, or every element if that is `None`. The members of a
    /// gang always resume together.
    pub(crate) fn resume_from(&mut self, only: Option<u32>, from: ResumeFrom) {
        for (element, checkpoint) in &mut self.checkpoints {
            if self.gang.is_some() || only.is_none_or(|only| only == *element) {
                checkpoint.resume = from;
            }
        }
    }
}

impl Run {
    /// Returns the run's team for fair share, or an empty string if it has none.
    pub fn team(&self) -> &str {
        self.terms.as_ref().and_then(|extras| extras.team.as_deref()).unwrap_or_default()
    }

    fn prerequisites(&self) -> impl Iterator<Item = RunId> {
        self.terms.iter().flat_map(|extras| &extras.after).map(|(run, _)| *run)
    }

    /// Returns the run's gang settings, or `None` if its elements start one by one.
    pub fn gang(&self) -> Option<Gang> {
        self.terms.as_ref().and_then(|extras| extras.gang)
    }

    /// Returns the number of elements that start together: all of them for a gang, otherwise one.
    pub(crate) fn members(&self) -> u32 {
        if self.gang().is_some() { self.elements.count() } else { 1 }
    }

    /// Returns the nodes on which the run has failed and not succeeded since, or `None` if there are none.
    pub fn failed_on(&self) -> Option<&BTreeSet<NodeId>> {
        Some(&self.terms.as_ref()?.past.failed_on).filter(|nodes| !nodes.is_empty())
    }

    /// Returns `true` if the run was cancelled because it was not needed.
    pub fn is_not_needed(&self) -> bool {
        self.elements.is_not_needed()
    }

    /// Returns `true` if the run's elements are placed on nodes. That is not the case for a parent of steps, or for a
    /// reused step.
    pub fn has_pool(&self) -> bool {
        self.pool != PoolId::NONE
    }

    /// Returns the run's ending, or `None` while an element or a child has not ended.
    pub fn ending(&self) -> Option<Ending> {
        self.ended.and(self.elements.ending())
    }

    /// Returns whether the run ended as `on` requires, or `None` if it has not ended. A run that was not needed does
    /// not count as failed.
    pub fn meets(&self, on: DependsOn) -> Option<bool> {
        let was_skipped = on == DependsOn::Failed && self.is_not_needed();
        self.ending().map(|ending| on.is_met_by(ending) && !was_skipped)
    }

    /// Returns `true` if the run must not be stopped for another run.
    pub fn is_protected(&self) -> bool {
        self.terms.as_ref().is_some_and(|extras| extras.protected)
    }

    /// Returns `true` if a waiting element has been evicted at least `dedicated_after` times.
    pub fn is_tired(&self) -> bool {
        let max = self.terms.as_ref().and_then(|extras| extras.dedicated_after);
        max.is_some_and(|max| self.elements.most_evicted() >= max)
    }

    /// Backs off after a gang failed to get all its nodes. Nodes that are released together count as one failure.
    pub fn delay_gang(&mut self, now: Millis, max: Millis) {
        if let Some(extras) = self.terms.as_mut().filter(|extras| extras.gang_at <= now) {
            let pause = agreed::gang_pause(extras.incomplete, max);
            extras.gang_at = if mutants::is(Mutant::AskAgainAtOnce) { now } else { now.after(pause) };
            extras.incomplete += 1;
        }
    }

    /// Records that the gang got all its nodes.
    pub fn reset_gang_delay(&mut self) {
        if let Some(extras) = &mut self.terms {
            extras.incomplete = 0;
            extras.gang_at = Millis::default();
        }
    }

    /// Returns the earliest time at which nodes may be requested for the run's gang again.
    pub fn gang_at(&self) -> Millis {
        self.terms.as_ref().map_or(Millis::default(), |extras| extras.gang_at)
    }

    /// Returns `true` if the run has a deadline and has not ended.
    pub fn is_timed(&self) -> bool {
        self.ended.is_none() && self.terms.as_ref().is_some_and(|extras| extras.deadline.is_some())
    }

    /// Returns the expected duration of one element, or `Millis::NEVER` if it is unknown.
    pub fn expected_time(&self) -> Millis {
        self.terms.as_ref().and_then(|extras| extras.expected_time).unwrap_or(Millis::NEVER)
    }

    /// Returns the time with which backfill plans an element: the predicted one, unless the expected one is shorter.
    pub fn planned_time(&self) -> Millis {
        let predicted = self.terms.as_ref().and_then(|extras| extras.predicted_time);
        self.backfill_time().unwrap_or_else(|| self.expected_time().min(predicted.unwrap_or(Millis::NEVER)))
    }

    /// Returns the time that overrides the expected and the predicted time in backfill, if any.
    pub fn backfill_time(&self) -> Option<Millis> {
        self.terms.as_ref()?.backfill_time
    }

    /// Returns the run's earliest start time, or `None` if it has none or that time has been reached.
    pub fn begin(&self) -> Option<WallMicros> {
        self.terms.as_ref()?.begin
    }

    /// Returns whether the run may start on resources that a booking needs before the run ends.
    pub fn may_cross_bookings(&self) -> bool {
        self.terms.as_ref().is_some_and(|extras| extras.may_cross_bookings)
    }

    /// Returns the execution time that the run has had in interrupted attempts, and its service level.
    pub fn service(&self) -> RunService {
        self.terms.as_ref().map(|extras| extras.service).unwrap_or_default()
    }

    /// Returns the duration that is assumed for an element when deciding whether it ends before a booking.
    pub fn assumed_time(&self) -> Millis {
        let time = self.expected_time();
        if time == Millis::NEVER { agreed::ASSUMED_RUN_TIME } else { rounded(time) }
    }

    /// Returns the minimum time by which a run that crosses a booking must start ahead of that booking, so that its
    /// stop notice is not due immediately.
    pub(crate) fn crossing_lead(&self) -> Millis {
        rounded(self.grace.after(Millis::seconds(1)))
    }

    /// Returns the run's `Demand` on its pool.
    pub fn demand(&self) -> Demand {
        let may_cross = self.may_cross_bookings();
        let lead = self.assumed_time();
        Demand {
            need: self.need,
            members: if self.gang().is_some() { self.submitted_count() } else { 1 },
            topology: self.gang().map_or(Topology::Any, |gang| gang.topology),
            time: rounded(self.planned_time()),
            require: self.terms.as_ref().map_or(0, |extras| extras.require),
            lead: if may_cross { lead.min(self.crossing_lead()) } else { lead },
            may_cross,
            service_level: self.service().level,
        }
    }

    /// Returns the checkpoint that `element` continues from, if there is one. A gang member without its own checkpoint
    /// uses that of the first member.
    pub fn checkpoint(&self, element: u32) -> Option<ContentId> {
        let kept = &self.terms.as_ref()?.checkpoints;
        let may_use_first = self.gang().is_some() && !mutants::is(Mutant::LoneCheckpoint);
        let of_first = || if may_use_first { kept.get(&0) } else { None };
        let found = kept.get(&element).or_else(of_first);
        found.map(|checkpoint| checkpoint.content)
    }

    /// Returns the instructions with which `element` resumes. In a gang, a new checkpoint of any member ends a client's
    /// choice of checkpoint for all members.
    pub(crate) fn resume_order(&self, element: u32) -> ResumeOrder {
        let Some(kept) = self.terms.as_ref().map(|extras| &extras.checkpoints) else {
            return ResumeOrder::default();
        };

        let (deciding, members) = if self.gang().is_some() {
            let members = kept.iter().map(|(rank, checkpoint)| (*rank, checkpoint.content));
            (kept.values().max_by_key(|checkpoint| checkpoint.fence), members.collect())
        } else {
            (kept.get(&element), Vec::new())
        };
        ResumeOrder { from: deciding.map(|checkpoint| checkpoint.resume).unwrap_or_default(), members }
    }

    /// Returns the number of elements that may start now.
    pub fn startable(&self) -> u32 {
        let is_held = self.elements.is_held() && !mutants::is(Mutant::StartHeld);
        if !self.has_pool() || is_held || self.begin().is_some() {
            return 0;
        }

        let counts = self.elements.counts();
        if self.gang().is_some() {
            let whole = counts.waiting == self.elements.count() && self.pending == 0;
            return if whole || mutants::is(Mutant::PartialGang) { counts.waiting } else { 0 };
        }

        let max = self.terms.as_ref().and_then(|extras| extras.max_concurrent).unwrap_or(u32::MAX);
        let max = max.saturating_add(u32::from(mutants::is(Mutant::OneMoreAtOnce)));
        if self.pending > 0 { 0 } else { counts.waiting.min(max.saturating_sub(counts.placed)) }
    }
}

/// One attempt to execute an element on a node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Attempt {
    pub slot: Slot,
    pub node: NodeId,
    /// The resources that the attempt takes from its node.
    pub resources: Resources,
    /// The attempt's GPUs on the node.
    pub devices: Devices,
    /// The counts of the element's earlier attempts.
    pub tries: Tries,
    pub placed: Millis,
    /// The expected or predicted end of the attempt, or `Millis::NEVER` if it is unknown.
    pub until: Millis,
    /// The time of the attempt's last checkpoint, or of its placement if it has none. Work since this time is lost if
    /// the attempt stops.
    pub saved: Millis,
    /// The reason for which the attempt was requested to stop, or `None` if it was not.
    pub stopping: Option<StopCause>,
    /// The loan, if the attempt runs on the resources of waiting attempts. `resources` and `devices` are then only the
    /// part that it has not borrowed.
    #[serde(default)]
    pub loan: Option<Box<Loan>>,
    /// The end that follows from the run's expected time, if `until` is only a prediction.
    #[serde(default)]
    pub stated_until: Option<Millis>,
    /// The time of a save that the node is still uploading.
    #[serde(default)]
    pub captured: Option<Millis>,
    /// Whether an operator has ended the grace period.
    #[serde(default)]
    pub is_killed: bool,
    /// The time at which the last save was stored, if the node has given that save an earlier time.
    #[serde(default)]
    pub stored: Option<Millis>,
}

impl Attempt {
    /// Returns the attempt's expected end without regard to predictions, or `Millis::NEVER` if it is unknown.
    pub fn stated_end(&self) -> Millis {
        self.stated_until.unwrap_or(self.until)
    }

    /// Returns the resources that the attempt may use on its node, including those that it has borrowed.
    pub fn granted(&self) -> Resources {
        self.loan.as_ref().map_or(self.resources, |loan| loan.resources)
    }

    /// Returns the GPUs that the attempt may use, including those that it has borrowed.
    pub fn granted_devices(&self) -> Devices {
        self.loan.as_ref().map_or(self.devices, |loan| loan.devices)
    }
}

/// The table of all runs, indexed by id and by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredRuns")]
pub struct Runs {
    next: u64,
    by_id: PageMap<RunId, Run>,
    by_name: PageMap<(u64, RunId), ()>,
    /// The ended runs that are still in the state, ordered by the time of their end.
    ended: PageMap<(Millis, RunId), ()>,
    /// Pairs of a prerequisite and a run that names it, whether or not they have ended. Derived from the runs.
    #[serde(skip)]
    by_prerequisite: PageMap<(RunId, RunId), ()>,
}

/// The fields of [`Runs`] that a snapshot contains.
#[derive(Deserialize)]
#[serde(rename = "Runs")]
struct StoredRuns {
    next: u64,
    by_id: PageMap<RunId, Run>,
    by_name: PageMap<(u64, RunId), ()>,
    ended: PageMap<(Millis, RunId), ()>,
}

impl From<StoredRuns> for Runs {
    fn from(StoredRuns { next, by_id, by_name, ended }: StoredRuns) -> Runs {
        let by_prerequisite = index_prerequisites(&by_id);
        Runs { next, by_id, by_name, ended, by_prerequisite }
    }
}

fn index_prerequisites(runs: &PageMap<RunId, Run>) -> PageMap<(RunId, RunId), ()> {
    let mut pairs = PageMap::default();
    for (id, run) in runs.iter() {
        for prerequisite in run.prerequisites() {
            pairs.insert((prerequisite, id), ());
        }
    }
    pairs
}

impl Runs {
    /// Returns the id of the run that was submitted last.
    pub(super) fn newest(&self) -> RunId {
        RunId(self.next)
    }

    /// Returns the run with the id `run`, or `None` if it is not in the table.
    pub fn get(&self, run: RunId) -> Option<&Run> {
        self.by_id.get(&run)
    }

    /// Returns a mutable reference to the run with the id `run`, or `None` if it is not in the table.
    pub fn get_mut(&mut self, run: RunId) -> Option<&mut Run> {
        self.by_id.get_mut(&run)
    }

    /// Returns the run called `name` in `workspace`, with its id, or `None` if there is none.
    pub fn find(&self, workspace: WorkspaceId, name: &str) -> Option<(RunId, &Run)> {
        let hash = name_hash(workspace, name);
        self.by_name
            .range((hash, RunId(0))..=(hash, RunId(u64::MAX)))
            .filter_map(|((_, id), ())| Some((id, self.by_id.get(&id)?)))
            .find(|(_, run)| run.workspace == workspace && &*run.name == name)
    }

    /// Adds a new run, and returns its id.
    pub fn add(&mut self, run: Run) -> RunId {
        self.next += 1;
        let id = RunId(self.next);
        self.by_name.insert((name_hash(run.workspace, &run.name), id), ());
        for prerequisite in run.prerequisites() {
            self.by_prerequisite.insert((prerequisite, id), ());
        }
        self.by_id.insert(id, run);
        id
    }

    /// Removes the run `id` and returns it. Returns `None`, and changes nothing, if the run does not exist or has not
    /// ended.
    pub fn forget(&mut self, id: RunId) -> Option<Run> {
        let ended = self.get(id)?.ended?;
        let run = self.by_id.remove(&id)?;
        self.by_name.remove(&(name_hash(run.workspace, &run.name), id));
        self.ended.remove(&(ended, id));
        for prerequisite in run.prerequisites() {
            self.by_prerequisite.remove(&(prerequisite, id));
        }
        Some(run)
    }

    /// Returns the runs that depend on `prerequisite`, including those that no longer wait for it.
    pub(crate) fn successors(&self, prerequisite: RunId) -> impl Iterator<Item = (RunId, &Run)> {
        let pairs = self.by_prerequisite.range((prerequisite, RunId(0))..=(prerequisite, RunId(u64::MAX)));
        pairs.filter_map(|((_, id), ())| Some((id, self.get(id)?)))
    }

    pub(super) fn check_prerequisites(&self, broken: &mut Vec<String>) {
        if self.by_prerequisite != index_prerequisites(&self.by_id) {
            broken.push("the index of prerequisites differs from one that is built from the runs".to_owned());
        }
    }

    /// Sets the time at which the run `id` ended. `None` marks the run as open again.
    pub fn set_ended(&mut self, id: RunId, at: Option<Millis>) {
        if let Some(run) = self.by_id.get_mut(&id) {
            if let Some(before) = std::mem::replace(&mut run.ended, at) {
                self.ended.remove(&(before, id));
            }
            if let Some(at) = at {
                self.ended.insert((at, id), ());
            }
        }
    }

    /// Returns the runs that were cancelled because they depend, directly or indirectly, on the completion of `first`,
    /// in order of submission.
    pub fn canceled_behind(&self, first: RunId) -> impl Iterator<Item = &Run> {
        let mut behind = BTreeMap::new();
        let mut unvisited = vec![first];
        while let Some(prerequisite) = unvisited.pop() {
            let condition = (prerequisite, DependsOn::Completed);
            for (id, run) in self.successors(prerequisite) {
                if run.elements.ending() == Some(Ending::Canceled)
                    && run.terms.as_ref().is_some_and(|extras| extras.after.contains(&condition))
                    && behind.insert(id, run).is_none()
                {
                    unvisited.push(id);
                }
            }
        }
        behind.into_values()
    }

    /// Returns the underlying map of all runs. Like [`PageMap`], this method may change in any version.
    pub fn by_id(&self) -> &PageMap<RunId, Run> {
        &self.by_id
    }

    /// Returns an iterator over all runs, in order of submission.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (RunId, &Run)> {
        self.by_id.iter()
    }

    /// Returns the number of runs in the table, including ended ones.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns `true` if the table contains no run.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Returns the ended runs, each with the time of its end, the earliest first.
    pub fn ended(&self) -> impl DoubleEndedIterator<Item = (Millis, RunId)> {
        self.ended.iter().map(|((at, run), ())| (at, run))
    }

    /// Returns the number of ended runs in the table.
    pub fn count_ended(&self) -> usize {
        self.ended.len()
    }
}

/// Returns the FNV-1a hash of `workspace` and `name`. Every replica and every release must compute the same value.
fn name_hash(workspace: WorkspaceId, name: &str) -> u64 {
    fnv1a(fnv1a(FNV_OFFSET, &workspace.0.to_le_bytes()), name.as_bytes())
}
