//! S10: checks that a run that has risen to a higher band by waiting has no more right to preempt than before.
//! Promotion takes a day, which no simulation lasts. So the waiting runs are periodically promoted on a fork, and the
//! preemptions planned on that fork are judged.

use super::preemption_is_justified::find_objection;
use crate::checkers::planned_stops::read_stops;
use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use crate::naive::runs::startable;
use std::collections::BTreeSet;
use tidegate_scheduler::command::{Command, Entry, PlanCommand};
use tidegate_scheduler::index::Index;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::plan::{self, DrainMode, PlanInput};
use tidegate_scheduler::policy::Preemption;
use tidegate_scheduler::time::Millis;

/// The minimum time between two samples.
const INTERVAL: Millis = Millis::seconds(20);

#[derive(Default)]
pub(crate) struct WaitingGivesNoRight {
    sampled: Millis,
}

/// Describes a wrong preemption that the planner would make if the waiting runs had waited for another day.
fn find_wrong_preemption(at: &AppliedEntry<'_>) -> Option<String> {
    let preempts =
        |pool| at.after.pool(pool).is_some_and(|pool| pool.settings.policy.preemption != Preemption::None);
    let waiting = at.after.runs().iter().filter(|(_, run)| preempts(run.pool) && startable(run) > 0);
    let (runs, pools): (Vec<_>, BTreeSet<_>) = waiting.map(|(id, run)| (id, run.pool)).unzip();
    pools.first()?;
    let (mut fork, now, wall) = (at.after.fork(), at.after.now().after(agreed::PROMOTION), at.after.wall());
    fork.apply(
        at.index + 1,
        &Entry { now, wall, commands: vec![Command::Plan(PlanCommand::Promote { runs })] },
    );
    let input = PlanInput {
        state: &fork,
        now,
        wall,
        silent: &BTreeSet::new(),
        drain: DrainMode::No,
        limits: at.limits,
    };
    let commands = plan::plan(&input, &mut Index::of(&fork), &pools).commands;
    let mut stops = commands.iter().flat_map(|command| read_stops(&fork, command));
    stops.find_map(|stop| find_objection(&fork, &stop, now)).map(|wrong| format!("a day later, {wrong}"))
}

impl Checker for WaitingGivesNoRight {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        if at.after.now() >= self.sampled.after(INTERVAL) {
            self.sampled = at.after.now();
            let wrong = find_wrong_preemption(at);
            problems.extend(wrong.map(|wrong| format!("S10 promotion: entry {}: {wrong}", at.index)));
        }
    }
}
