//! Which run of a pool starts next, and on which nodes: at each step by a walk over all waiting runs and all nodes.

use super::capacity::{NaivePoolCapacity, NodeCounts, open};
use super::demand::{NaiveDemand, PassContext};
use super::reservations::NaiveReservations;
use super::running::NaiveRunningLimit;
use super::runs;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{PoolSettings, QueueOrder, QuotaKey};
use tidegate_scheduler::ids::{PoolId, RunId};
use tidegate_scheduler::policy::{Backfill, Band, Topology};
use tidegate_scheduler::state::elements::Waiting;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;

/// What a team has of a pool, and its weight. A team without weight comes after all that have some.
#[derive(Clone, Copy, Debug)]
struct NaiveTeamShare {
    has: u128,
    weight: u128,
}

impl NaiveTeamShare {
    fn is_less_than(self, other: NaiveTeamShare) -> bool {
        match (self.has, other.has) {
            (0, has) => has > 0,
            (_, 0) => false,
            _ if self.weight == 0 && other.weight == 0 => self.has < other.has,
            _ if self.weight == 0 || other.weight == 0 => self.weight > 0,
            _ => self.has * other.weight < other.has * self.weight,
        }
    }
}

fn share(state: &State, pool: &Pool, team: &str, now: Millis) -> NaiveTeamShare {
    let of = &pool.settings;
    let key = QuotaKey {
        region: of.region.clone(),
        family: Some(of.size.family.clone()),
        tier: of.tier,
        workspace: Some(of.workspace.clone()),
        team: Some(team.to_owned()),
    };
    let history = pool.teams.get(team).copied().unwrap_or_default();
    NaiveTeamShare {
        has: u128::from(history.rate()) * 1000 + u128::from(history.average_milli(now)),
        weight: state.quota().allowance(&key).map_or(1, |allowance| allowance.weight.into()),
    }
}

/// A waiting run, and how many of its elements may still start in this pass.
struct NaiveWaitingRun<'a> {
    id: RunId,
    run: &'a Run,
    demand: NaiveDemand,
    left: u32,
    elements: Waiting<'a>,
}

/// The next start that is due.
#[derive(Clone, Debug)]
pub(crate) struct NextStart {
    pub(crate) run: RunId,
    pub(crate) demand: NaiveDemand,
    /// The element; for a gang, the first one.
    pub(crate) element: u32,
    /// Where the run delays no reservation, without the nodes on which it has failed if it fits elsewhere.
    pub(crate) open: NodeCounts,
    /// Whether the run starts on its claim. `open` then has exactly the claimed places.
    pub(crate) is_claimed: bool,
    /// The run fits only on nodes where it has failed.
    is_suspect: bool,
    at: usize,
}

/// One pass over a pool.
pub(crate) struct NaivePass<'a> {
    state: &'a State,
    id: PoolId,
    pool: &'a Pool,
    now: Millis,
    reserve_after: Millis,
    pub(crate) capacity: NaivePoolCapacity<'a>,
    waiting: Vec<NaiveWaitingRun<'a>>,
    shares: BTreeMap<&'a str, NaiveTeamShare>,
    reservations: NaiveReservations,
    /// The claims that are still to be served, the next one last.
    claims: Vec<RunId>,
    /// The runs whose claims hold resources.
    claimants: BTreeSet<RunId>,
    /// Whether a run has started on its claim, after which the queue waits for the next pass.
    has_redeemed: bool,
    /// How many more elements the workspace may run.
    running_limit: NaiveRunningLimit,
    /// The first run that did not fit.
    pub(crate) first: Option<(RunId, NaiveDemand)>,
}

fn collect_waiting(state: &State, id: PoolId) -> Vec<NaiveWaitingRun<'_>> {
    let entry = |(id, run)| match runs::startable(run) {
        0 => None,
        left => {
            let elements = run.elements.waiting();
            Some(NaiveWaitingRun { id, run, demand: NaiveDemand::of(run), left, elements })
        }
    };
    state.runs().iter().filter(|(_, run)| run.pool == id).filter_map(entry).collect()
}

fn next_element(waiting: &mut Waiting<'_>, is_suspect: bool) -> Option<u32> {
    if is_suspect { waiting.next_for_suspect_node() } else { waiting.next() }
}

/// Whether `one` starts before `other`: by band, then by the share of its team if several teams wait, then by
/// its own position.
fn goes_before(
    pool: &PoolSettings,
    shares: &BTreeMap<&str, NaiveTeamShare>,
    one: &NaiveWaitingRun<'_>,
    other: &NaiveWaitingRun<'_>,
) -> bool {
    let places =
        (runs::queue_position(pool, one.id, one.run), runs::queue_position(pool, other.id, other.run));
    if shares.len() > 1
        && places.0.0 == places.1.0
        && let (Some(own), Some(others)) = (shares.get(one.run.team()), shares.get(other.run.team()))
    {
        if own.is_less_than(*others) {
            return true;
        }
        if others.is_less_than(*own) {
            return false;
        }
    }
    places.0 < places.1
}

