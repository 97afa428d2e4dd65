//! Decides which running attempts are stopped: for other runs, for a booking, for a drain, or because they have stalled.
//!
//! Each waiting run that `challengers` selects gets a `challenge`: `rights` lists who may give way, `solve` chooses among
//! them, and `outcome` checks each choice on a scenario.
//!
//! # An example
//!
//! A pool with `preemption: bands` has two full nodes of 8 GPUs. Node A runs `sweep`, an array whose two elements hold 4
//! GPUs each. Node B runs `train`, which holds all 8. Both runs have low priority, and are past their `min_run_time`. Then
//! `urgent` is submitted with high priority. It needs 8 GPUs, placement finds no room for it, and the pool cannot grow.
//!
//! 1. `urgent` becomes a **challenger**: a waiting run for which victims are sought.
//! 2. The running attempts form **units**, each of which stops as a whole. There are three: `train`, and each element of
//!    `sweep`. All members of a gang would be one unit.
//! 3. A **concession** is one way in which a unit may give way, with its rule and its cost. Here each unit has one, to be
//!    preempted for a higher priority. An elastic unit could also *shrink*, which is *milder* than stopping it completely. Of
//!    two concessions of one unit, the one that leaves it fewer members is *graver* than the other.
//! 4. The solver starts from **seeds**, which are sets of concessions and have nothing to do with chance. There are two kinds
//!    of seed: the cheapest set that makes room on a node (both elements for A, and `train` for B), and each single
//!    concession. The solver adds to a seed until the challenger fits on a **scenario**, a copy of the pool, and then takes
//!    back what is not needed.
//! 5. The cheapest result wins. The stops here are of the same kind and band, so the work since the last checkpoint
//!    decides. If `train` has just saved and `sweep` has not, `train` is the victim.
//! 6. The decision is one `Rearrangement`, which stops `train` and gives `urgent` a **claim** on its places on B. The claim
//!    is stored, so that no other run takes them while `train` uses its grace period. `urgent` starts when `train` has
//!    ended, and `train` goes back to the queue.
//!
//! Had `urgent` only medium priority, a run of high priority that arrives during the grace period could take the claim from
//! it. Such a **takeover** is a concession too, and the cheapest, since it stops nothing.
//!
//! With run quotas, the challenger needs quota as well as room, so a stop on another node may help by its quota alone. The
//! solver also looks there if quota is **intricate**: if it depends on the node, or can get tighter when a run ends. For
//! example, a team that owns 8 GPUs and lends none withholds from other teams those that it does not use. While it runs on
//! all 8, it withholds nothing. When a run of 4 ends, it withholds 4, so the GPUs that came free are of no use to others.
//!
//! A **promise** belongs to placement: it keeps quota for a waiting run against later ones, as a reservation keeps nodes.
//!
//! `docs/design/placement.md` has the rules in full.

mod challenge;
mod challengers;
pub(super) mod drain_deadlines;
pub(super) mod growing;
mod guarantees;
pub(super) mod notices;
mod outcome;
pub(super) mod prospects;
pub(super) mod rights;
mod solve;
pub(crate) mod stalls;
pub(super) mod victims;
pub(super) mod yielding;

use super::pass::Plan;
use super::placement::eligibility::Eligibility;
use super::placement::timeline::PoolInPass;
use super::placement::unplaced::Unplaced;
use super::scaling::pool_growth::is_served_by_new_nodes;
use super::scenario::PoolScenario;
use crate::command::{Place, PlanCommand, Rearrangement};
use crate::ids::{PoolId, RunId};
use crate::index::Queue;
use crate::policy::Preemption;
use crate::state::run_quota::RunQuotas;
use challenge::{ChallengeResult, ChallengeScope};
use challengers::{ChallengerRound, MAX_RECALLS, StopSupply, list_rounds};
use guarantees::Guarantees;
use rights::Challenger;
use std::collections::{BTreeMap, BTreeSet};
use victims::StopUnit;

/// The stage of a pass that stops runs of one pool for others.
pub(super) struct StopStage<'a> {
    pub(super) view: PoolInPass<'a>,
    pub(super) unplaced: &'a Unplaced<'a>,
    /// The queues of all pools, from which a trial is made. A pass that is itself part of a trial makes no further one.
    pub(super) queues: Option<&'a BTreeMap<PoolId, Queue>>,
    /// The pool's running elastic runs.
    pub(super) elastic: &'a [RunId],
    /// The number of nodes that the pool could request now.
    pub(super) open: u64,
    /// Whether this pass has started a run in the pool, which causes another pass.
    pub(super) has_started: bool,
    /// The ledger of run quotas after the starts and claims of this pass.
    pub(super) quota: &'a RunQuotas,
}

