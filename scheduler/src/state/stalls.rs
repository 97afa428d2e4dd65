//! Tracks which attempts are stalled, and decides when a stall rule stops them.
//!
//! The members of a gang wait for each other, and often only one of them prints output. A gang is therefore stalled
//! only if all its members are, and the stall counts from the latest activity of any member.

use super::State;
use super::runs::Attempt;
use crate::duration;
use crate::ids::{Fence, NodeId, RunId};
use crate::message::{StopCause, ToWorker};
use crate::mutants::{self, Mutant};
use crate::stall::{SpentTime, StallAction, StallRule, StallRules};
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};

/// The minimum delay between marking a run as stalled and stopping it. The delay leaves time to capture stack traces,
/// since the end of one rank destroys the stacks of the others.
const TIME_FOR_STACKS: Millis = Millis::seconds(10);

/// The cluster times since which an attempt has made no progress, and since which its GPUs have been idle. A field is
/// `None` if its condition does not hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Standstill {
    pub(super) no_progress: Option<Millis>,
    pub(super) idle_gpus: Option<Millis>,
}

/// The current and past stalls of an attempt.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct AttemptStalls {
    /// The stall times in the latest report from the attempt's own agent.
    pub(super) reported: Standstill,
    /// Whether the attempt had made progress before it became inactive.
    pub(super) had_advanced: bool,
    /// The stall times on which the reports for all members of the attempt's gang agree.
    pub(super) confirmed: Standstill,
    /// The cluster time at which the attempt's latest stall was confirmed.
    pub(super) noticed: Millis,
    /// The cluster time at which the attempt's last stall ended, or 0 if none has ended.
    pub(super) resumed: Millis,
    /// The total duration of the stalls that have ended. `past_since_save` is the part of this duration after the last
    /// checkpoint before `resumed`.
    pub(super) past: Millis,
    pub(super) past_since_save: Millis,
    pub(super) stop: Option<StallStop>,
}

/// The decision to stop a stalled attempt. The decision is stored, since the rule may change before the attempt has
/// ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StallStop {
    pub(super) restarts: bool,
    pub(super) reason: String,
}

/// One of a run's two stall rules, together with the start time of the condition that the rule watches.
struct StallCheck {
    /// The rule's key in job and pool files.
    key: &'static str,
    symptom: &'static str,
    rule: Option<StallRule>,
    /// Whether the rule is the job's own, rather than the pool's.
    is_of_job: bool,
    since: Option<Millis>,
    /// The time until which the run may have waited for its children, or `None` if it may still be waiting.
    excused_until: Option<Millis>,
}

/// The time that an attempt has spent stalled.
#[derive(Default)]
pub(super) struct StallLengths {
    pub(super) total: Millis,
    /// The part of `total` that came after the last checkpoint.
    pub(super) since_save: Millis,
}

impl AttemptStalls {
    /// Returns the total duration of all stalls up to `now`, and the part of it after the checkpoint taken at time
    /// `saved`.
    pub(super) fn lengths(&self, saved: Millis, now: Millis) -> StallLengths {
        let started_at = self.confirmed.no_progress.unwrap_or(now).max(self.resumed);
        let past_since_save = if saved < self.resumed { self.past_since_save } else { Millis(0) };
        StallLengths {
            total: self.past.after(now.since(started_at)),
            since_save: past_since_save.after(now.since(started_at.max(saved))),
        }
    }
}

impl State {
    /// Returns the time at which a stalled attempt last made progress, or `None` if the attempt is not stalled.
    pub fn stalled_since(&self, fence: Fence) -> Option<WallMicros> {
        Some(self.wall_of(self.stalls.get(&fence)?.confirmed.no_progress?))
    }

    /// Returns the time since which an attempt's GPUs have been idle, or `None` if they are not reported as idle.
    /// Agents report idle GPUs only once `on_idle_gpus.after` has passed.
    pub fn gpus_idle_since(&self, fence: Fence) -> Option<WallMicros> {
        Some(self.wall_of(self.stalls.get(&fence)?.confirmed.idle_gpus?))
    }

    /// Returns all stalled attempts, each with the time at which it last made progress.
    pub fn stalled_attempts(&self) -> impl Iterator<Item = (Fence, WallMicros)> {
        self.stalls.iter().filter_map(|(fence, _)| Some((fence, self.stalled_since(fence)?)))
    }

