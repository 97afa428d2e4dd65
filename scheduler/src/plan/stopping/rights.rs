//! Decides who may stop whom, and at what cost. This is the table of ranks in `docs/design/placement.md`.

use super::guarantees::{Guarantees, TeamLosses};
use super::victims::{StopCost, StopSeverity, StopUnit, cooldown_ends};
use super::yielding::is_interruptible;
use crate::access::principal;
use crate::command::{Place, QueueOrder, StopRule};
use crate::demand::Demand;
use crate::ids::{Fence, RunId};
use crate::index::PoolNodes;
use crate::limits::agreed;
use crate::mutants::{self, Mutant};
use crate::plan::growth::has_just_saved;
use crate::plan::placement::timeline::{PoolInPass, ReservationKind};
use crate::plan::queue::shares::PoolShares;
use crate::plan::scenario::PoolScenario;
use crate::policy::{Band, Preemption};
use crate::resources::{Need, Resources};
use crate::state::runs::Run;
use crate::time::Millis;
use crate::version;
use std::collections::{BTreeMap, BTreeSet};

/// The longest time for which a run waits for an elastic run's next checkpoint.
const MAX_SHRINK_WAIT: Millis = Millis::seconds(1800);
/// A yield may leave as much idle as the yielding run would use in this time.
const MAX_YIELD_WASTE: Millis = Millis::seconds(12 * 3600);

/// Returns the band with which a waiting run challenges others.
///
/// Waiting raises a run's band, and so its position in the queue, but gives it no right to stop others. Once the run
/// has started, the raised band protects it. Otherwise it would be stopped and come first again, in a loop.
pub(crate) fn find_challenging_band(run: &Run) -> Band {
    if mutants::is(Mutant::PreemptByAge) { run.band } else { Band::of(run.priority) }
}

/// Which obstacles to a stop are disregarded. Explanations look further than the planner does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopOutlook {
    Now,
    /// Runs that save checkpoints are expected to save again.
    Later,
    /// As `Later`, and `preemptible: false` has no effect on preemption.
    Unprotected,
}

/// What a concession takes away.
#[derive(Clone, Copy)]
pub(super) enum Conceded<'a> {
    /// A unit stops, and restarts at once with this number of members. With 0 it goes back to the queue.
    Unit(&'a StopUnit<'a>, usize),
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
        if let Conceded::Unit(unit, _) = self.what { Some(unit.id) } else { None }
    }
}

/// A waiting run that may take resources from others.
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
}

