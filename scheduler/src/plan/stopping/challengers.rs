//! Finds the waiting runs for which it is worth searching for victims, the most entitled first.

use super::rights::find_challenging_band;
use super::victims::StopUnit;
use super::yielding::is_fresh;
use crate::access::principal;
use crate::demand::Demand;
use crate::ids::{Fence, NodeId, RunId};
use crate::index::{Demands, Queue};
use crate::mutants::{self, Mutant};
use crate::plan::pass::Plan;
use crate::plan::placement::timeline::{PoolInPass, ReservationKind};
use crate::plan::queue::queue_walk::QueueWalk;
use crate::plan::scenario::PoolScenario;
use crate::policy::{Band, Preemption};
use crate::resources::Resources;
use crate::run_quota::QuotaHolder;
use crate::state::runs::{Attempt, Run};
use crate::time::Millis;
use std::cell::OnceCell;
use std::collections::BTreeMap;

/// The maximum number of branches of the queue that one round visits.
const MAX_STEPS: usize = 1024;
/// The maximum number of a holder's equal runs, or of the elements of one run, for which borrowers are recalled at once.
pub(super) const MAX_RECALLS: usize = 256;

/// The waiting runs that one walk over the queue selects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ChallengerRound {
    /// The holders of active bookings.
    Holders,
    /// The runs of a priority band that are within their team's guarantee.
    Owners(Band),
    /// All runs of a priority band.
    Everyone(Band),
}

/// A summary of what could give way in a pool, with which most of a long queue is ruled out.
pub(super) struct StopSupply<'a> {
    view: PoolInPass<'a>,
    /// The units that could shrink, yield or move, which needs no right to preempt.
    flexible: Vec<StopUnit<'a>>,
    /// The largest need that the flexible units can make room for.
    max_need: Resources,
    all: OnceCell<Vec<StopUnit<'a>>>,
    lowest_band: OnceCell<Option<Band>>,
    /// The lowest band of each team's and each user's units, which is `None` if one of them is flexible.
    lowest_bands: OnceCell<[BTreeMap<&'a str, Option<Band>>; 2]>,
    has_fresh_units: bool,
}

/// Lists the attempts in a pool that are not stopping.
fn list_attempts<'a>(
    view: PoolInPass<'a>,
    selects: impl Fn(&Attempt) -> bool,
) -> impl Iterator<Item = (Fence, &'a Attempt, &'a Run)> {
    let state = view.input.state;
    let selected =
        state.attempts().filter(move |(_, attempt)| attempt.stopping.is_none() && selects(attempt));
    selected.filter_map(move |(fence, attempt)| {
        Some((fence, attempt, state.run(attempt.slot.run).filter(|run| run.pool == view.id)?))
    })
}

