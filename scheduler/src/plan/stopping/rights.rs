//! Decides who may stop whom, and at what cost. This is the table of ranks in `docs/design/placement.md`.

mod device_share;
mod yields;

use super::guarantees::{Guarantees, Overshoot, TeamLosses};
use super::victims::{StopCost, StopRank, StopSeverity, StopUnit, cooldown_ends};
use super::yielding::{is_fresh_for_move, is_interruptible};
use crate::command::{Place, StopRule};
use crate::demand::Demand;
use crate::ids::{Fence, NodeId, RunId};
use crate::limits::agreed;
use crate::mutants::{self, Mutant};
use crate::plan::assertions::must_exist;
use crate::plan::growth::has_just_saved;
use crate::plan::placement::timeline::{PoolInPass, ReservationKind};
use crate::plan::queue::shares::PoolShares;
use crate::plan::scenario::PoolScenario;
use crate::policy::{Band, Preemption};
use crate::resources::{Need, Resources};
use crate::state::quota::Ratio;
use crate::state::run_quota::RunQuotas;
use crate::state::runs::Run;
use crate::time::Millis;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

/// The longest time for which a run waits for an elastic run's next checkpoint.
const MAX_SHRINK_WAIT: Millis = Millis::seconds(1800);

/// Returns the band with which a waiting run challenges others.
///
/// Waiting changes only a run's position in the queue. It gives no right to stop others, and no protection from them.
pub(crate) fn find_challenging_band(run: &Run) -> Band {
    if mutants::is(Mutant::PreemptByAge) {
        return run.band;
    }
    run.own_band()
}

/// The moment for which stops are judged. Explanations look further than the planner does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopOutlook {
    Now,
    /// Nodes that are requested now are ready, and no checkpoint is fresh any more.
    AfterBoot,
    /// Runs that save checkpoints are expected to save again.
    Later,
    /// As `Later`, and neither `preemptible: false` nor the limit on preemptions protects a run.
    Unprotected,
}

/// What a concession takes away.
#[derive(Clone, Copy)]
pub(super) enum Conceded<'a> {
    /// A unit stops, and restarts at once with `restart_size` members. With none it goes back to the queue.
    Unit { unit: &'a StopUnit<'a>, restart_size: usize },
    /// The claim at this position among the reservations ends.
    Claim(usize),
}

/// One way in which a run can give way to a challenger.
#[derive(Clone)]
pub(super) struct Concession<'a> {
    pub(super) what: Conceded<'a>,
    pub(super) rule: StopRule,
    pub(super) cost: StopCost,
    /// The earliest time at which the stop is permitted.
    pub(super) from: Millis,
    pub(super) losses: TeamLosses<'a>,
}

impl Concession<'_> {
    /// Returns the run that is stopped, if one is.
    pub(super) fn find_run(&self) -> Option<RunId> {
        match self.what {
            Conceded::Unit { unit, .. } => Some(unit.id),
            Conceded::Claim(_) => None,
        }
    }

    /// Returns how many slots of the workspace become free for good: those of borrowed members, and of the runs from which
    /// an owner reclaims.
    pub(super) fn count_freed_slots(&self) -> usize {
        let Conceded::Unit { unit, restart_size } = self.what else { return 0 };
        let kept = match self.rule {
            StopRule::Guarantee => 0,
            _ => restart_size.max(unit.run.submitted_count() as usize),
        };
        unit.members.len().saturating_sub(kept)
    }

    /// Returns whether a booking takes its resources back.
    pub(super) fn is_recall(&self) -> bool {
        matches!(self.rule, StopRule::Booking(_))
    }
}

