//! Checks that a run yields only just after a checkpoint, once it has had its turn, to a run that has had less time,
//! and within priorities and shares. A run moves only if it has a checkpoint and a new place. Neither happens more than
//! ten times to an element that shows no progress.
//!
//! `freed_capacity_is_kept` checks that the waiting runs then start, and `guarantees_hold` checks what teams own.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::bookings::list_upcoming;
use crate::naive::demand::NaiveDemand;
use crate::naive::run_quota::NaiveRunQuota;
use crate::naive::shares::NaiveShare;
use std::collections::BTreeMap;
use tidegate_scheduler::command::{ClientCommand, Command, PlanCommand, QueueOrder};
use tidegate_scheduler::event::What;
use tidegate_scheduler::ids::{Fence, RunId, Slot};
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::policy::Band;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::runs::{Attempt, Run};
use tidegate_scheduler::time::Millis;

/// The maximum age of a checkpoint when its attempt yields, for any `yield_after` that is simulated.
const FRESH: Millis = Millis::seconds(2);

/// The title of a guarantee, and a description of how it is violated.
type BrokenPromise = (&'static str, &'static str);

/// Lower and upper bounds on the time for which an element of a run has run in attempts that have ended.
#[derive(Clone, Copy, Default)]
struct ServedTime {
    /// The lower bound, which counts only the attempts that yielded.
    min: Millis,
    max: Millis,
}

#[derive(Default)]
pub(crate) struct YieldsAreJustified {
    /// The time at which each running attempt last stored a checkpoint.
    saved: BTreeMap<Fence, Millis>,
    served: BTreeMap<RunId, ServedTime>,
    /// The number of times that each element has yielded or moved since its progress was last confirmed.
    unconfirmed: BTreeMap<Slot, u16>,
}

/// An attempt that is stopped for a waiting run.
struct StoppedForRun<'a> {
    at: &'a AppliedEntry<'a>,
    pool: &'a Pool,
    fence: Fence,
    attempt: &'a Attempt,
    run: &'a Run,
    by: RunId,
    waiting: &'a Run,
}

impl<'a> StoppedForRun<'a> {
    fn find(at: &'a AppliedEntry<'a>, fence: Fence, by: RunId) -> Option<StoppedForRun<'a>> {
        let attempt = at.before.attempt(fence)?;
        let (run, waiting) = (at.before.run(attempt.slot.run)?, at.before.run(by)?);
        Some(StoppedForRun { at, pool: at.before.pool(run.pool)?, fence, attempt, run, by, waiting })
    }

    /// Returns the reason why the attempt may neither yield nor move, or `None` if it may.
    fn find_protection(&self) -> Option<&'static str> {
        let (state, id, now) = (self.at.before, self.attempt.slot.run, self.at.after.now());
        let is_sheltered = |wall| {
            list_upcoming(state, wall, &[])
                .iter()
                .any(|booking| booking.shelters(id, self.attempt.node, self.attempt.devices))
        };
        let cases = [
            (self.run.is_protected(), "it is not preemptible"),
            (
                state.settings(id).is_some_and(|job| job.is_session || job.is_service),
                "it is a session or a service",
            ),
            (self.run.terms.as_ref().is_some_and(|extras| extras.deadline.is_some()), "it has a deadline"),
            (
                now < self.attempt.placed.after(self.pool.settings.policy.min_run_time),
                "it has only just started",
            ),
            (self.run.priority > self.waiting.priority, "it has the higher priority"),
            (is_sheltered(self.at.after.wall()), "it runs in its own booking"),
        ];
        cases.into_iter().find(|(applies, _)| *applies).map(|(_, why)| why)
    }

    /// Returns whether the waiting run's team or owner would get a larger share than the victim's has, if shares apply
    /// between the two runs.
    fn exceeds_share(&self, coverage: &mut Coverage) -> bool {
        let (state, pool, now) = (self.at.before, self.pool, self.at.after.now());
        let (teams, users) = (
            [self.run.team(), self.waiting.team()],
            [self.attempt.slot.run, self.by].map(|run| state.owner(run)),
        );
        let quota = NaiveRunQuota::of(state, state.moment());
        let [theirs, mut own] = match pool.settings.order {
            _ if Band::of(self.run.priority) < Band::of(self.waiting.priority) => return false,
            QueueOrder::Fair | QueueOrder::People if teams[0] != teams[1] => {
                teams.map(|team| NaiveShare::of_team(state, &quota, pool, team, now))
            }
            QueueOrder::People if users[0] != users[1] => {
                users.map(|user| NaiveShare::of_person(&quota, pool, teams[0], user, now))
            }
            QueueOrder::Strict | QueueOrder::Fair | QueueOrder::People => return false,
        };
        coverage.mark(Mark::YieldedBetweenShares);
        let part = self.waiting.need.on(pool.capacity()).dominant_part(pool.capacity());
        own.has += u128::from(part) * u128::from(NaiveDemand::of(self.waiting).members) * 1000;
        theirs.compare(own).is_lt()
    }

    fn judge_move(&self) -> Option<BrokenPromise> {
        let (before, after, id) = (self.at.before, self.at.after, self.attempt.slot.run);
        if !before.pool_options(self.run.pool).defragments
            || self.run.checkpoint(0).is_none()
            || self.run.elements.count() > 1
        {
            return Some(("runs give way by the rules", "it may not be moved"));
        }
        // A claim is refused if its node has failed since the move was planned.
        let is_undisturbed = after.refused() == before.refused();
        let has_place = after
            .claim(id)
            .is_some_and(|claim| claim.nodes.iter().all(|(node, _)| *node != self.attempt.node));
        (is_undisturbed && !has_place).then_some(("moved runs start again", "no other place is kept for it"))
    }
}

