//! Promotes runs that have waited long to the next band, so that new runs cannot delay them for ever.
//!
//! Only the first run of each demand is checked: ageing alone brings the others to the front.

use crate::command::PlanCommand;
use crate::index::Queue;
use crate::plan::pass::{Plan, PlanInput};
use crate::time::Millis;

/// Promotes the runs of `queue` that are due, and schedules a pass for the next promotion.
pub(crate) fn promote(input: &PlanInput<'_>, queue: &Queue, plan: &mut Plan) {
    let mut due = Vec::new();
    let steps = queue.search(|lane, demands| {
        if demands.bounds.rises_at > input.now {
            if demands.bounds.rises_at < Millis::NEVER {
                plan.look_again_at(demands.bounds.rises_at);
            }
            return false;
        }

        if demands.is_item()
            && let Some(shape) = lane.shape(&demands.bounds.min)
        {
            for (run, at) in shape.promotions() {
                if at <= input.now { due.push(run) } else { plan.look_again_at(at) }
            }
        }
        true
    });

    plan.steps += steps;
    if !due.is_empty() {
        plan.commands.push(PlanCommand::Promote { runs: due });
    }
}
