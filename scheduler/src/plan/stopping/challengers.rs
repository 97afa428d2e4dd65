//! Finds the waiting runs for which it is worth searching for victims, the most entitled first.

use super::challenge::ChallengeScope;
use super::rights::{Challenger, find_challenging_band};
use super::victims::StopUnit;
use super::yielding::is_fresh;
use crate::access::principal;
use crate::demand::Demand;
use crate::ids::{Fence, NodeId, RunId};
use crate::index::{Demands, PoolNodes, Queue};
use crate::mutants::{self, Mutant};
use crate::plan::assertions::must_exist;
use crate::plan::pass::Plan;
use crate::plan::placement::timeline::{PoolInPass, ReservationKind};
use crate::plan::queue::queue_walk::QueueWalk;
use crate::plan::scenario::PoolScenario;
use crate::plan::trial::is_limited;
use crate::policy::{Band, Preemption};
use crate::resources::Resources;
use crate::run_quota::QuotaHolder;
use crate::state::State;
use crate::state::runs::{Attempt, Run};
use crate::time::Millis;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The maximum number of branches of the queue that one round visits.
const MAX_STEPS: usize = 1024;
/// The maximum number of a holder's equal runs, or of the elements of one run, for which borrowers are recalled at once.
pub(super) const MAX_RECALLS: usize = 256;

/// The number of units that the searches of one round may visit together, so a large pool gets fewer searches.
const UNITS_PER_ROUND: usize = 1024;
/// A search counts as a visit to at least and at most this many units.
const UNITS_PER_SEARCH: RangeInclusive<usize> = 64..=256;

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

impl ChallengerRound {
    pub(super) fn to_scope(self) -> ChallengeScope {
        match self {
            ChallengerRound::Holders => ChallengeScope::OwnBookings,
            ChallengerRound::Owners(_) | ChallengerRound::Everyone(_) => ChallengeScope::WholePool,
        }
    }
}

/// How easily the units of a team or a user give way. The smaller value gives way to more runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Resistance {
    /// A unit could shrink or yield for a run of any band.
    Flexible,
    /// A unit of this band could be preempted.
    Band(Band),
}

/// The least resistance among the units of each team and of each user.
#[derive(Default)]
struct Resistances<'a> {
    teams: BTreeMap<&'a str, Resistance>,
    users: BTreeMap<&'a str, Resistance>,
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
    resistances: OnceCell<Resistances<'a>>,
    /// Whether any unit has had its turn and has just saved, so that it could yield.
    has_fresh_units: bool,
    /// The number of nodes that the pool could request now.
    open: u64,
}

/// Lists the attempts in a pool that are not stopping, and that `selects` accepts.
fn list_attempts<'a>(
    view: PoolInPass<'a>,
    selects: impl Fn(&Attempt) -> bool,
) -> impl Iterator<Item = (Fence, &'a Attempt, &'a Run)> {
    let state = view.input.state;
    state.attempts().filter_map(move |(fence, attempt)| {
        if attempt.stopping.is_some() || !selects(attempt) {
            return None;
        }
        let run = must_exist(state.run(attempt.slot.run))?;
        (run.pool == view.id && state.find_host_pool(attempt, run) == view.id)
            .then_some((fence, attempt, run))
    })
}