impl YieldsAreJustified {
    fn judge_yield(&self, stop: &StoppedForRun<'_>, coverage: &mut Coverage) -> Option<BrokenPromise> {
        let now = stop.at.after.now();
        let ran = now.since(stop.attempt.placed);
        let members =
            stop.run.elements.placed().map(|(_, fence)| fence).filter(|_| stop.run.gang().is_some());
        let mut saved = members.chain([stop.fence]).filter_map(|fence| self.saved.get(&fence)).peekable();
        let [theirs, own] =
            [stop.attempt.slot.run, stop.by].map(|run| self.served.get(&run).copied().unwrap_or_default());
        if stop.at.before.pool_options(stop.run.pool).yield_after.is_none_or(|share| ran < share) {
            Some(("runs give way by the rules", "it has not had its turn"))
        } else if saved.peek().is_none() || saved.any(|saved| now.since(*saved) > FRESH) {
            Some(("runs yield at checkpoints", "it has no fresh checkpoint"))
        } else if own.min >= theirs.max.after(ran) {
            Some(("runs yield to less service", "it has had no more time"))
        } else {
            stop.exceeds_share(coverage).then_some(("yields keep shares", "it has the smaller share"))
        }
    }

    fn judge(
        &self,
        stop: &StoppedForRun<'_>,
        cause: StopCause,
        coverage: &mut Coverage,
    ) -> Option<BrokenPromise> {
        let stops =
            self.unconfirmed.get(&stop.attempt.slot).copied().unwrap_or(0) + stop.attempt.tries.preempted;
        let is_exhausted = (stops >= agreed::PREEMPTIONS).then_some("it has been stopped too often");
        if let Some(why) = stop.find_protection().or(is_exhausted) {
            return Some(("runs give way by the rules", why));
        }
        if cause == StopCause::Relocated {
            coverage.mark(Mark::Relocated);
            return stop.judge_move();
        }
        coverage.mark(if stop.run.gang().is_some() { Mark::GangYielded } else { Mark::Yielded });
        self.judge_yield(stop, coverage)
    }

    fn follow_ends(&mut self, at: &AppliedEntry<'_>) {
        for (fence, attempt) in at.before.attempts().filter(|(fence, _)| at.after.attempt(*fence).is_none()) {
            self.saved.remove(&fence);
            if matches!(attempt.stopping, Some(StopCause::Yielded | StopCause::Relocated)) {
                *self.unconfirmed.entry(attempt.slot).or_default() += 1;
            }
            let Some(run) = at
                .before
                .run(attempt.slot.run)
                .filter(|run| run.gang().is_none() || attempt.slot.element == 0)
            else {
                continue;
            };
            // An array's service time is the mean over its elements.
            let time = Millis(
                at.after.now().since(attempt.placed).0
                    / u64::from(run.elements.count() / NaiveDemand::of(run).members),
            );
            let served = self.served.entry(attempt.slot.run).or_default();
            served.max = served.max.after(time);
            served.min =
                served.min.after(if attempt.stopping == Some(StopCause::Yielded) { time } else { Millis(0) });
        }
    }
}

impl Checker for YieldsAreJustified {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        for command in at.commands {
            if let Command::Plan(PlanCommand::Displace { by: Some(by), victims, cause }) = command {
                for stop in victims.iter().filter_map(|fence| StoppedForRun::find(at, *fence, *by)) {
                    problems.extend(self.judge(&stop, *cause, coverage).map(|(title, why)| {
                        format!("{title}: entry {}: {} gives way to {by}, but {why}", at.index, stop.fence)
                    }));
                }
            } else if let Command::Client { command: ClientCommand::ConfirmProgress { fence }, .. } = command
                && let Some(attempt) = at.before.attempt(*fence)
            {
                coverage.mark(Mark::ProgressConfirmed);
                self.unconfirmed.retain(|slot, _| slot.run != attempt.slot.run);
            }
        }
        for event in &at.changes.events {
            if let What::Checkpointed { fence, .. } = event.what {
                self.saved.insert(fence, at.after.now());
            }
        }
        self.follow_ends(at);
    }
}
