//! The last steps of a search: replacing the answer with a cheaper neighbour, and validating it with fresh seeds.
//!
//! A search tends to pick nodes with which its own seeds were lucky, so those seeds are a poor guide to others.

use tidegate_scheduler::limits::agreed;

use super::effort::Halt;
use super::find_mix::SAVES;
use super::find_nodes::NodeSearch;
use super::findings::Findings;
use super::search::Found;
use super::simulations::{Simulations, TargetSet};
use super::sizing::Sizing;
use super::target::Target;
use crate::scenario::Scenario;

/// The maximum number of times that an answer grows, or moves to a cheaper neighbour.
const ROUNDS: u32 = 6;
/// The number of consecutive rounds without improvement after which an answer stops growing.
const IN_VAIN: u32 = 2;

impl NodeSearch<'_, '_> {
    /// Simulates the answer in `findings` with fresh seeds, and adds nodes if it needs them.
    pub(super) fn settle(&mut self, findings: &mut Findings) -> Result<(), Halt> {
        if let Some(found) = findings.found.clone() {
            let pools = found.pools.clone();
            let mix = found.mix.clone();
            let sizing = Sizing { pools, mix, ..Sizing::of_nodes(self.scenario, self.baseline) };
            let found = self.find_cheaper_neighbour(&sizing, found, &findings.targets)?;
            let found = grown(self.simulations, &sizing, found, &findings.targets)?;
            findings.take(found);
        }
        findings.best.iter().try_for_each(|best| self.simulations.with_fresh_seeds(best))
    }

    /// Moves along the curve to more nodes for as long as these cost less.
    fn find_cheaper_neighbour(
        &mut self,
        sizing: &Sizing<'_>,
        mut found: Found,
        targets: &[Target],
    ) -> Result<Found, Halt> {
        let effort = self.simulations.effort;
        let simulations = &mut *self.simulations;
        let demands = TargetSet::for_all(&simulations.subject, &sizing.pools, targets);
        let few = effort.seeds_of_others;
        for _ in 0..ROUNDS {
            if !self.buys || !effort.can_afford_search() {
                break;
            }
            simulations.simulate(&found.scenario, few)?;
            let mut min = simulations.cost_of_first(&found.scenario, few) * SAVES;
            let mut cheaper = None;
            for steps in [1, 3] {
                let more =
                    sizing.to_found(sizing.shift_nodes(&found.nodes, |nodes| steps * Sizing::step(nodes)));
                simulations.simulate(&more.scenario, few)?;
                let cost = simulations.cost_of_first(&more.scenario, few);
                if cost < min {
                    min = cost;
                    cheaper = Some(more);
                }
            }
            match cheaper {
                Some(more) if !simulations.confirm(&more.scenario, &demands)?.contains(&false) => {
                    found = more
                }
                _ => break,
            }
        }
        Ok(found)
    }
}

/// Adds nodes to `found` until no seed misses `targets`. If that fails, returns the number of nodes with the fewest
/// misses.
fn grown(
    simulations: &mut Simulations<'_>,
    sizing: &Sizing<'_>,
    mut found: Found,
    targets: &[Target],
) -> Result<Found, Halt> {
    if simulations.fresh_seeds(&found.scenario) == 0 {
        return Ok(found);
    }
    let demands = TargetSet::for_all(&simulations.subject, &sizing.pools, targets);
    let mut missed = misses(simulations, &found.scenario, &demands)?;
    let mut best = found.clone();
    let mut fewest = missed.iter().sum::<usize>();
    let mut in_vain = 0;
    for round in 0..ROUNDS {
        let more = |(nodes, missed): (&u32, &usize)| {
            let step = if *missed > 0 { (nodes / 24).max(1) << (round / 2) } else { 0 };
            (nodes + step).min(agreed::INSTANCES)
        };
        let nodes: Vec<u32> = found.nodes.iter().zip(&missed).map(more).collect();
        if nodes == found.nodes || in_vain == IN_VAIN {
            break;
        }
        found = sizing.to_found(nodes);
        missed = misses(simulations, &found.scenario, &demands)?;
        let all = missed.iter().sum::<usize>();
        // Accept more nodes only if they still meet the cost targets.
        if all < fewest && missed.last() == Some(&0) {
            best = found.clone();
            fewest = all;
            in_vain = 0;
        } else {
            in_vain += 1;
        }
    }
    Ok(best)
}

/// Returns, for each of `demands`, the number of seeds that miss it, including the fresh seeds.
fn misses(
    simulations: &mut Simulations<'_>,
    scenario: &Scenario,
    demands: &[TargetSet],
) -> Result<Vec<usize>, Halt> {
    simulations.with_fresh_seeds(scenario)?;
    let subject = &simulations.subject;
    let figures = simulations.known(scenario);
    let missed = |demand: &TargetSet| figures.iter().filter(|seed| !demand.is_kept(subject, seed)).count();
    Ok(demands.iter().map(missed).collect())
}