/// A waiting run that may take resources from others.
#[derive(Clone)]
pub(super) struct Challenger<'a> {
    view: PoolInPass<'a>,
    guarantees: &'a Guarantees<'a>,
    shares: PoolShares<'a>,
    pub(super) id: RunId,
    pub(super) run: &'a Run,
    pub(super) demand: Demand,
    /// Whether the run stays within its team's guarantee.
    pub(super) is_owner: bool,
    pub(super) outlook: StopOutlook,
    /// The attempts that use what is booked for the run, each with the name of the booking.
    intruders: BTreeMap<Fence, &'a str>,
    /// The share that the run's team reaches if the run starts. It is compared with that of every unit.
    team_share: OnceCell<Ratio>,
    /// The ledger of run quotas as if nothing were running.
    unused_quota: OnceCell<RunQuotas>,
    /// Whether a run of another team has GPUs of the pool, and more than their share of its node.
    has_rival: OnceCell<bool>,
}

/// Lists the attempts that use booked resources which the run `id` could use, each with the name of the booking.
fn list_intruders<'a>(scenario: &PoolScenario<'a>, id: RunId, run: &Run) -> BTreeMap<Fence, &'a str> {
    let state = scenario.view.input.state;
    let needs_gpus = !matches!(run.need, Need::Part(Resources { gpu_milli: 0, .. }));

    let mut intruders = BTreeMap::new();
    for booking in scenario.timeline.list_own_bookings(state, id, scenario.at) {
        if !state.is_covered_by(id, &booking.stored.booking) {
            continue;
        }
        for (&node, part) in &booking.parts {
            let is_usable = part.is_whole || (needs_gpus && part.overlaps(state.find_usable_gpus(node, id)));
            if is_usable && state.fulfils(node, id) && scenario.view.nodes.find_ready(node).is_some() {
                for (fence, _) in booking.list_intruders(state, node) {
                    intruders.insert(fence, booking.stored.booking.name.as_str());
                }
            }
        }
    }
    intruders
}

