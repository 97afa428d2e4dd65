//! Searches for the fewest nodes that keep targets, and for the most that a budget pays for.
//!
//! Each simulation judges the jobs of each pool by themselves, so that all pools are searched at once.

use super::simulations::{Halt, Simulations, TargetSet};
use super::sizing::{Sizing, counts, vcpu};
use super::target::Target;
use crate::scenario::Scenario;

/// A scenario that keeps its targets, and the next smaller one, which does not.
#[derive(Clone, Debug)]
pub(super) struct Found {
    /// In each pool of the sizing.
    pub(super) nodes: Vec<u32>,
    pub(super) scenario: Scenario,
    pub(super) less: Option<Scenario>,
}

/// The fewest nodes in each pool with which its jobs keep the targets; `None` if even `top` does not keep them.
pub(super) fn fewest(
    simulations: &mut Simulations<'_>,
    sizing: &Sizing<'_>,
    targets: &[Target],
    top: &[u32],
) -> Result<Option<Found>, Halt> {
    let demands = TargetSet::of_pools(&simulations.subject, &sizing.pools, targets);
    let mut kept = top.to_vec();
    simulations.left = 2 * (top.iter().max().map_or(0, |top| top.ilog2()) + 1) + 2 * simulations.seeds.count;
    let holds = simulations.keeps(&sizing.scenario(&kept), &demands)?;
    if holds.contains(&false) {
        return Ok(None);
    }
    // No pool does without nodes.
    let mut missed = vec![0; kept.len()];
    while kept.iter().zip(&missed).any(|(kept, missed)| kept - missed > 1) {
        simulations.best_so_far = Some(sizing.scenario(&kept));
        let middle: Vec<u32> =
            kept.iter().zip(&missed).map(|(kept, missed)| missed + (kept - missed).div_ceil(2)).collect();
        simulations.left = simulations.left.saturating_sub(2);
        let holds = simulations.keeps(&sizing.scenario(&middle), &demands)?;
        for (at, holds) in holds.into_iter().enumerate() {
            match holds {
                true => kept[at] = middle[at],
                // A pool that was settled misses its targets now that others have fewer nodes: this is corrected below.
                false if middle[at] == kept[at] => {}
                false => missed[at] = middle[at],
            }
        }
    }
    settle(simulations, sizing, &demands, kept).map(Some)
}

/// Corrects the nodes of each pool until they keep the targets with all seeds, and one less does not.
fn settle(
    simulations: &mut Simulations<'_>,
    sizing: &Sizing<'_>,
    demands: &[TargetSet],
    mut nodes: Vec<u32>,
) -> Result<Found, Halt> {
    let mut was_raised = vec![false; nodes.len()];
    let most: Vec<u32> = nodes.iter().map(|nodes| 2 * nodes + 10).collect();
    loop {
        let scenario = sizing.scenario(&nodes);
        let holds = simulations.keeps_in_most(&scenario, demands)?;
        let lacks = |at: &usize| !holds[*at] && nodes[*at] < most[*at];
        let lacking: Vec<usize> = (0..nodes.len()).filter(lacks).collect();
        if !lacking.is_empty() {
            for at in lacking {
                nodes[at] += 1;
                was_raised[at] = true;
            }
            continue;
        }
        simulations.best_so_far = Some(scenario.clone());
        let fewer: Vec<u32> = nodes.iter().map(|nodes| (nodes - 1).max(1)).collect();
        if fewer == nodes {
            return Ok(Found { nodes, scenario, less: None });
        }
        let less = sizing.scenario(&fewer);
        let holds = simulations.keeps_in_most(&less, demands)?;
        let spare = |at: &usize| holds[*at] && fewer[*at] < nodes[*at] && !was_raised[*at];
        let spared: Vec<usize> = (0..nodes.len()).filter(spare).collect();
        if spared.is_empty() {
            return Ok(Found { nodes, scenario, less: Some(less) });
        }
        spared.into_iter().for_each(|at| nodes[at] = fewer[at]);
    }
}

/// Lowers quotas that several pools share, since these seldom use all their nodes at once.
pub(super) fn lower_shared_quotas(
    simulations: &mut Simulations<'_>,
    sizing: &Sizing<'_>,
    targets: &[Target],
    found: &mut Found,
) -> Result<(), Halt> {
    let demands = TargetSet::of_pools(&simulations.subject, &sizing.pools, targets);
    for at in 0..sizing.base.quotas.len() {
        let (before, raised) = (sizing.base.quotas[at].vcpu, found.scenario.quotas[at].vcpu);
        let scenario = &found.scenario;
        let counted = scenario.pools.iter().filter(|pool| counts(scenario, &scenario.quotas[at], pool));
        let sizes: Vec<u64> = counted.map(|pool| vcpu(scenario, pool)).collect();
        let step = sizes.iter().copied().min().unwrap_or(1).max(1);
        if raised == before || sizes.len() < 2 {
            continue;
        }
        let with = |steps: u64| {
            let mut scenario = found.scenario.clone();
            scenario.quotas[at].vcpu = raised - steps * step;
            super::sizing::cover_teams(&mut scenario);
            scenario
        };
        let (mut kept, mut missed) = (0, (raised - before) / step + 1);
        while missed - kept > 1 {
            let middle = kept + (missed - kept) / 2;
            if simulations.keeps_in_most(&with(middle), &demands)?.contains(&false) {
                missed = middle;
            } else {
                kept = middle;
            }
        }
        if kept > 0 {
            let less = (missed * step <= raised - before).then(|| with(missed));
            (found.scenario, found.less) = (with(kept), less.or(found.less.take()));
        }
    }
    Ok(())
}

/// The most nodes, up to `top`, with which costs stay within their limits; `None` if one node in each pool costs too much.
pub(super) fn most(
    simulations: &mut Simulations<'_>,
    sizing: &Sizing<'_>,
    costs: &TargetSet,
    top: &[u32],
) -> Result<Option<Found>, Halt> {
    let steps = top.iter().max().map_or(0, |top| top - 1);
    let at = |step: u32| -> Vec<u32> {
        let part = |top: &u32| (u64::from(top - 1) * u64::from(step) / u64::from(steps.max(1))) as u32;
        top.iter().map(|top| 1 + part(top)).collect()
    };
    let demands = std::slice::from_ref(costs);
    let pays = |simulations: &mut Simulations<'_>, step| -> Result<bool, Halt> {
        let scenario = sizing.scenario(&at(step));
        let pays = !simulations.keeps_in_most(&scenario, demands)?.contains(&false);
        if pays {
            simulations.best_so_far = Some(scenario);
        }
        Ok(pays)
    };
    // The steps from `dear` on cost too much.
    let (mut paid, mut dear) = (None, steps + 1);
    loop {
        let least = paid.map_or(0, |paid| paid + 1);
        if least >= dear {
            break;
        }
        let middle = least + (dear - least) / 2;
        if pays(simulations, middle)? {
            paid = Some(middle);
        } else {
            dear = middle;
        }
    }
    let Some(paid) = paid else { return Ok(None) };
    let nodes = at(paid);
    let less = (paid > 0).then(|| sizing.scenario(&at(paid - 1)));
    Ok(Some(Found { scenario: sizing.scenario(&nodes), nodes, less }))
}