    /// Returns the time of a running attempt's last checkpoint and the duration of its stalls up to the cluster time
    /// `now`.
    pub fn spent(&self, fence: Fence, now: Millis) -> SpentTime {
        let Some(attempt) = self.attempt(fence) else { return SpentTime::default() };
        let lengths = self.stalls.get(&fence).map(|stalls| stalls.lengths(attempt.saved, now.max(self.now)));
        let lengths = lengths.unwrap_or_default();
        let saved = attempt.find_stored_save().map(|stored| self.wall_of(stored));
        SpentTime { saved, stalled: lengths.total, stalled_since_save: lengths.since_save }
    }

    fn wall_of(&self, past: Millis) -> WallMicros {
        self.wall.before(self.now.since(past))
    }

    /// Returns the stall rules that apply to a run. Each rule is the run's own if it has one, and otherwise its pool's.
    pub fn stall_rules(&self, run: RunId) -> StallRules {
        let own = self.own_stall_rules(run);
        let pool = self.run(run).and_then(|run| self.pool(run.pool));
        let of_pool = pool.map(|pool| pool.stall_rules).unwrap_or_default();
        StallRules {
            no_progress: own.no_progress.or(of_pool.no_progress),
            idle_gpus: own.idle_gpus.or(of_pool.idle_gpus),
        }
    }

    fn own_stall_rules(&self, run: RunId) -> StallRules {
        self.settings(run).and_then(|settings| settings.stall_rules.as_deref().copied()).unwrap_or_default()
    }

    /// Builds the message that sends the timeouts of a run's stall rules to the agent of attempt `fence`.
    pub(crate) fn stall_times(&self, fence: Fence, run: RunId) -> ToWorker {
        let rules = self.stall_rules(run);
        let time = |rule: Option<StallRule>| rule.map(|rule| rule.after);
        ToWorker::StallTimes { fence, no_progress: time(rules.no_progress), idle_gpus: time(rules.idle_gpus) }
    }

    /// Returns the attempts for which a stall has ever been reported.
    pub(crate) fn attempts_with_stalls(&self) -> impl Iterator<Item = Fence> {
        self.stalls.iter().map(|(fence, _)| fence)
    }

    /// Returns `true` if the latest report from `node` lists a stall for any of its attempts.
    pub(crate) fn has_stalls_on(&self, node: NodeId) -> bool {
        let mut known = self.attempts_on(node).filter_map(|(fence, _)| self.stalls.get(&fence));
        known.any(|stalls| stalls.reported != Standstill::default())
    }

    /// Returns the running members of an attempt's gang in rank order, or only the attempt itself if it is not part of
    /// a gang.
    pub(crate) fn gang_members(&self, fence: Fence) -> impl Iterator<Item = (Fence, &Attempt)> {
        let run = self.attempt(fence).and_then(|attempt| self.run(attempt.slot.run));
        let gang = run.filter(|run| run.gang().is_some());
        let members = gang.into_iter().flat_map(|run| run.elements.placed()).map(|(_, member)| member);
        members
            .chain(gang.is_none().then_some(fence))
            .filter_map(|member| Some((member, self.attempt(member)?)))
    }

    /// Returns the decision to stop an attempt if one of its stall rules is due at `now`, and `None` otherwise. If both
    /// rules are due, `on_stall` takes precedence.
    pub(crate) fn due_stop(&self, fence: Fence, now: Millis) -> Option<StallStop> {
        // If one member of a gang is already stopping, the whole gang restarts anyway.
        if self.gang_members(fence).any(|(_, member)| member.stopping.is_some()) {
            return None;
        }
        let attempt = self.attempt(fence)?;
        let stalls = self.stalls.get(&fence)?;
        // Leave the agent time to capture stack traces, which the stop would destroy.
        if now < stalls.noticed.after(TIME_FOR_STACKS) {
            return None;
        }

        // `rules` are those in force, from the job or else its pool, and `own` only the job's. A parent is excused for the time
        // in which it waited for its children.
        let rules = self.stall_rules(attempt.slot.run);
        let own = self.own_stall_rules(attempt.slot.run);
        let on_stall = StallCheck {
            key: "on_stall",
            symptom: "no progress",
            rule: rules.no_progress,
            is_of_job: own.no_progress.is_some(),
            since: stalls.confirmed.no_progress,
            excused_until: self.children_ended_at(attempt.slot.run),
        };
        let on_idle_gpus = StallCheck {
            key: "on_idle_gpus",
            symptom: "idle GPUs",
            rule: rules.idle_gpus,
            is_of_job: own.idle_gpus.is_some(),
            since: stalls.confirmed.idle_gpus,
            excused_until: self.find_end_of_idle_excuse(attempt.slot.run),
        };

        [on_stall, on_idle_gpus].iter().find_map(|check| self.stop_by_rule(check, attempt, now))
    }