/// What the stage leaves to the later stages of the pass.
#[derive(Default)]
pub(super) struct StopEffects {
    pub(super) claims: Vec<(RunId, Vec<Place>)>,
    /// The number of new nodes that a gang needs in addition to its victims' places. They are requested first.
    missing_nodes: u64,
    /// The run that lacks those nodes.
    lacking_run: Option<RunId>,
    /// The elastic runs that would gain no member by a restart, although placement has found room for one.
    refuted_growth: Vec<RunId>,
}

impl StopEffects {
    /// Tells scaling which nodes the decisions of the stage need, and which they do not.
    pub(super) fn record_in(&self, unplaced: &mut Unplaced<'_>) {
        unplaced.nodes_for_stops = self.missing_nodes;
        unplaced.run_for_stops = self.lacking_run;
        unplaced.wanted_for_growth.retain(|(run, _)| !self.refuted_growth.contains(run));
        unplaced.kept.extend(self.claims.iter().flat_map(|(_, places)| places).map(|place| place.node));
    }
}

/// What the challengers so far leave to the later ones.
struct ChallengeProgress<'a> {
    /// The pool once the attempts that are already stopping have ended, and the `served` runs have started.
    base: PoolScenario<'a>,
    /// The runs that need no further stop.
    served: BTreeSet<RunId>,
}

/// How the stage goes on after a challenger's turn.
enum TurnResult {
    /// Runs are stopped for the challenger, which ends the stage.
    Decided(Rearrangement),
    /// The challenger first needs this number of new nodes.
    NeedsNodes(u64),
    NextRun,
    /// The runs with the same demand would fail in the same way.
    NextGroup,
}

