//! Asks the solver which runs would give way to a waiting run, for explanations.

use super::challenge::list_nodes;
use super::challengers::list_units;
use super::guarantees::Guarantees;
use super::outcome::StopProblem;
use super::rights::{Challenger, Conceded, StopOutlook};
use crate::command::StopRule;
use crate::ids::RunId;
use crate::plan::assertions::must_exist;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::scenario::PoolScenario;
use crate::time::Millis;

/// A run that may be stopped for a waiting run.
pub(crate) struct ProspectiveStop {
    pub(crate) run: RunId,
    pub(crate) rule: StopRule,
    /// The time from which the stop is permitted. A shrink may come earlier, at a checkpoint.
    pub(crate) from: Millis,
    /// Whether only its limit on preemptions keeps the run from being stopped.
    pub(crate) is_exhausted: bool,
}

/// Lists the runs that may be stopped under the rules by which the run `id` would start. Which of them are chosen can
/// change until then. Returns `None` if no permitted stops let the run start.
pub(crate) fn list_prospective_stops(
    base: &PoolScenario<'_>,
    id: RunId,
    outlook: StopOutlook,
) -> Option<Vec<ProspectiveStop>> {
    let state = base.view.input.state;
    let run = must_exist(state.run(id))?;
    let guarantees = Guarantees::new(state, base.view.pool);
    let units = list_units(base.view);

    // As in a pass, the run first tries the rights of an owner.
    for is_owner in [true, false] {
        let mut challenger = Challenger::new(base, &guarantees, id, run);
        challenger.is_owner = is_owner;
        challenger.outlook = outlook;
        let nodes = list_nodes(base, &challenger);
        if nodes.is_empty() {
            continue;
        }

        let concessions = challenger.list_concessions(&units);
        let who = Eligibility::new(id, &challenger.demand);
        let problem =
            StopProblem { base: base.clone(), challenger: &challenger, who, nodes: &nodes, missing_slots: 0 };
        let Ok(decision) = problem.solve(&concessions) else { continue };

        let mut stops = Vec::new();
        for concession in &concessions {
            if decision.concessions.iter().any(|chosen| chosen.rule == concession.rule) {
                let Conceded::Unit { unit, .. } = concession.what else { continue };
                stops.push(ProspectiveStop {
                    run: unit.id,
                    rule: concession.rule.clone(),
                    from: concession.from,
                    is_exhausted: concession.rule == StopRule::FairShare && unit.first().tries.is_exhausted(),
                });
            }
        }
        return Some(stops);
    }
    None
}