    fn stop_by_rule(&self, check: &StallCheck, attempt: &Attempt, now: Millis) -> Option<StallStop> {
        let rule = check.rule.filter(|rule| rule.action != StallAction::Report)?;

        // Time that a parent may have spent waiting for its children does not count towards the stall.
        let since = check.since?.max(check.excused_until?);
        let lasted = now.since(since);
        if lasted < rule.after && !mutants::is(Mutant::StopStalledEarly) {
            return None;
        }

        let has_restarts_left =
            attempt.tries.stalled < rule.max_restarts || mutants::is(Mutant::RestartStalledForever);
        let wants_restart = rule.action == StallAction::Restart;
        let reason = format!(
            "{} for {} (`{}` of the {}){}",
            check.symptom,
            duration::format_span(lasted.0),
            check.key,
            if check.is_of_job { "job" } else { "pool" },
            if wants_restart && !has_restarts_left { ", and `max_restarts` is reached" } else { "" },
        );
        Some(StallStop { restarts: wants_restart && has_restarts_left, reason })
    }

    /// Returns [`State::children_ended_at`] for idle GPUs. Under a pool's limit, only descendants that use GPUs, or are
    /// ready to, excuse a parent. Any run could otherwise avoid the limit with a child that never starts.
    fn find_end_of_idle_excuse(&self, parent: RunId) -> Option<Millis> {
        if self.find_limits_of(parent).is_none_or(|limits| limits.on_idle_gpus.is_none()) {
            return self.children_ended_at(parent);
        }

        let mut end = Millis(0);
        for (id, run) in self.descendants(parent).into_iter().filter_map(|id| Some((id, self.run(id)?))) {
            if self.pool(run.pool).is_none_or(|pool| run.need.on(pool.capacity()).gpu_milli == 0) {
                continue;
            }

            let counts = run.elements.counts();
            if counts.placed > 0 || (run.startable() > 0 && self.allows_start_after(id, None, &|_| false)) {
                return None;
            }
            let has_run = counts.completed + counts.failed > 0;
            if has_run && let Some(ended) = run.ended {
                end = end.max(ended);
            }
        }
        Some(end)
    }

    /// Returns the time at which the last child of `run` ended, or 0 if the run has no children. Returns `None` while a
    /// child is still open.
    fn children_ended_at(&self, run: RunId) -> Option<Millis> {
        if self.trees.open_children(run) > 0 {
            return None;
        }
        let ends = self.trees.children(run).filter_map(|child| self.run(child)?.ended);
        Some(ends.max().unwrap_or_default())
    }

    pub(super) fn check_stalls(&self, broken: &mut Vec<String>) {
        for (fence, stalls) in self.stalls.iter() {
            let Some(attempt) = self.attempt(fence) else {
                broken.push(format!("attempt {fence} has ended, but its stalls are kept"));
                continue;
            };

            if stalls.stop.is_some() && attempt.stopping.is_none() {
                broken.push(format!("a rule has decided to stop attempt {fence}, but it is not stopping"));
            }
            if stalls.stop.is_none() && attempt.stopping == Some(StopCause::Stalled) {
                broken.push(format!("attempt {fence} is stopping for a stall, but no rule has decided that"));
            }

            let confirmed =
                |member| self.stalls.get(&member).map(|other| other.confirmed).unwrap_or_default();
            if self.gang_members(fence).any(|(member, _)| confirmed(member) != stalls.confirmed) {
                broken.push(format!("attempt {fence} and the rest of its gang have different stalls"));
            }
        }
    }
}
