//! Promotes runs that have waited long to the next band, so that new runs cannot delay them for ever.
//!
//! Only the first run of each demand is checked: ageing alone brings the others to the front.

use super::pass::{Plan, Situation};
use crate::command::PlanCommand;
use crate::index::Queue;
use crate::state::pools::Pool;
use crate::state::runs::Band;

pub(super) fn promote(situation: &Situation<'_>, pool: &Pool, queue: &Queue, plan: &mut Plan) {
    let mut due = Vec::new();
    for (_, _, shape) in queue.shapes() {
        for head in [Band::Low, Band::Medium].into_iter().filter_map(|band| shape.head(band)) {
            let mut at = head.rises_after();
            if at <= situation.now {
                // Look the run up only now: few runs have waited this long.
                let Some(run) = situation.state.run(head.run()) else { continue };
                at = run.rises_at(pool.settings.order);
            }
            if at <= situation.now { due.push(head.run()) } else { plan.look_again_at(at) }
        }
    }
    if !due.is_empty() {
        plan.commands.push(PlanCommand::Promote { runs: due });
    }
}