impl<'a> Challenger<'a> {
    pub(super) fn new(
        scenario: &PoolScenario<'a>,
        guarantees: &'a Guarantees<'a>,
        id: RunId,
        run: &'a Run,
    ) -> Challenger<'a> {
        let view = scenario.view;
        Challenger {
            view,
            guarantees,
            shares: PoolShares::new(view.input, view.pool),
            id,
            run,
            demand: run.demand(),
            is_owner: false,
            outlook: StopOutlook::Now,
            intruders: list_intruders(scenario, id, run),
            team_share: OnceCell::new(),
            unused_quota: OnceCell::new(),
            has_rival: OnceCell::new(),
        }
    }

    /// Limits the run to the rights of an owner. A booking recalls resources for waiting runs, but not for growth.
    pub(super) fn keep_to_guarantee(self) -> Challenger<'a> {
        Challenger { is_owner: true, intruders: BTreeMap::new(), ..self }
    }

    /// Returns the same challenger with another number of members.
    pub(super) fn with_members(&self, members: u32) -> Challenger<'a> {
        Challenger { demand: Demand { members, ..self.demand }, team_share: OnceCell::new(), ..self.clone() }
    }

    /// Returns how far the challenger may take another team below its guarantee, as a last resort.
    pub(super) fn find_max_overshoot(&self) -> Overshoot {
        if self.is_owner && !self.exceeds_share() { Overshoot::ByOneVictim } else { Overshoot::Forbidden }
    }

    /// Returns the size of the run, in millionths of a node.
    pub(super) fn measure_size(&self) -> u64 {
        let capacity = self.view.pool.capacity();
        self.run.need.on(capacity).dominant_part(capacity) * u64::from(self.demand.members)
    }

    fn find_reached_share(&self) -> Ratio {
        *self
            .team_share
            .get_or_init(|| self.shares.find_team_share(self.run.team(), self.measure_size() as i64))
    }

    fn is_of_other_team(&self, run: RunId) -> bool {
        self.view.input.state.charged_team(run) != self.view.input.state.charged_team(self.id)
    }

    /// Lists every way in which `units` may give way, now or later.
    pub(super) fn list_concessions(
        &self,
        units: impl IntoIterator<Item = &'a StopUnit<'a>>,
    ) -> Vec<Concession<'a>> {
        let mut concessions = Vec::new();
        for unit in units {
            if unit.id != self.id {
                self.add_concessions(unit, &mut concessions);
            }
        }
        concessions.retain(|concession| concession.losses.are_permitted(self.find_max_overshoot()));
        concessions
    }

    /// Adds the ways in which `unit` may give way to `found`, whether or not its team would keep its guarantee.
    fn add_concessions(&self, unit: &'a StopUnit<'a>, found: &mut Vec<Concession<'a>>) {
        let PoolInPass { input, pool, .. } = self.view;
        let recall = unit.members.iter().find_map(|(fence, _)| self.intruders.get(fence));

        // A unit on GPUs of its own booking is not preempted: it would recall them at once, and the two would stop each other
        // in turn.
        let uses_booking = self.uses_own_booking(unit);
        let preemption = if uses_booking { None } else { self.find_preemption_rule(unit) };

        // Only a recall stops an attempt before its `min_run_time`. Preemptions and moves also wait for the pool's cooldown.
        let mature = unit.first().placed.after(pool.settings.policy.min_run_time);
        let rested = match self.outlook {
            StopOutlook::Now | StopOutlook::AfterBoot => mature.max(cooldown_ends(pool)),
            StopOutlook::Later | StopOutlook::Unprotected => mature,
        };

        // An elastic run shrinks. It waits for a checkpoint unless the challenger could stop it altogether.
        for size in self.list_shrunk_sizes(unit) {
            let is_urgent = recall.is_some() || preemption.is_some();
            let from = if is_urgent { mature } else { mature.max(self.find_shrink_time(unit)) };
            let shrink = self.build_concession(unit, StopRule::Shrink, size, from);

            // The run takes back what is left when it restarts, so a larger size matters only for a guarantee.
            let touches_guarantee = !shrink.losses.is_empty();
            found.push(shrink);
            if !touches_guarantee {
                break;
            }
        }

        // A borrower of booked resources is recalled. Only its members outside the booking leave a use for other rules.
        if let Some(booking) = recall {
            found.push(self.build_concession(unit, StopRule::Booking((*booking).to_owned()), 0, input.now));
            if unit.members.iter().all(|(fence, _)| self.intruders.contains_key(fence)) {
                return;
            }
        }

        if let Some(rule) = preemption {
            found.push(self.build_concession(unit, rule, 0, rested));
        }

        // A run that can resume from a checkpoint yields or moves, if the pool's options allow that.
        let Some(options) = input.state.pool_options.get(&self.view.id) else { return };
        if uses_booking {
            return;
        }
        if let Some(turn) = options.yield_after
            && let Some(due) = self.find_yield_time(unit, turn, mature)
            && self.may_interrupt(unit)
            && self.could_restart(unit)
        {
            found.push(self.build_concession(unit, StopRule::Yield, 0, due));
        }
        if options.defragments && self.may_interrupt(unit) && self.could_move(unit) {
            found.push(self.build_concession(unit, StopRule::Move, 1, rested));
        }
    }

    /// Returns the concession by which `unit` stops under `rule` from the time `from`, with its cost.
    fn build_concession(
        &self,
        unit: &'a StopUnit<'a>,
        rule: StopRule,
        restart_size: usize,
        from: Millis,
    ) -> Concession<'a> {
        let severity = match rule {
            StopRule::Shrink => StopSeverity::Shrink,
            StopRule::Booking(_) => StopSeverity::Recall,
            StopRule::Yield => StopSeverity::Yield,
            StopRule::Move => StopSeverity::Move,
            _ => StopSeverity::Preempt,
        };

        // A protected run is preempted only where its protection has no effect.
        let mut overrides_protection = unit.run.is_protected() && severity != StopSeverity::Preempt;

        // No guarantee of GPUs covers a run that exceeds their share of the node, but it is the last to be stopped.
        let mut losses = self.find_losses(unit, severity, restart_size);
        if rule == StopRule::Guarantee
            && unit.first().granted().gpu_milli > 0
            && self.reclaims_share_from(unit)
        {
            overrides_protection |= !losses.are_permitted(Overshoot::Forbidden);
            losses = losses.into_recalled();
        }

        let rank = StopRank { severity, overrides_protection, band: unit.run.own_band() };
        let lost = unit.measure_loss(self.view.pool, self.view.input.now);

        Concession {
            what: Conceded::Unit { unit, restart_size },
            rule,
            cost: StopCost::new(rank, lost, unit.first().placed),
            from,
            losses,
        }
    }

    /// Returns whether `unit` has just saved, and another node has room for it.
    fn could_move(&self, unit: &StopUnit<'_>) -> bool {
        // A run has only one claim, so arrays and gangs stay where they are.
        if unit.run.elements.count() != 1 || unit.run.elements.is_held() {
            return false;
        }

        // At any other time the run may be in the middle of its next save.
        let has_saved = match self.outlook {
            StopOutlook::Now => is_fresh_for_move(unit.first(), self.view.input.now),
            StopOutlook::AfterBoot => false,
            StopOutlook::Later | StopOutlook::Unprotected => true,
        };
        if !has_saved {
            return false;
        }

        let own_node = BTreeSet::from([unit.first().node]);
        self.view
            .nodes
            .pool(self.view.id)
            .is_some_and(|nodes| nodes.last_host(&unit.run.need, 1, &own_node).is_some())
    }

    /// Returns what a stop takes from the guarantees of a team. A run that moves keeps what it holds.
    fn find_losses(
        &self,
        unit: &StopUnit<'_>,
        severity: StopSeverity,
        restart_size: usize,
    ) -> TeamLosses<'a> {
        if severity == StopSeverity::Move {
            return TeamLosses::default();
        }
        if self.is_of_other_team(unit.id) {
            let losses = self.guarantees.find_losses(unit, restart_size);
            return if severity == StopSeverity::Recall { losses.into_recalled() } else { losses };
        }

        // Each victim alone may be borrowed, although the guarantee covers one of them.
        if severity == StopSeverity::Preempt && self.is_uncovered_on(unit.first().node) {
            return self.guarantees.find_losses(unit, restart_size).into_forfeited();
        }

        // What a team's runs take from each other matters only if a victim could reclaim it from another team.
        let team = self.view.input.state.find_subject(self.id, self.view.pool).team;
        if severity == StopSeverity::Recall || !self.guarantees.has_borrower_besides(team) {
            return TeamLosses::default();
        }
        self.guarantees
            .find_losses(unit, restart_size)
            .into_inherited(self.measure_owned_use(unit.first().node))
    }

    /// Returns whether `concession` recalls booked resources that the challenger leaves unused in `places`. A booking gives
    /// no right to the rest of a gang's resources.
    pub(super) fn is_idle_recall(&self, concession: &Concession<'_>, places: &[Place]) -> bool {
        let (StopRule::Booking(_), Conceded::Unit { unit, .. }) = (&concession.rule, concession.what) else {
            return false;
        };
        !unit.members.iter().any(|(fence, member)| {
            self.intruders.contains_key(fence) && places.iter().any(|place| place.node == member.node)
        })
    }

    fn uses_own_booking(&self, unit: &StopUnit<'_>) -> bool {
        let input = self.view.input;
        unit.list_attempts().any(|member| {
            input.state.list_active_bookings(member.node, input.wall).any(|(stored, part)| {
                part.overlaps(member.granted_devices()) && input.state.is_covered_by(unit.id, &stored.booking)
            })
        })
    }

    /// Returns whether `unit` can resume from a checkpoint, and has no protection against a yield or a move.
    fn may_interrupt(&self, unit: &StopUnit<'_>) -> bool {
        let input = self.view.input;
        let first = unit.first();
        !unit.run.is_protected()
            && !first.tries.is_exhausted()
            && first.loan.is_none()
            && unit.run.priority <= self.run.priority
            && unit.list_attempts().any(|member| unit.run.can_resume(member))
            && is_interruptible(input.state, unit.id)
    }

    /// Returns the rule by which the challenger may preempt `unit`, if there is one.
    fn find_preemption_rule(&self, unit: &StopUnit<'_>) -> Option<StopRule> {
        if self.reclaims_share_from(unit) {
            return Some(StopRule::Guarantee);
        }

        let reclaims = self.is_owner
            && self.is_of_other_team(unit.id)
            && !self.guarantees.find_losses(unit, 0).is_empty();
        let rule = if reclaims { StopRule::Guarantee } else { self.find_policy_rule(unit)? };

        if !reclaims && self.would_forfeit_guarantee(unit) {
            return None;
        }

        let is_protected = unit.run.is_protected()
            && self.outlook != StopOutlook::Unprotected
            && !self.guarantees.is_uncovered(unit);
        if is_protected { None } else { Some(rule) }
    }

    /// Returns whether the guarantee of the challenger's own team covers `unit`, but would not cover any of the challenger.
    /// Another team could then preempt the challenger, and `unit` would reclaim from that team, in a cycle.
    fn would_forfeit_guarantee(&self, unit: &StopUnit<'_>) -> bool {
        let is_covered = !self.guarantees.find_losses(unit, 0).are_permitted(Overshoot::Forbidden);
        is_covered && !self.is_of_other_team(unit.id) && self.is_uncovered_on(unit.first().node)
    }

    /// Returns whether its team's guarantee would protect none of the challenger, on nodes like `node`.
    fn is_uncovered_on(&self, node: NodeId) -> bool {
        self.measure_owned_use(node) == 0 || (self.exceeds_share() && self.could_team_reclaim())
    }

    /// Returns how much the challenger would hold of what teams have guarantees of, on nodes like `node`.
    fn measure_owned_use(&self, node: NodeId) -> u64 {
        let PoolInPass { input, pool, .. } = self.view;
        let subject = input.state.find_subject(self.id, pool);
        let holding =
            input.state.find_holding(self.id, pool, self.demand.need, self.demand.members, Some(node));
        let meter = input.state.run_quota().find_owning_meter(subject.pool, &holding);
        meter.map_or(0, |meter| meter.measure(&subject, &[holding]))
    }

    /// Applies the pool's `preemption`. A higher band always wins. In the same band a unit stays, unless its team would
    /// keep at least the share that the challenger's team reaches.
    fn find_policy_rule(&self, unit: &StopUnit<'_>) -> Option<StopRule> {
        let preemption = self.view.pool.settings.policy.preemption;
        if preemption == Preemption::None {
            return None;
        }
        if mutants::is(Mutant::PreemptEquals) {
            return Some(StopRule::Priority);
        }

        let band = find_challenging_band(self.run);
        if unit.run.own_band() < band {
            return Some(StopRule::Priority);
        }

        if preemption != Preemption::Shares
            || unit.run.own_band() != band
            || unit.run.team() == self.run.team()
        {
            return None;
        }

        // Equals could take turns for ever, so the count of a run's stops protects it from them, and only from them.
        if unit.first().tries.is_exhausted() && self.outlook != StopOutlook::Unprotected {
            return None;
        }
        let left = self.shares.find_team_share(unit.run.team(), -(unit.measure_size(self.view.pool) as i64));
        (left >= self.find_reached_share()).then_some(StopRule::FairShare)
    }

    /// Lists the sizes to which `unit` may shrink, the smallest first.
    fn list_shrunk_sizes(&self, unit: &StopUnit<'_>) -> Vec<usize> {
        let input = self.view.input;
        let state = input.state;
        let Some(elastic) = unit.run.elastic() else { return Vec::new() };

        // Unfinished children may be running in the members' places.
        let is_complete = unit.members.len() == unit.run.elements.count() as usize;
        if !is_complete || state.trees.open_children(unit.id) > 0 {
            return Vec::new();
        }

        // A run restarts above its minimum only if it has a resize left with which to return those members.
        let step = elastic.settings.step.max(1) as usize;
        let mut sizes = Vec::from_iter((elastic.min as usize..unit.members.len()).step_by(step));
        let may_borrow = elastic.count_recent_resizes(input.now) + 1 < agreed::RESIZES_PER_HOUR;
        if !may_borrow {
            sizes.truncate(1);
        }

        // The members within the run's own booking go only to another holder of that booking.
        let booked = unit.count_booked(state, input.moment());
        let shares_booking = unit.members[..booked].last().is_some_and(|(_, member)| {
            state.is_within_booking(self.id, member.node, member.devices, input.wall)
        });
        if !shares_booking {
            sizes.retain(|size| *size >= booked);
        }
        sizes
    }

    /// An elastic run that saves checkpoints shrinks at its next one, or after a bounded wait. Others shrink at once.
    fn find_shrink_time(&self, unit: &StopUnit<'_>) -> Millis {
        let now = self.view.input.now;
        let is_fresh = || {
            self.outlook != StopOutlook::AfterBoot
                && has_just_saved(unit.run, &Vec::from_iter(unit.list_attempts()), now)
        };
        if !unit.run.has_save() || is_fresh() { now } else { self.run.waits_since.after(MAX_SHRINK_WAIT) }
    }

    /// Returns whether the challenger goes before the waiting run `other`, wherever the two stand in the queue.
    pub(super) fn outranks(&self, other: RunId, is_other_owner: bool) -> bool {
        let Some(run) = must_exist(self.view.input.state.run(other)) else { return true };

        // Between teams, a guarantee decides before any band.
        if self.is_of_other_team(other) && (is_other_owner || self.is_owner) {
            return !is_other_owner;
        }

        let may_preempt = self.is_owner || self.view.pool.settings.policy.preemption != Preemption::None;
        may_preempt && find_challenging_band(run) < find_challenging_band(self.run)
    }

    /// Returns the concession by which the challenger takes over the claim at `position`, if it may.
    ///
    /// A run that was already waiting when the claim was made has had its chance to stop the same victims. A protected
    /// run that restarts keeps its protection.
    pub(super) fn find_takeover(
        &self,
        scenario: &PoolScenario<'_>,
        position: usize,
    ) -> Option<Concession<'a>> {
        let input = self.view.input;
        let state = input.state;
        let reservation = &scenario.timeline.reservations()[position];
        let other = reservation.run;
        if reservation.kind != ReservationKind::Claim || other == self.id {
            return None;
        }
        let claim = must_exist(state.claim(other))?;
        let run = must_exist(state.run(other))?;

        if !claim.is_older_than(self.id, self.run.queued) {
            return None;
        }

        // A holder keeps its claim on booked resources, and takes them from any other run. Elsewhere the rank decides.
        let is_booked_for = |run| {
            claim
                .places
                .iter()
                .any(|place| state.is_within_booking(run, place.node, place.devices, input.wall))
        };
        let is_protected = run.is_protected() && (claim.is_restart || run.startable() == 0);
        let wins = is_booked_for(self.id) || (!is_protected && self.outranks(other, reservation.is_owner));
        if !wins || is_booked_for(other) {
            return None;
        }

        let rank =
            StopRank { severity: StopSeverity::Withdraw, overrides_protection: false, band: run.own_band() };
        Some(Concession {
            what: Conceded::Claim(position),
            rule: StopRule::Priority,
            cost: StopCost::new(rank, 0, claim.since),
            from: input.now,
            losses: TeamLosses::default(),
        })
    }
}