impl<'a> Challenger<'a> {
    pub(super) fn new(
        scenario: &PoolScenario<'a>,
        guarantees: &'a Guarantees<'a>,
        id: RunId,
        run: &'a Run,
    ) -> Challenger<'a> {
        let view = scenario.view;
        let state = scenario.view.input.state;
        let needs_gpus = !matches!(run.need, Need::Part(Resources { gpu_milli: 0, .. }));
        let mut intruders = BTreeMap::new();
        let own = scenario.timeline.list_own_bookings(state, id, scenario.at);
        for booking in own.filter(|booking| state.is_covered_by(id, &booking.stored.booking)) {
            for (node, part) in &booking.parts {
                let is_usable =
                    part.is_whole || (needs_gpus && part.overlaps(state.find_usable_gpus(*node, id)));
                if is_usable && state.fulfils(*node, id) && view.nodes.find_ready(*node).is_some() {
                    let found = booking.list_intruders(state, *node).into_iter();
                    intruders.extend(found.map(|(fence, _)| (fence, booking.stored.booking.name.as_str())));
                }
            }
        }
        let shares = PoolShares::new(view.input, view.pool);
        let demand = run.demand();
        Challenger {
            view,
            guarantees,
            shares,
            id,
            run,
            demand,
            is_owner: false,
            outlook: StopOutlook::Now,
            intruders,
        }
    }

    /// Limits the run to the rights of an owner. A booking recalls resources for waiting runs, but not for growth.
    pub(super) fn keep_to_guarantee(&mut self) {
        self.is_owner = true;
        self.intruders.clear();
    }

    /// Returns the size of the run, in millionths of a node.
    pub(super) fn measure_size(&self) -> u64 {
        let capacity = self.view.pool.capacity();
        self.run.need.on(capacity).dominant_part(capacity) * u64::from(self.demand.members)
    }

    fn is_of_other_team(&self, run: RunId) -> bool {
        self.view.input.state.charged_team(run) != self.view.input.state.charged_team(self.id)
    }

    /// Adds every way in which `unit` may give way, now or later, to `found`.
    pub(super) fn add_concessions(&self, unit: &'a StopUnit<'a>, found: &mut Vec<Concession<'a>>) {
        let PoolInPass { input, pool, .. } = self.view;
        let first = unit.first();
        if unit.id == self.id {
            return;
        }
        let mut add = |severity, rule: StopRule, size, from| {
            let losses = self.find_losses(unit, severity, size);
            let is_override =
                first.tries.is_exhausted() || (unit.run.is_protected() && severity != StopSeverity::Preempt);
            let cost = StopCost::new(
                (severity, is_override, unit.run.band),
                unit.measure_loss(pool, input.now),
                first.placed,
            );
            let has_guarantees = !losses.is_empty();
            if losses.are_permitted(self.is_owner) {
                found.push(Concession { what: Conceded::Unit(unit, size), rule, cost, from, losses });
            }
            has_guarantees
        };
        let booked = unit.count_booked(input.state, input.moment());
        let recall = unit.members.iter().find_map(|(fence, _)| self.intruders.get(fence));
        // A holder's run that has any booked GPU would recall it at once, so the two runs would stop each other in turn.
        let uses_booking = self.uses_own_booking(unit);
        let preemption = self.find_preemption_rule(unit).filter(|_| !uses_booking);
        let mature = first.placed.after(pool.settings.policy.min_run_time);
        let rested = if self.outlook == StopOutlook::Now { mature.max(cooldown_ends(pool)) } else { mature };
        for size in self.list_shrunk_sizes(unit, booked) {
            let is_urgent = recall.is_some() || preemption.is_some();
            let from = if is_urgent { mature } else { mature.max(self.find_shrink_time(unit)) };
            // The run takes back what is left when it restarts, so a larger size matters only for a guarantee.
            if !add(StopSeverity::Shrink, StopRule::Shrink, size, from) {
                break;
            }
        }
        if let Some(booking) = recall {
            add(StopSeverity::Recall, StopRule::Booking((*booking).to_owned()), 0, input.now);
            // The members outside the booking can be taken by the ordinary rules.
            if unit.members.iter().all(|(fence, _)| self.intruders.contains_key(fence)) {
                return;
            }
        }
        if let Some(rule) = preemption {
            add(StopSeverity::Preempt, rule, 0, rested);
        }
        let Some(options) = input.state.pool_options.get(&self.view.id) else { return };
        let is_resumable = (options.yield_after.is_some() || options.defragments)
            && !uses_booking
            && self.may_interrupt(unit);
        if let Some(due) = options
            .yield_after
            .filter(|_| is_resumable)
            .and_then(|turn| self.find_yield_time(unit, turn, mature))
        {
            add(StopSeverity::Yield, StopRule::Yield, 0, due);
        }
        // A run has only one claim, so arrays and gangs stay where they are.
        if is_resumable
            && options.defragments
            && unit.run.elements.count() == 1
            && !unit.run.elements.is_held()
        {
            let elsewhere =
                |nodes: &PoolNodes| nodes.last_host(&unit.run.need, 1, &BTreeSet::from([first.node]));
            if self.view.nodes.pool(self.view.id).and_then(elsewhere).is_some() {
                add(StopSeverity::Move, StopRule::Move, 1, rested);
            }
        }
    }

    fn find_losses(&self, unit: &StopUnit<'_>, severity: StopSeverity, size: usize) -> TeamLosses<'a> {
        match severity {
            _ if severity == StopSeverity::Move || !self.is_of_other_team(unit.id) => TeamLosses::default(),
            StopSeverity::Recall => self.guarantees.find_losses(unit, size).into_recalled(),
            _ => self.guarantees.find_losses(unit, size),
        }
    }

    /// Returns whether `concession` recalls booked resources that the challenger leaves unused in `places`. A booking gives
    /// no right to the rest of a gang's resources.
    pub(super) fn is_idle_recall(&self, concession: &Concession<'_>, places: &[Place]) -> bool {
        let (StopRule::Booking(_), Conceded::Unit(unit, _)) = (&concession.rule, concession.what) else {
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
        let reclaims = self.is_owner
            && self.is_of_other_team(unit.id)
            && !self.guarantees.find_losses(unit, 0).is_empty();
        let rule = if reclaims {
            StopRule::Guarantee
        } else {
            self.find_policy_rule(unit)
                .filter(|_| !unit.first().tries.is_exhausted() && !self.would_forfeit_guarantee(unit))?
        };
        let is_exposed = !unit.run.is_protected() || self.outlook == StopOutlook::Unprotected;
        (is_exposed || self.guarantees.is_uncovered(unit)).then_some(rule)
    }

    /// Returns whether the guarantee of the challenger's own team covers `unit`, but would not cover any of the challenger.
    /// Another team could then preempt the challenger, and `unit` would reclaim from that team, in a cycle.
    fn would_forfeit_guarantee(&self, unit: &StopUnit<'_>) -> bool {
        let PoolInPass { input, pool, .. } = self.view;
        let node = Some(unit.first().node);
        let uses_owned = || {
            let subject = input.state.find_subject(self.id, pool);
            let holding = input.state.find_holding(self.id, pool, self.demand.need, 1, node);
            let meter = input.state.run_quota().find_owning_meter(subject.pool, &holding);
            meter.is_some_and(|meter| meter.measure(&subject, &[holding]) > 0)
        };
        !self.guarantees.find_losses(unit, 0).are_permitted(false)
            && !self.is_of_other_team(unit.id)
            && !uses_owned()
    }

    /// Applies the pool's `preemption`. A higher band always wins. In the same band a unit stays, unless its team would
    /// keep at least the share that the challenger's team reaches.
    fn find_policy_rule(&self, unit: &StopUnit<'_>) -> Option<StopRule> {
        let band = find_challenging_band(self.run);
        let [team, own_team] = [unit.run.team(), self.run.team()];
        match self.view.pool.settings.policy.preemption {
            Preemption::None => None,
            _ if unit.run.band < band || mutants::is(Mutant::PreemptEquals) => Some(StopRule::Priority),
            Preemption::Shares if unit.run.band == band && team != own_team => {
                let left = self.shares.find_team_share(team, -(unit.measure_size(self.view.pool) as i64));
                (left >= self.shares.find_team_share(own_team, self.measure_size() as i64))
                    .then_some(StopRule::FairShare)
            }
            Preemption::Bands | Preemption::Shares => None,
        }
    }

    /// Lists the sizes to which `unit` may shrink, the smallest first. Its first `booked` members go only to a holder.
    fn list_shrunk_sizes(&self, unit: &StopUnit<'_>, booked: usize) -> Vec<usize> {
        let input = self.view.input;
        let state = self.view.input.state;
        // Unfinished children may be running in the members' places.
        let is_steady = || {
            unit.members.len() == unit.run.elements.count() as usize
                && state.trees.open_children(unit.id) == 0
        };
        let Some(elastic) = unit.run.elastic().filter(|_| is_steady()) else {
            return Vec::new();
        };
        let is_shared = unit.members[..booked].last().is_some_and(|(_, member)| {
            state.is_within_booking(self.id, member.node, member.devices, input.wall)
        });
        // A run restarts above its minimum only if it has a resize left with which to return those members.
        let may_borrow = elastic.count_recent_resizes(input.now) + 1 < agreed::RESIZES_PER_HOUR
            && state.version() >= version::REARRANGEMENTS;
        let sizes = (elastic.min as usize..unit.members.len()).step_by(elastic.settings.step.max(1) as usize);
        sizes
            .take(if may_borrow { usize::MAX } else { 1 })
            .filter(|size| is_shared || *size >= booked)
            .collect()
    }

    /// An elastic run that saves checkpoints shrinks at its next one, or after a bounded wait. Others shrink at once.
    fn find_shrink_time(&self, unit: &StopUnit<'_>) -> Millis {
        let now = self.view.input.now;
        let is_due =
            !unit.run.has_save() || has_just_saved(unit.run, &Vec::from_iter(unit.list_attempts()), now);
        if is_due { now } else { self.run.waits_since.after(MAX_SHRINK_WAIT) }
    }

    /// Returns the time from which `unit` may yield, in a pool whose turns have the length `turn`.
    fn find_yield_time(&self, unit: &StopUnit<'_>, turn: Millis, mature: Millis) -> Option<Millis> {
        let now = self.view.input.now;
        let first = unit.first();
        let due = first.placed.after(turn).max(mature).max(now);
        let will_save = match self.outlook {
            StopOutlook::Now => unit.is_fresh(turn, now),
            StopOutlook::Later | StopOutlook::Unprotected => !(now..=due).contains(&first.stated_end()),
        };
        let has_had_more = unit.find_yielding_level(turn, due)? > self.run.service().find_waiting_level(now);
        (will_save && has_had_more && self.may_take_turn_from(unit) && self.is_worth_yield(unit))
            .then_some(due)
    }

    /// A run that never saves cannot give the turn back, so the rest of the unit's resources may be idle until it ends.
    /// Runs that state no time are mostly short.
    fn is_worth_yield(&self, unit: &StopUnit<'_>) -> bool {
        let size = unit.measure_size(self.view.pool);
        let wait = self.run.planned_time();
        let idle = u128::from(size.saturating_sub(self.measure_size())) * u128::from(wait.0);
        self.run.expected_time() == Millis::NEVER
            || self.run.has_save()
            || idle <= u128::from(size) * u128::from(MAX_YIELD_WASTE.0)
    }

    /// Between teams or people, the challenger's share must not end up larger than the other's is now, so splitting
    /// work into short runs gains no share.
    fn may_take_turn_from(&self, unit: &StopUnit<'_>) -> bool {
        let shares = &self.shares;
        let part = self.measure_size() as i64;
        let [team, own_team] = [unit.run.team(), self.run.team()];
        let [user, own_user] =
            [unit.id, self.id].map(|run| principal::user_of(self.view.input.state.owner(run)));
        match self.view.pool.settings.order {
            _ if unit.run.band > self.run.band => false,
            _ if Band::of(unit.run.priority) < find_challenging_band(self.run)
                || mutants::is(Mutant::YieldBeyondShare) =>
            {
                true
            }
            QueueOrder::Fair | QueueOrder::People if team != own_team => {
                shares.find_team_share(team, 0) >= shares.find_team_share(own_team, part)
            }
            QueueOrder::People if user != own_user => {
                shares.find_personal_share(team, user, 0) >= shares.find_personal_share(team, own_user, part)
            }
            QueueOrder::Strict | QueueOrder::Fair | QueueOrder::People => true,
        }
    }

    /// Returns whether the challenger goes before the waiting run `other`, wherever the two stand in the queue.
    pub(super) fn outranks(&self, other: RunId, is_other_owner: bool) -> bool {
        let Some(run) = self.view.input.state.run(other) else { return true };
        let may_preempt = self.is_owner || self.view.pool.settings.policy.preemption != Preemption::None;
        match (self.is_of_other_team(other), is_other_owner) {
            (true, true) => false,
            (true, false) if self.is_owner => true,
            _ => may_preempt && find_challenging_band(run) < find_challenging_band(self.run),
        }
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
        let state = self.view.input.state;
        let reservation = &scenario.timeline.reservations()[position];
        let other = Some(reservation.run)
            .filter(|other| reservation.kind == ReservationKind::Claim && *other != self.id)?;
        let claim = state.claim(other)?;
        let run = state.run(other)?;
        let is_booked_for = |run| {
            claim
                .places
                .iter()
                .any(|place| state.is_within_booking(run, place.node, place.devices, input.wall))
        };
        let is_protected = run.is_protected() && (claim.is_restart || run.startable() == 0);
        let wins = is_booked_for(self.id) || (!is_protected && self.outranks(other, reservation.is_owner));
        // Within one millisecond, the ids tell which run was submitted first.
        let is_newcomer = (self.run.queued, self.id) > (claim.since, other);
        (wins && !is_booked_for(other) && is_newcomer).then(|| Concession {
            what: Conceded::Claim(position),
            rule: StopRule::Priority,
            cost: StopCost::new((StopSeverity::Withdraw, false, run.band), 0, claim.since),
            from: input.now,
            losses: TeamLosses::default(),
        })
    }
}