/// Lists all units of a pool.
pub(super) fn list_units(view: PoolInPass<'_>) -> Vec<StopUnit<'_>> {
    StopUnit::group(
        view.input.state,
        &mut list_attempts(view, |_| true).map(|(fence, attempt, _)| (fence, attempt)),
    )
}

impl<'a> StopSupply<'a> {
    /// `elastic` has the pool's running elastic runs.
    pub(super) fn survey(view: PoolInPass<'a>, elastic: &[RunId]) -> StopSupply<'a> {
        let state = view.input.state;
        let now = view.input.now;
        let options = state.pool_options.get(&view.id);
        let mut attempts = BTreeMap::new();
        if let Some(turn) = options.and_then(|options| options.yield_after) {
            attempts.extend(
                list_attempts(view, |attempt| is_fresh(attempt, turn, now))
                    .map(|(fence, attempt, _)| (fence, attempt)),
            );
        }
        let has_fresh_units = !attempts.is_empty();
        let borrowed = elastic.iter().filter_map(|id| state.run(*id)?.list_borrowed_members().next());
        attempts.extend(borrowed.filter_map(|fence| Some((fence, state.attempt(fence)?))));
        let flexible = StopUnit::group(state, &mut attempts.into_iter());
        let mut freed: BTreeMap<NodeId, Resources> = BTreeMap::new();
        for member in flexible.iter().flat_map(StopUnit::list_attempts) {
            let sum = freed.entry(member.node).or_insert_with(|| {
                let stopping =
                    state.attempts_on(member.node).filter(|(_, attempt)| attempt.stopping.is_some());
                let free = state.node(member.node).map(|node| node.free).unwrap_or_default();
                stopping.fold(free, |free, (_, attempt)| free.plus(&attempt.resources))
            });
            *sum = sum.plus(&member.resources);
        }
        let max_need = freed.values().fold(Resources::default(), |max, free| max.max_of_each(free));
        let (all, lowest_band, lowest_bands) = Default::default();
        StopSupply { view, flexible, max_need, all, lowest_band, lowest_bands, has_fresh_units }
    }

    fn defragments(&self) -> bool {
        self.view.input.state.pool_options.get(&self.view.id).is_some_and(|options| options.defragments)
    }

    /// Returns whether anything can give way to a run that has no right to preempt.
    pub(super) fn is_flexible(&self) -> bool {
        !self.flexible.is_empty() || self.defragments()
    }

    /// Returns the units that may give way in `round` to a run with `demand`, which may be the holder of a booking.
    pub(super) fn list_units(
        &self,
        round: ChallengerRound,
        demand: &Demand,
        is_holder: bool,
    ) -> &[StopUnit<'a>] {
        if is_holder || self.may_preempt(round) || self.may_defragment(demand) {
            self.all.get_or_init(|| list_units(self.view))
        } else {
            &self.flexible
        }
    }

    fn is_outranked(&self, lowest: Band, band: Band) -> bool {
        match self.view.pool.settings.policy.preemption {
            Preemption::None => false,
            Preemption::Bands => lowest < band || mutants::is(Mutant::PreemptEquals),
            Preemption::Shares => lowest <= band,
        }
    }

    fn may_preempt(&self, round: ChallengerRound) -> bool {
        let ChallengerRound::Everyone(band) = round else { return true };
        let find_lowest = || list_attempts(self.view, |_| true).map(|(.., run)| run.band).min();
        self.is_outranked(Band::Low, band)
            && self.lowest_band.get_or_init(find_lowest).is_some_and(|lowest| self.is_outranked(lowest, band))
    }

    /// Moves free no capacity, so they help only a run that would fit if all free capacity were on one node.
    fn may_defragment(&self, min: &Demand) -> bool {
        self.view.nodes.pool(self.view.id).filter(|_| self.defragments()).is_some_and(|nodes| {
            let free = nodes.free().fold(Resources::default(), |sum, (free, _)| sum.plus(&free));
            let smallest = self
                .view
                .pool
                .sizes
                .iter()
                .flatten()
                .next()
                .map_or(self.view.pool.capacity(), |(size, _)| size);
            free.times(&min.need.on(smallest)) >= min.members.into()
        })
    }

    /// Returns whether stops for a run of `band` could give quota back to `holder`.
    fn may_refund(&self, holder: &QuotaHolder, band: Band) -> bool {
        let state = self.view.input.state;
        let [teams, users] = self.lowest_bands.get_or_init(|| {
            let preempts = self.view.pool.settings.policy.preemption != Preemption::None;
            let running = list_attempts(self.view, |_| preempts)
                .map(|(_, attempt, run)| (attempt.slot.run, Some(run.band)));
            let mut lowest: [BTreeMap<&str, Option<Band>>; 2] = Default::default();
            for (id, band) in running.chain(self.flexible.iter().map(|unit| (unit.id, None))) {
                for (bands, name) in
                    lowest.iter_mut().zip([state.charged_team(id), principal::user_of(state.owner(id))])
                {
                    bands.entry(name).and_modify(|known| *known = band.min(*known)).or_insert(band);
                }
            }
            lowest
        });
        let lowest = match holder {
            QuotaHolder::Team(team) => teams.get(team.as_str()),
            QuotaHolder::User(user) => users.get(user.as_str()),
            _ => return true,
        };
        lowest.is_some_and(|lowest| *lowest < Some(band))
    }

    /// Returns whether stops could help any of `demands` in `round`.
    fn may_help(
        &self,
        scenario: &PoolScenario<'_>,
        round: ChallengerRound,
        demands: &Demands,
        has_claims: bool,
    ) -> bool {
        let PoolInPass { input, pool, .. } = self.view;
        let state = input.state;
        let first = demands.bounds.first.run();
        let min = &demands.bounds.min;
        let band = match round {
            ChallengerRound::Holders => return scenario.timeline.is_holder(state, first, scenario.at),
            ChallengerRound::Owners(_)
                if !scenario.constraints.is_some_and(|pool| pool.may_be_guaranteed(first, min)) =>
            {
                return false;
            }
            ChallengerRound::Owners(band) | ChallengerRound::Everyone(band) => band,
        };
        if demands.bounds.priority_band < band && !mutants::is(Mutant::PreemptByAge) {
            return false;
        }
        if scenario.timeline.is_holder(state, first, scenario.at) {
            return true;
        }
        let has_room = || {
            self.max_need.fits(&min.need.on(&Resources::default()))
                || self
                    .view
                    .nodes
                    .pool(self.view.id)
                    .is_some_and(|nodes| nodes.last_host(&min.need, 1, input.silent).is_some())
        };
        let may_get_quota = || {
            let holding = state.find_holding(first, pool, min.need, min.members, None);
            let subject = state.find_subject(first, pool);
            scenario.quota.count_allowed(&subject, &[holding], input.moment()) > 0
                || scenario
                    .quota
                    .list_obstacles(&subject, &[holding], input.moment())
                    .iter()
                    .all(|obstacle| self.may_refund(&obstacle.key.holder, band))
        };
        (has_claims
            || self.may_preempt(round)
            || (!self.flexible.is_empty() && has_room())
            || self.may_defragment(min))
            && (scenario.quota.is_empty() || may_get_quota())
    }

    /// Lists the challengers of `round` in queue order, in groups of equal runs. If runs can yield, those that have had
    /// the least execution time come first.
    pub(super) fn list_challengers(
        &self,
        scenario: &PoolScenario<'_>,
        queue: &Queue,
        round: ChallengerRound,
        is_open: &dyn Fn(RunId, &Run) -> bool,
        plan: &mut Plan,
    ) -> Vec<Vec<(RunId, &'a Run)>> {
        let PoolInPass { input, pool, .. } = self.view;
        let has_claims =
            scenario.timeline.reservations().iter().any(|other| other.kind == ReservationKind::Claim)
                && pool.settings.policy.preemption != Preemption::None;
        let roots = queue.demands().filter(|(_, root)| self.may_help(scenario, round, root, has_claims));
        let mut walk = QueueWalk::new(input, pool, roots.map(|(lane, root)| (lane, root.bounds.first, root)));
        if self.has_fresh_units {
            walk.sort_by(|demands| demands.bounds.min.service_level.into());
        }
        let mut groups = Vec::new();
        let mut shortest = BTreeMap::new();
        // A search visits every unit, so a large pool gets fewer of them.
        let mut budget: usize = 1024;
        for _ in 0..MAX_STEPS {
            let Some((lane, first, demands)) = walk.next().filter(|_| budget > 0) else { break };
            plan.steps += 1;
            if let Some(sides) = demands.sides() {
                let helped = sides.iter().filter(|side| self.may_help(scenario, round, side, has_claims));
                helped.for_each(|side| walk.push(lane, side.bounds.first, side));
                continue;
            }
            let demand = demands.bounds.min;
            let runs = lane
                .shape(&demand)
                .into_iter()
                .flat_map(|shape| shape.list_by_priority(first))
                .take(MAX_RECALLS);
            let mut group = Vec::new();
            for (id, run) in
                runs.filter_map(|id| Some((id, input.state.run(id)?))).filter(|(id, run)| is_open(*id, run))
            {
                let (ChallengerRound::Owners(band) | ChallengerRound::Everyone(band)) = round else {
                    group.push((id, run));
                    continue;
                };
                group.extend((find_challenging_band(run) == band).then_some((id, run)));
                // An equal run can do no better, unless it can stop the first run's own elements.
                if run.elements.counts().placed == 0 {
                    break;
                }
            }
            // Nor can a run that differs from an earlier one only in a longer time.
            let shape =
                Demand { time: Millis(u64::from(demand.time == Millis::NEVER)), lead: Millis(0), ..demand };
            let known = shortest.entry((lane.team(), lane.user(), shape)).or_insert(None);
            let Some((_, last)) = group.last().filter(|_| known.is_none_or(|time| demand.time < time)) else {
                continue;
            };
            if round != ChallengerRound::Holders && last.elements.counts().placed == 0 {
                *known = Some(demand.time);
            }
            budget = budget.saturating_sub(self.list_units(round, &demand, false).len().clamp(64, 256));
            groups.push(group);
        }
        groups
    }
}

/// Lists the rounds of a pass, the most entitled first.
pub(super) fn list_rounds(has_holders: bool, has_owners: bool) -> impl Iterator<Item = ChallengerRound> {
    let bands = [Band::High, Band::Medium, Band::Low];
    let owners = bands
        .map(ChallengerRound::Owners)
        .into_iter()
        .filter(move |_| has_owners && !mutants::is(Mutant::NeverReclaim));
    has_holders
        .then_some(ChallengerRound::Holders)
        .into_iter()
        .chain(owners)
        .chain(bands.map(ChallengerRound::Everyone))
}