impl StopStage<'_> {
    /// Makes at most one decision. If no run is stopped for a waiting run, an elastic run may restart to grow.
    pub(super) fn decide(&self, plan: &mut Plan) -> StopEffects {
        let mut effects = StopEffects::default();

        // The rights of holders follow the stored GPUs of their bookings, and a deferred run may outrank all that wait now.
        // Either command causes another pass.
        let is_here = |id: &RunId| self.view.input.state.run(*id).is_some_and(|run| run.pool == self.view.id);
        let changes_rights = |command: &PlanCommand| match command {
            PlanCommand::AssignBooking { pool, .. } => *pool == self.view.id,
            PlanCommand::Begin { runs } => runs.iter().any(is_here),
            _ => false,
        };
        if plan.commands.iter().any(changes_rights) {
            return effects;
        }

        let decision = self
            .serve_waiting_runs(&mut effects, plan)
            .or_else(|| self.grow_within_guarantee(plan))
            .or_else(|| self.grow_into_free_capacity(&mut effects, plan));
        if let Some(decision) = decision {
            effects.claims.clone_from(&decision.claims);
            plan.commands.push(PlanCommand::Rearrange(Box::new(decision)));
        }
        effects
    }

    /// Returns the pool as it will be once the decisions so far have taken effect.
    fn to_scenario(&self) -> PoolScenario<'_> {
        let mut scenario = self.unplaced.to_scenario(self.view);
        scenario.quota.clone_from(self.quota);
        scenario.finish_stops()
    }

    fn has_owners(&self) -> bool {
        self.unplaced.constraints.as_ref().is_some_and(|pool| pool.has_owners())
    }

    fn has_holders(&self) -> bool {
        self.unplaced.timeline.bookings.iter().any(|booking| booking.is_active(self.view.input.now))
    }

    /// Returns what could give way to a waiting run, or `None` if a search for victims would be futile.
    fn survey_supply(&self) -> Option<StopSupply<'_>> {
        let preempts = self.view.pool.settings.policy.preemption != Preemption::None;
        if preempts || self.has_holders() || self.has_owners() {
            return Some(StopSupply::survey(self.view, self.elastic, self.open));
        }

        // Only shrinks, yields and moves remain. They can wait for the pass that follows a start.
        if self.has_started {
            return None;
        }
        let supply = StopSupply::survey(self.view, self.elastic, self.open);
        supply.is_flexible().then_some(supply)
    }

    /// Gives the waiting runs their turns, the most entitled first, and returns the stops for the first that needs any.
    fn serve_waiting_runs(&self, effects: &mut StopEffects, plan: &mut Plan) -> Option<Rearrangement> {
        let state = self.view.input.state;
        let queue = self.unplaced.queue?;
        let may_lack_slots = self.has_owners() && state.limits_running(self.view.pool.workspace);
        let is_short = self.unplaced.has_blocked
            || self.unplaced.has_limited
            || !self.elastic.is_empty()
            || may_lack_slots;
        if !is_short || queue.runs() == 0 {
            return None;
        }

        let supply = self.survey_supply()?;
        let guarantees = Guarantees::new(state, self.view.pool);
        let mut progress = ChallengeProgress { base: self.to_scenario(), served: plan.decided_runs() };

        for round in list_rounds(self.has_holders(), self.has_owners()) {
            // A run with a claim has had its stops, but a holder may recall resources for its further elements.
            let scope = round.to_scope();
            let is_open = |id| {
                !progress.served.contains(&id)
                    && (scope == ChallengeScope::OwnBookings || state.claim(id).is_none())
            };

            for group in supply.list_challengers(&progress.base, queue, round, &is_open, plan) {
                for (id, run) in group {
                    let mut challenger = Challenger::new(&progress.base, &guarantees, id, run);
                    challenger.is_owner = matches!(round, ChallengerRound::Owners(_));
                    let units = supply.list_units_for(&progress.base, round, &challenger);

                    let result = match scope {
                        ChallengeScope::OwnBookings => {
                            self.serve_holder(&mut progress, &challenger, units, plan)
                        }
                        ChallengeScope::WholePool => self.serve_run(&mut progress, &challenger, units, plan),
                    };
                    match result {
                        TurnResult::Decided(decision) => return Some(decision),
                        TurnResult::NeedsNodes(nodes) => {
                            effects.missing_nodes = nodes;
                            effects.lacking_run = Some(id);
                        }
                        TurnResult::NextRun => {}
                        TurnResult::NextGroup => break,
                    }
                }
            }
        }
        None
    }

    /// Recalls booked resources for the waiting elements of a holder's run. Those that fit once the earlier stops have
    /// ended are passed over, or each element would wait for a separate grace period.
    fn serve_holder(
        &self,
        progress: &mut ChallengeProgress<'_>,
        challenger: &Challenger<'_>,
        units: &[StopUnit<'_>],
        plan: &mut Plan,
    ) -> TurnResult {
        let waiting = (challenger.run.startable() / challenger.demand.members) as usize;
        let claimed = usize::from(self.view.input.state.claim(challenger.id).is_some());

        for _ in claimed..waiting.min(MAX_RECALLS) {
            match self.challenge(&progress.base, challenger, units, ChallengeScope::OwnBookings, plan) {
                Ok(ChallengeResult::Needs(decision)) => return TurnResult::Decided(decision),
                Ok(ChallengeResult::Fits(places)) if progress.has_pending_stops() => {
                    progress.serve(challenger, &places)
                }
                Ok(ChallengeResult::Fits(_)) | Err(_) => return TurnResult::NextGroup,
            }
        }
        TurnResult::NextRun
    }

    /// Searches for the stops that let one element, or one gang, start anywhere in the pool.
    fn serve_run(
        &self,
        progress: &mut ChallengeProgress<'_>,
        challenger: &Challenger<'_>,
        units: &[StopUnit<'_>],
        plan: &mut Plan,
    ) -> TurnResult {
        // Nothing is stopped for a run that new nodes will serve, or before the nodes that it needs as well are there.
        let who = Eligibility::new(challenger.id, &challenger.demand);
        let has_slots = self.unplaced.limit.count_missing(
            self.view.input.state,
            challenger.id,
            challenger.demand.members,
        ) == 0;
        if has_slots && is_served_by_new_nodes(&progress.base, who, &challenger.demand, self.open) {
            return TurnResult::NextRun;
        }
        if let Some(proposed) = self.count_missing_nodes(&progress.base, challenger, units)
            && let nodes @ 1.. = self.count_used_nodes(&progress.base, challenger, units, proposed, plan)
        {
            return TurnResult::NeedsNodes(nodes);
        }

        match self.challenge(&progress.base, challenger, units, ChallengeScope::WholePool, plan) {
            Ok(ChallengeResult::Needs(decision)) => return TurnResult::Decided(decision),
            Ok(ChallengeResult::Fits(places)) if progress.has_pending_stops() => {
                progress.serve(challenger, &places)
            }
            Ok(ChallengeResult::Fits(_)) | Err(_) => {}
        }
        TurnResult::NextRun
    }
}

impl ChallengeProgress<'_> {
    /// Returns whether any attempt is already stopping. If none is, placement had its reasons not to start a run that fits.
    fn has_pending_stops(&self) -> bool {
        self.base.find_stops_end().is_some()
    }

    /// Gives `places` to `challenger`, so that later challengers do not count on them.
    fn serve(&mut self, challenger: &Challenger<'_>, places: &[Place]) {
        self.base.start_reserved(challenger.id, challenger.run.need, places);
        self.served.insert(challenger.id);
    }
}
