//! Serves the runs for which others were stopped, before the rest of the queue.

use super::PoolPlacement;
use crate::command::PlanCommand;
use crate::ids::Slot;
use crate::plan::pass::{Plan, ReservedNodes};
use crate::plan::placement::claims::{LiveClaim, list_claims};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::PoolInPass;

impl PoolPlacement<'_, '_> {
    /// Processes each claim in the pool by starting its run, reserving its resources or releasing it. Returns whether
    /// any run has started.
    pub(super) fn serve_claims(&mut self, plan: &mut Plan) -> bool {
        let state = self.input.state;
        let mut has_started = false;
        for claim in list_claims(state, self.id) {
            // Check quota only for a waiting run. A run that is being moved still holds its quota.
            let is_waiting = claim.run.startable() > 0;
            let is_admitted =
                self.unplaced.constraints.as_mut().filter(|_| is_waiting).is_none_or(|constraints| {
                    constraints.refund_claim(claim.id, claim.run.need, claim.nodes);
                    constraints.admits(claim.id, claim.run.need, claim.nodes)
                });
            let is_usable = is_admitted && claim.has_usable_nodes(state, &self.unplaced.excluded);
            let may_start = is_waiting && claim.run.members() <= self.limit.of(state, claim.id);
            if is_usable
                && may_start
                && let Some(who) = self.timeline.find_redemption(self.view(), claim)
            {
                has_started |= self.start_claimant(claim, &who, plan).is_some();
                continue;
            }
            let view = PoolInPass { input: self.input, id: self.id, pool: self.pool, nodes: self.nodes };
            match is_usable.then(|| self.timeline.reserve_claim(view, claim)).flatten() {
                Some(from) => {
                    if is_waiting {
                        self.charge(claim.id, claim.run.need, claim.nodes);
                    }
                    self.limit.take(claim.id, state.count_paused_members(claim.id).min(self.limit.all()));
                    let nodes: Vec<_> = claim.nodes.iter().map(|(node, _)| *node).collect();
                    self.unplaced.kept.extend(&nodes);
                    plan.kept.push(ReservedNodes { pool: self.id, run: claim.id, from, nodes });
                    plan.waits = true;
                }
                None => plan.commands.push(PlanCommand::ReleaseClaim { run: claim.id }),
            }
        }
        has_started
    }

    fn start_claimant(&mut self, claim: LiveClaim<'_>, who: &Eligibility, plan: &mut Plan) -> Option<()> {
        let (run, demand) = (claim.id, claim.run.demand());
        let element = claim.run.elements.next_waiting()?;
        let nodes =
            claim.nodes.iter().flat_map(|(node, members)| std::iter::repeat_n(*node, *members as usize));
        let places = self.take_places(nodes.collect(), &demand, who)?;
        self.limit.take(run, demand.members);
        self.charge(run, demand.need, claim.nodes);
        plan.commands.push(match places.as_slice() {
            [place] if demand.members == 1 => {
                PlanCommand::Start { slot: Slot { run, element }, node: place.node, devices: place.devices }
            }
            _ => PlanCommand::StartGang { run, places },
        });
        self.started_claimants.insert(run);
        Some(())
    }
}