/// Returns the most of each resource that any node has free once `units`, and the attempts that are stopping, have ended.
fn find_max_freed(state: &State, units: &[StopUnit<'_>]) -> Resources {
    let find_free = |node: NodeId| {
        let free = must_exist(state.node(node)).map(|node| node.free).unwrap_or_default();
        let stopping = state.attempts_on(node).filter(|(_, attempt)| attempt.stopping.is_some());
        stopping.fold(free, |free, (_, attempt)| free.plus(&attempt.resources))
    };

    let mut freed: BTreeMap<NodeId, Resources> = BTreeMap::new();
    for member in units.iter().flat_map(StopUnit::list_attempts) {
        let sum = freed.entry(member.node).or_insert_with(|| find_free(member.node));
        *sum = sum.plus(&member.resources);
    }
    freed.values().fold(Resources::default(), |max, free| max.max_of_each(free))
}

/// Lists all units of a pool.
pub(super) fn list_units(view: PoolInPass<'_>) -> Vec<StopUnit<'_>> {
    StopUnit::group(
        view.input.state,
        &mut list_attempts(view, |_| true).map(|(fence, attempt, _)| (fence, attempt)),
    )
}

impl<'a> StopSupply<'a> {
    /// Finds the units that could yield or shrink. `elastic` has the pool's running elastic runs.
    pub(super) fn survey(view: PoolInPass<'a>, elastic: &[RunId], open: u64) -> StopSupply<'a> {
        let state = view.input.state;
        let mut attempts = BTreeMap::new();

        // An attempt could yield if it has had its turn, and has just saved.
        if let Some(turn) = state.pool_options.get(&view.id).and_then(|options| options.yield_after) {
            for (fence, attempt, _) in list_attempts(view, |attempt| is_fresh(attempt, turn, view.input.now))
            {
                attempts.insert(fence, attempt);
            }
        }
        let has_fresh_units = !attempts.is_empty();

        // An elastic run could shrink if it has a borrowed member.
        for run in elastic.iter().filter_map(|id| must_exist(state.run(*id))) {
            if let Some(fence) = run.list_borrowed_members().next()
                && let Some(attempt) = must_exist(state.attempt(fence))
            {
                attempts.insert(fence, attempt);
            }
        }

        let flexible = StopUnit::group(state, &mut attempts.into_iter());
        StopSupply {
            view,
            max_need: find_max_freed(state, &flexible),
            flexible,
            all: OnceCell::new(),
            lowest_band: OnceCell::new(),
            resistances: OnceCell::new(),
            has_fresh_units,
            open,
        }
    }

    fn defragments(&self) -> bool {
        self.view.input.state.pool_options.get(&self.view.id).is_some_and(|options| options.defragments)
    }

    /// Returns whether anything can give way to a run that has no right to preempt.
    pub(super) fn is_flexible(&self) -> bool {
        !self.flexible.is_empty() || self.defragments()
    }

    /// Returns the units that may give way to `challenger` in `round`.
    pub(super) fn list_units_for(
        &self,
        scenario: &PoolScenario<'_>,
        round: ChallengerRound,
        challenger: &Challenger<'_>,
    ) -> &[StopUnit<'a>] {
        if scenario.timeline.is_holder(self.view.input.state, challenger.id, scenario.at) {
            return self.list_all_units();
        }
        self.list_units(round, &challenger.demand)
    }

    /// Returns the units that may give way in `round` to a run with `demand` that holds no booking.
    fn list_units(&self, round: ChallengerRound, demand: &Demand) -> &[StopUnit<'a>] {
        if self.may_preempt(round) || self.may_defragment(demand) {
            self.list_all_units()
        } else {
            &self.flexible
        }
    }

    fn list_all_units(&self) -> &[StopUnit<'a>] {
        self.all.get_or_init(|| list_units(self.view))
    }

    /// Returns whether the pool's policy may let a run of `band` preempt one of the band `lowest`.
    fn is_outranked(&self, lowest: Band, band: Band) -> bool {
        match self.view.pool.settings.policy.preemption {
            Preemption::None => false,
            Preemption::Bands if mutants::is(Mutant::PreemptEquals) => true,
            Preemption::Bands => lowest < band,
            Preemption::Shares => lowest <= band,
        }
    }

    /// Returns whether the runs of `round` may have the right to stop any running attempt.
    fn may_preempt(&self, round: ChallengerRound) -> bool {
        let ChallengerRound::Everyone(band) = round else { return true };

        // Visit the attempts only if their bands can matter.
        if !self.is_outranked(Band::Low, band) {
            return false;
        }
        let find_lowest = || list_attempts(self.view, |_| true).map(|(.., run)| run.own_band()).min();
        self.lowest_band.get_or_init(find_lowest).is_some_and(|lowest| self.is_outranked(lowest, band))
    }

    /// Moves free no capacity, so they help only a run that would fit if all free capacity were on one node.
    fn may_defragment(&self, min: &Demand) -> bool {
        if !self.defragments() {
            return false;
        }
        let Some(nodes) = self.view.nodes.pool(self.view.id) else { return false };

        let pool = self.view.pool;
        let free = nodes.free().fold(Resources::default(), |sum, (free, _)| sum.plus(&free));
        let smallest_node = pool.sizes.iter().flatten().next().map_or(pool.capacity(), |(size, _)| size);
        free.times(&min.need.on(smallest_node)) >= min.members.into()
    }

    /// Returns whether stops for a run of `band` could give quota back to `holder`.
    fn may_refund(&self, holder: &QuotaHolder, band: Band) -> bool {
        let Resistances { teams, users } = self.resistances.get_or_init(|| self.measure_resistances());
        let least = match holder {
            QuotaHolder::Team(team) => teams.get(team.as_str()),
            QuotaHolder::User(user) => users.get(user.as_str()),
            _ => return true,
        };
        least.is_some_and(|least| *least < Resistance::Band(band))
    }

    fn measure_resistances(&self) -> Resistances<'a> {
        let state = self.view.input.state;
        let mut found = Resistances::default();
        let mut record = |run: RunId, resistance: Resistance| {
            let of_team = found.teams.entry(state.charged_team(run)).or_insert(resistance);
            *of_team = resistance.min(*of_team);
            let of_user = found.users.entry(principal::user_of(state.owner(run))).or_insert(resistance);
            *of_user = resistance.min(*of_user);
        };

        if self.view.pool.settings.policy.preemption != Preemption::None {
            for (_, attempt, run) in list_attempts(self.view, |_| true) {
                record(attempt.slot.run, Resistance::Band(run.own_band()));
            }
        }
        for unit in &self.flexible {
            record(unit.id, Resistance::Flexible);
        }
        found
    }

    /// Returns whether stops could help any of `demands` in `round`.
    fn may_help(&self, scenario: &PoolScenario<'_>, round: ChallengerRound, demands: &Demands) -> bool {
        let first = demands.bounds.first.run();
        let min = &demands.bounds.min;
        let is_holder = scenario.timeline.is_holder(self.view.input.state, first, scenario.at);

        // Rule out the runs that belong to another round.
        let (ChallengerRound::Owners(band) | ChallengerRound::Everyone(band)) = round else {
            return is_holder;
        };
        if matches!(round, ChallengerRound::Owners(_))
            && !scenario.constraints.is_some_and(|pool| pool.may_be_guaranteed(first, min))
        {
            return false;
        }
        let mut highest_band = demands.bounds.priority_band;
        if mutants::is(Mutant::PreemptByAge) {
            highest_band = Band::High;
        }
        if highest_band < band {
            return false;
        }

        // A holder can always recall borrowers. Any other run needs a way to both room and quota.
        is_holder
            || (self.may_make_room(scenario, round, min) && self.may_get_quota(scenario, first, min, band))
    }

    /// Returns whether a takeover, a preemption, a shrink, a yield or a move could make room for a demand of at least `min`.
    fn may_make_room(&self, scenario: &PoolScenario<'_>, round: ChallengerRound, min: &Demand) -> bool {
        let view = self.view;
        let may_take_over = view.pool.settings.policy.preemption != Preemption::None
            && scenario.timeline.reservations().iter().any(|other| other.kind == ReservationKind::Claim);
        if may_take_over || self.may_preempt(round) {
            return true;
        }

        // The flexible units help with their places, or with their quota or slots if a place is free or can be rented.
        if !self.flexible.is_empty() {
            let has_free_place =
                |nodes: &PoolNodes| nodes.last_host(&min.need, 1, view.input.silent).is_some();
            if self.max_need.fits(&min.need.on(&Resources::default()))
                || view.nodes.pool(view.id).is_some_and(has_free_place)
                || (self.open > 0 && is_limited(view.input.state, view.pool))
            {
                return true;
            }
        }
        self.may_defragment(min)
    }

    /// Returns whether the run `id` has the quota for `min`, or could get it by the stops that `band` permits.
    fn may_get_quota(&self, scenario: &PoolScenario<'_>, id: RunId, min: &Demand, band: Band) -> bool {
        let PoolInPass { input, pool, .. } = self.view;
        if scenario.quota.is_empty() {
            return true;
        }

        let subject = input.state.find_subject(id, pool);
        let holdings = [input.state.find_holding(id, pool, min.need, min.members, None)];
        if scenario.quota.count_allowed(&subject, &holdings, input.moment()) > 0 {
            return true;
        }
        let obstacles = scenario.quota.list_obstacles(&subject, &holdings, input.moment());
        obstacles.iter().all(|obstacle| self.may_refund(&obstacle.key.holder, band))
    }

    /// Lists the challengers of `round` in queue order, in groups of equal runs. If runs can yield, those that have had
    /// the least execution time come first.
    pub(super) fn list_challengers(
        &self,
        scenario: &PoolScenario<'_>,
        queue: &Queue,
        round: ChallengerRound,
        is_open: &dyn Fn(RunId) -> bool,
        plan: &mut Plan,
    ) -> Vec<Vec<(RunId, &'a Run)>> {
        // A round below every run's band would visit the whole queue, and select nobody.
        if let ChallengerRound::Owners(band) | ChallengerRound::Everyone(band) = round
            && queue.demands().all(|(_, root)| root.bounds.min_priority_band > band)
        {
            return Vec::new();
        }

        let roots = queue.demands().filter(|(_, root)| self.may_help(scenario, round, root));
        let roots = roots.map(|(lane, root)| (lane, root.bounds.first, root));
        let mut walk = QueueWalk::new(self.view.input, self.view.pool, roots);
        if self.has_fresh_units {
            walk.sort_by(|demands| demands.bounds.min.service_level.into());
        }

        let mut groups = Vec::new();
        let mut budget = UNITS_PER_ROUND;
        // For each person and shape of demand, the shortest time that already has a challenger.
        let mut shortest = BTreeMap::new();

        for _ in 0..MAX_STEPS {
            if budget == 0 {
                break;
            }
            let Some((lane, first, demands)) = walk.next() else { break };
            plan.steps += 1;

            // Descend into the branches that stops could help, down to a single demand.
            if let Some(sides) = demands.sides() {
                for side in sides.iter().filter(|side| self.may_help(scenario, round, side)) {
                    walk.push(lane, side.bounds.first, side);
                }
                continue;
            }
            let demand = demands.bounds.min;

            // A run can do no better than an earlier one from which it differs only in a longer time.
            let has_time = demand.time != Millis::NEVER;
            let shape =
                (lane.team(), lane.user(), has_time, Demand { time: Millis(0), lead: Millis(0), ..demand });
            if shortest.get(&shape).is_some_and(|time| demand.time >= *time) {
                continue;
            }

            let Some(equal_runs) = must_exist(lane.shape(&demand)) else { continue };
            let group = self.select_challengers(&mut equal_runs.list_by_priority(first), round, is_open);
            let Some((_, last)) = group.last() else { continue };
            if round != ChallengerRound::Holders && last.elements.counts().placed == 0 {
                shortest.insert(shape, demand.time);
            }

            let units = self.list_units(round, &demand).len();
            budget = budget.saturating_sub(units.clamp(*UNITS_PER_SEARCH.start(), *UNITS_PER_SEARCH.end()));
            groups.push(group);
        }
        groups
    }

    /// Selects the challengers of `round` among `equal_runs`, which have one demand and are in order of priority.
    fn select_challengers(
        &self,
        equal_runs: &mut dyn Iterator<Item = RunId>,
        round: ChallengerRound,
        is_open: &dyn Fn(RunId) -> bool,
    ) -> Vec<(RunId, &'a Run)> {
        let mut group = Vec::new();
        for id in equal_runs.take(MAX_RECALLS).filter(|id| is_open(*id)) {
            let Some(run) = must_exist(self.view.input.state.run(id)) else { continue };

            // All of a holder's runs recall resources.
            let (ChallengerRound::Owners(band) | ChallengerRound::Everyone(band)) = round else {
                group.push((id, run));
                continue;
            };

            if find_challenging_band(run) == band {
                group.push((id, run));
            }
            // An equal run can do no better, unless it can stop this run's own elements.
            if run.elements.counts().placed == 0 {
                break;
            }
        }
        group
    }
}

/// Lists the rounds of a pass, the most entitled first.
pub(super) fn list_rounds(has_holders: bool, has_owners: bool) -> Vec<ChallengerRound> {
    let bands = [Band::High, Band::Medium, Band::Low];
    let mut rounds = Vec::new();
    if has_holders {
        rounds.push(ChallengerRound::Holders);
    }
    if has_owners {
        rounds.extend(bands.map(ChallengerRound::Owners));
    }
    rounds.extend(bands.map(ChallengerRound::Everyone));

    if mutants::is(Mutant::NeverReclaim) {
        rounds.retain(|round| !matches!(round, ChallengerRound::Owners(_)));
    }
    rounds
}
