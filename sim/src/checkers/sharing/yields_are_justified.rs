//! Checks that a yield keeps shares, and that no run yields or moves if it has a deadline, is a session or a service,
//! or was stopped ten times without showing progress. The explorer checks the other rules.

use crate::checkers::planned_stops::{VictimStop, list_stops};
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::demand::NaiveDemand;
use crate::naive::run_quota::NaiveRunQuota;
use crate::naive::shares::NaiveShare;
use std::collections::BTreeMap;
use tidegate_scheduler::command::{ClientCommand, Command, QueueOrder};
use tidegate_scheduler::ids::{RunId, Slot};
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::policy::Band;

#[derive(Default)]
pub(crate) struct YieldsAreJustified {
    /// The number of times that each element has yielded or moved since its progress was last confirmed.
    unconfirmed: BTreeMap<Slot, u16>,
}

/// Returns whether the team or the owner of the run `by` would get a larger share than the victim's has, if shares apply
/// between the two runs.
fn exceeds_share(at: &AppliedEntry<'_>, stop: &VictimStop<'_>, by: RunId, coverage: &mut Coverage) -> bool {
    let (state, now) = (at.before, at.after.now());
    let (Some(pool), Some(waiting)) = (state.pool(stop.run.pool), state.run(by)) else { return false };
    let teams = [stop.run.team(), waiting.team()];
    let users = [stop.attempt.slot.run, by].map(|run| state.owner(run));
    let quota = NaiveRunQuota::of(state, state.moment());
    let [theirs, mut own] = match pool.settings.order {
        _ if Band::of(stop.run.priority) < Band::of(waiting.priority) => return false,
        QueueOrder::Fair | QueueOrder::People if teams[0] != teams[1] => {
            teams.map(|team| NaiveShare::of_team(state, &quota, pool, team, now))
        }
        QueueOrder::People if users[0] != users[1] => {
            users.map(|user| NaiveShare::of_person(&quota, pool, teams[0], user, now))
        }
        QueueOrder::Strict | QueueOrder::Fair | QueueOrder::People => return false,
    };
    coverage.mark(Mark::YieldedBetweenShares);
    let part = waiting.need.on(pool.capacity()).dominant_part(pool.capacity());
    own.has += u128::from(part) * u128::from(NaiveDemand::of(waiting).members) * 1000;
    theirs.compare(own).is_lt()
}

impl YieldsAreJustified {
    /// Describes what is wrong with `stop`, if it is a yield or a move.
    fn judge(&self, at: &AppliedEntry<'_>, stop: &VictimStop<'_>, coverage: &mut Coverage) -> Option<String> {
        let (by, slot) = (stop.by?, stop.attempt.slot);
        coverage.mark(match stop.cause {
            StopCause::Relocated => Mark::Relocated,
            StopCause::Yielded if stop.run.gang().is_some() => Mark::GangYielded,
            StopCause::Yielded => Mark::Yielded,
            _ => return None,
        });
        let stops = self.unconfirmed.get(&slot).copied().unwrap_or(0) + stop.attempt.tries.preempted;
        let is_attended = at
            .before
            .settings(slot.run)
            .is_some_and(|job| job.is_session || job.is_service || job.starts_once);
        let (title, why) = if stops >= agreed::PREEMPTIONS {
            ("runs give way by the rules", "it has been stopped too often")
        } else if is_attended || stop.run.terms.as_ref().is_some_and(|terms| terms.deadline.is_some()) {
            ("runs give way by the rules", "it is a session or a service, or has a deadline")
        } else if stop.cause == StopCause::Yielded && exceeds_share(at, stop, by, coverage) {
            ("yields keep shares", "it has the smaller share")
        } else {
            return None;
        };
        Some(format!("{title}: entry {}: {} gives way to {by}, but {why}", at.index, stop.fence))
    }
}

impl Checker for YieldsAreJustified {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        for command in at.commands {
            if let Command::Client { command: ClientCommand::ConfirmProgress { fence }, .. } = command
                && let Some(attempt) = at.before.attempt(*fence)
            {
                coverage.mark(Mark::ProgressConfirmed);
                self.unconfirmed.retain(|slot, _| slot.run != attempt.slot.run);
            }
        }
        problems.extend(list_stops(at).iter().filter_map(|stop| self.judge(at, stop, coverage)));
        for (fence, attempt) in at.before.attempts() {
            if matches!(attempt.stopping, Some(StopCause::Yielded | StopCause::Relocated))
                && at.after.attempt(fence).is_none()
            {
                *self.unconfirmed.entry(attempt.slot).or_default() += 1;
            }
        }
    }
}
