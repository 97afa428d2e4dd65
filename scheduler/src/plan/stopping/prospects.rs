//! Asks the solver which runs would give way to a waiting run, for explanations.

use super::challengers::list_units;
use super::guarantees::Guarantees;
use super::list_nodes;
use super::outcome::StopProblem;
use super::rights::{Challenger, StopOutlook};
use crate::command::StopRule;
use crate::ids::RunId;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::scenario::PoolScenario;
use crate::time::Millis;

/// A run that may be stopped for a waiting run.
pub(crate) struct ProspectiveStop {
    pub(crate) run: RunId,
    pub(crate) rule: StopRule,
    /// The time from which the stop is permitted. A shrink may come earlier, at a checkpoint.
    pub(crate) from: Millis,
}

/// Lists the runs that may be stopped under the rules by which the run `id` would start. Which of them are chosen can
/// change until then. Returns `None` if no permitted stops let the run start.
pub(crate) fn list_prospective_stops(
    base: &PoolScenario<'_>,
    id: RunId,
    outlook: StopOutlook,
) -> Option<Vec<ProspectiveStop>> {
    let state = base.view.input.state;
    let guarantees = Guarantees::new(state, base.view.pool);
    let units = list_units(base.view);
    [true, false].into_iter().find_map(|is_owner| {
        let mut challenger = Challenger::new(base, &guarantees, id, state.run(id)?);
        (challenger.is_owner, challenger.outlook) = (is_owner, outlook);
        let nodes = Some(list_nodes(base, &challenger)).filter(|nodes| !nodes.is_empty())?;
        let mut concessions = Vec::new();
        units.iter().for_each(|unit| challenger.add_concessions(unit, &mut concessions));
        let who = Eligibility::new(id, &challenger.demand);
        let problem =
            StopProblem { base: base.clone(), challenger: &challenger, who, nodes: &nodes, missing_slots: 0 };
        let chosen = problem.solve(&concessions)?.concessions;
        let alike = concessions.iter().filter(|one| chosen.iter().any(|other| other.rule == one.rule));
        alike
            .map(|one| Some(ProspectiveStop { run: one.find_run()?, rule: one.rule.clone(), from: one.from }))
            .collect()
    })
}
