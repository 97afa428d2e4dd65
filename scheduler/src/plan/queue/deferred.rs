//! Queues the runs whose earliest start time has been reached.

use crate::command::PlanCommand;
use crate::plan::pass::{Plan, PlanInput};

pub(crate) fn begin_due_runs(input: &PlanInput<'_>, plan: &mut Plan) {
    let mut runs = Vec::new();
    for (begin, run) in input.state.list_deferred_runs().take(input.limits.placements_per_pass) {
        if begin > input.wall {
            plan.look_again_at(input.to_cluster_time(begin));
            break;
        }
        runs.push(run);
    }
    if !runs.is_empty() {
        plan.commands.push(PlanCommand::Begin { runs });
    }
}