impl<'a> NaivePass<'a> {
    /// A pass over a pool, unless it is being deleted. `running_limit` is what its workspace may run.
    pub(crate) fn of(
        state: &'a State,
        id: PoolId,
        context: &PassContext<'_>,
        running_limit: NaiveRunningLimit,
    ) -> Option<NaivePass<'a>> {
        let PassContext { silent, now, reserve_after } = *context;
        let pool = state.pool(id).filter(|pool| !pool.deleting)?;
        let waiting = collect_waiting(state, id);
        let teams: BTreeSet<&str> = match pool.settings.order {
            QueueOrder::Fair | QueueOrder::People => waiting.iter().map(|entry| entry.run.team()).collect(),
            QueueOrder::Strict => BTreeSet::new(),
        };
        let shares = match teams.len() {
            0 | 1 => BTreeMap::new(),
            _ => teams.into_iter().map(|team| (team, share(state, pool, team, now))).collect(),
        };
        let claimed = waiting.iter().filter_map(|entry| {
            let claim = state.claim(entry.id).filter(|claim| claim.pool == id)?;
            Some((Band::of(entry.run.priority), Reverse((claim.since, entry.id))))
        });
        let claims = claimed.collect::<BTreeSet<_>>().into_iter().map(|(_, Reverse((_, run)))| run).collect();
        Some(NaivePass {
            claims,
            claimants: BTreeSet::new(),
            has_redeemed: false,
            state,
            id,
            pool,
            now,
            reserve_after,
            capacity: open(state, id, pool, silent),
            waiting,
            shares,
            reservations: NaiveReservations::default(),
            running_limit,
            first: None,
        })
    }

    /// Whether several teams share the pool.
    pub(crate) fn is_shared(&self) -> bool {
        !self.shares.is_empty()
    }

    /// Whether nodes are reserved for a waiting run.
    pub(crate) fn has_reservations(&self) -> bool {
        !self.reservations.is_empty()
    }

    /// Describes what keeps the other runs from starting.
    pub(crate) fn describe(&self) -> String {
        let NaivePass { capacity, reservations, first, now, pool, .. } = self;
        let backfill = pool.settings.policy.backfill;
        format!("backfill {backfill:?} at {now}: {reservations:?}; {first:?} does not fit; {capacity:?}")
    }

    pub(crate) fn running_limit(&self) -> NaiveRunningLimit {
        self.running_limit
    }

    /// The next run that can start. Runs before it that do not fit are skipped.
    pub(crate) fn next(&mut self) -> Option<NextStart> {
        while let Some(run) = self.claims.pop() {
            if let Some(start) = self.serve_claim(run) {
                self.has_redeemed = true;
                return Some(start);
            }
        }
        while self.running_limit.all > 0 && !self.has_redeemed {
            let at = self.next_waiting()?;
            let NaiveWaitingRun { id, demand, ref elements, .. } = self.waiting[at];
            if demand.members > self.running_limit.for_run(id, self.waiting[at].run) {
                self.skip_demand(at);
                continue;
            }
            let mut open = self.capacity.count_openings(&demand, self.now);
            let mut is_suspect = false;
            if let Some(failed_on) = self.waiting[at].run.failed_on() {
                let mut elsewhere = open.clone();
                elsewhere.retain(|node, _| !failed_on.contains(node));
                if self.capacity.is_enough(&demand, &elsewhere) {
                    open = elsewhere;
                } else {
                    is_suspect = demand.members == 1;
                }
            }
            if self.capacity.is_enough(&demand, &open)
                && let Some(element) = next_element(&mut elements.clone(), is_suspect)
            {
                return Some(NextStart { run: id, demand, element, open, is_claimed: false, is_suspect, at });
            }
            self.skip_run(at);
        }
        None
    }

    /// Returns the start of a run that fits on its claimed nodes now. Otherwise holds what is being freed for it.
    fn serve_claim(&mut self, id: RunId) -> Option<NextStart> {
        let claimed = &self.state.claim(id)?.nodes;
        let at = self.waiting.iter().position(|entry| entry.id == id)?;
        let NaiveWaitingRun { run, demand, ref elements, .. } = self.waiting[at];
        if claimed.iter().any(|(node, _)| !self.capacity.nodes.contains_key(node)) {
            return None;
        }
        let open = self.capacity.count_openings(&demand, self.now);
        let fits = claimed.iter().all(|(node, members)| open.get(node).is_some_and(|count| count >= members));
        if fits && demand.members <= self.running_limit.for_run(id, run) {
            let (element, open) = (elements.clone().next()?, claimed.iter().copied().collect());
            return Some(NextStart {
                run: id,
                demand,
                element,
                open,
                is_claimed: true,
                is_suspect: false,
                at,
            });
        }
        if self.reservations.add_claim(&mut self.capacity, &demand, claimed, self.now) {
            self.claimants.insert(id);
        }
        None
    }

    fn next_waiting(&self) -> Option<usize> {
        let mut next: Option<(usize, &NaiveWaitingRun<'_>)> = None;
        for (at, entry) in self.waiting.iter().enumerate().filter(|(_, entry)| entry.left > 0) {
            if next.is_none_or(|(_, first)| goes_before(&self.pool.settings, &self.shares, entry, first)) {
                next = Some((at, entry));
            }
        }
        next.map(|(at, _)| at)
    }

    /// No run of the same team that asks for the same starts in this pass.
    fn skip_demand(&mut self, at: usize) {
        let team = self.waiting[at].run.team();
        let demand = self.waiting[at].demand;
        for entry in
            self.waiting.iter_mut().filter(|entry| entry.demand == demand && entry.run.team() == team)
        {
            entry.left = 0;
        }
    }

    fn skip_run(&mut self, at: usize) {
        let id = self.waiting[at].id;
        let demand = self.waiting[at].demand;
        let run = self.waiting[at].run;
        self.first.get_or_insert((id, demand));
        let backfill = self.pool.settings.policy.backfill;
        let max = if backfill == Backfill::Conservative { 64 } else { 1 };
        // There is enough free capacity, but in several domains: another node would not help.
        let scattered = demand.topology == Topology::Required
            && self.capacity.have(&NaiveDemand { topology: Topology::Any, ..demand }, &BTreeSet::new());
        let is_served = self.claimants.contains(&id) && self.waiting[at].left == demand.members;
        let reserved = !is_served
            && self.reservations.count_queued() < max
            && self.reserve(&demand, run.queued, scattered);
        if backfill == Backfill::None {
            self.waiting.iter_mut().for_each(|entry| entry.left = 0);
        } else if is_served || (reserved && self.reservations.count_queued() < max) {
            self.waiting[at].left = 0;
        } else {
            self.skip_demand(at);
        }
    }

    /// Reserves the resources that the run can have first. Nodes that may still come count too, unless the existing ones
    /// suffice and are only scattered, or the provider failed lately and the existing ones will do.
    fn reserve(&mut self, demand: &NaiveDemand, queued: Millis, scattered: bool) -> bool {
        let failed = self.pool.boot_failures > 0 || self.state.scarce().of(self.pool).is_some();
        let offers: &[bool] = match (scattered, failed) {
            (true, _) => &[false],
            (false, true) => &[false, true],
            (false, false) => &[true],
        };
        let is_overdue = queued.after(self.reserve_after) <= self.now;
        for more in offers {
            let new = if *more { self.future_nodes() } else { Vec::new() };
            let first = self.reservations.find_earliest(&self.capacity, demand, &new, self.now);
            if let Some(reservation) =
                first.filter(|reservation| reservation.from < Millis::NEVER || is_overdue)
            {
                self.reservations.add(&mut self.capacity, demand, reservation, self.now);
                return true;
            }
        }
        false
    }

    /// When nodes should be ready that are on their way, or that could be requested.
    fn future_nodes(&self) -> Vec<Millis> {
        let boot = if self.pool.boot_time.0 > 0 { self.pool.boot_time } else { Millis::seconds(60) };
        let requestable_nodes = runs::requestable_nodes(self.state, self.id, self.now);
        let on_their_way = self.state.nodes().filter(|(_, node)| node.pool == self.id && node.is_coming());
        let coming = on_their_way.map(|(_, node)| node.requested.after(boot).max(self.now));
        coming.chain((0..requestable_nodes).map(|_| self.now.after(boot))).collect()
    }

    /// The run starts on the nodes that were chosen for it.
    pub(crate) fn start(&mut self, next_start: &NextStart) {
        let entry = &mut self.waiting[next_start.at];
        for _ in 0..next_start.demand.members {
            next_element(&mut entry.elements, next_start.is_suspect);
        }
        entry.left -= next_start.demand.members;
        self.running_limit.take(next_start.run, next_start.demand.members);
        let size = self.pool.capacity();
        let part = next_start.demand.need.on(size).dominant_part(size);
        if let Some(share) = self.shares.get_mut(entry.run.team()) {
            share.has += u128::from(part) * 1000 * u128::from(next_start.demand.members);
        }
    }
}
