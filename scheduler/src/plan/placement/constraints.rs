//! The constraints that keep a pool's runs from using free capacity: run quotas, and the CPUs and memory that are
//! reserved for GPUs.
//!
//! A pass checks a whole branch of a lane at once, using the branch's first run and its minimum demand. This is valid
//! because all runs of a lane have the same accounts, and the results only get stricter for larger demands and as the
//! pass proceeds.

use super::eligibility::Eligibility;
use super::spare::{SpareCapacity, needs_spare};
use crate::command::Place;
use crate::demand::Demand;
use crate::ids::Fence;
use crate::ids::{NodeId, PoolId, RunId};
use crate::mutants::{self, Mutant};
use crate::plan::assertions::must_exist;
use crate::plan::pass::PlanInput;
use crate::plan::placement::reservation::PlannedStart;
use crate::plan::scaling::node_count::{count_fits_on, elements_on};
use crate::plan::scenario::{FutureScenario, PoolScenario};
use crate::policy::Backfill;
use crate::resources::{Need, Resources};
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::run_quota::{Holding, QuotaSubject, RunQuotas, is_fraction};
use crate::state::runs::{Attempt, Run};
use crate::time::Millis;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

/// The constraints of one pool, updated with the placements that the pass has made so far.
#[derive(Clone)]
pub(crate) struct PoolConstraints<'a> {
    input: &'a PlanInput<'a>,
    id: PoolId,
    pool: &'a Pool,
    /// The pass's copy of the run quota ledger.
    pub(crate) quota: RunQuotas,
    /// Whether the pool's machines may differ in a GPU model that a quota names.
    has_models: bool,
    /// Whether a limit may allow a fraction only on the GPUs that its accounts occupy already.
    limits_devices: bool,
    /// The ready nodes, grouped by size and GPU model. A run is charged the same on all nodes of a group.
    kinds: OnceCell<Vec<Vec<NodeId>>>,
    /// The CPUs and memory that runs without GPUs must leave for each GPU, or `None` if they may take everything.
    share_of_gpu: Option<Resources>,
    /// The spare capacity of each ready node that has GPUs.
    spare: OnceCell<BTreeMap<NodeId, SpareCapacity>>,
    /// What this pass has taken from `spare`.
    spare_taken: BTreeMap<NodeId, Vec<Resources>>,
    /// The starts of this pass that have a known end, including those in the pools that were planned earlier.
    pub(crate) started: Vec<TimedCharge>,
    promises: Vec<QuotaPromise<'a>>,
}

/// The quota that a start of this pass holds until `end`.
#[derive(Clone)]
pub(crate) struct TimedCharge {
    end: Millis,
    who: Eligibility,
    need: Need,
    places: Vec<Place>,
}

/// Quota that is kept for a waiting run, against the later runs of its user.
#[derive(Clone)]
pub(crate) struct QuotaPromise<'a> {
    pub(crate) run: RunId,
    pub(crate) holdings: Vec<Holding<'a>>,
    /// The time from which the quota is kept.
    pub(crate) from: Millis,
    /// The ledger as it will be at that time.
    pub(crate) ledger: RunQuotas,
    /// Whether the quota is kept against all later runs, because the run has the pool's first reservation.
    pub(crate) is_first: bool,
}

impl<'a> QuotaPromise<'a> {
    /// Returns the promise that keeps the quota for the `start` of a run against all later runs. Without a start, it keeps
    /// the quota from now on.
    pub(crate) fn draft(
        state: &'a State,
        present: PoolScenario<'_>,
        (id, run): (RunId, &Run),
        start: Option<&PlannedStart>,
    ) -> QuotaPromise<'a> {
        let PoolScenario { view, timeline, .. } = present;
        let from = start.map_or(view.input.now, |start| start.at);
        let places = start.map_or(&[][..], |start| &start.places);

        // A start within the run's own booking needs no quota.
        let is_own =
            |place: &Place| place.devices.is_subset(timeline.find_own_gpus(state, place.node, id, from));
        let holdings = if start.is_some() && timeline.is_holder(state, id, from) && places.iter().all(is_own)
        {
            Vec::new()
        } else if places.is_empty() {
            vec![state.find_holding(id, view.pool, run.need, run.demand().members, None)]
        } else {
            state.list_holdings_at(id, view.pool, run.need, places)
        };

        let mut future = FutureScenario::new(present);
        future.advance_to(from);
        QuotaPromise { run: id, holdings, from, ledger: future.scenario.quota, is_first: true }
    }
}

impl<'a> PoolConstraints<'a> {
    /// Returns the constraints of a pool, or `None` if it has none. `quota` is the ledger of the pass.
    pub(crate) fn find(
        input: &'a PlanInput<'a>,
        id: PoolId,
        quota: &RunQuotas,
    ) -> Option<PoolConstraints<'a>> {
        let state = input.state;
        let pool = state.pool(id)?;
        let mut share_of_gpu = state.find_run_rules(id, None).find_share_of_gpu();
        if mutants::is(Mutant::StrandGpus) {
            share_of_gpu = None;
        }

        if share_of_gpu.is_none() && !quota.covers(&pool.settings) {
            return None;
        }

        let has_models = state.machines().has_pool(id) && quota.limits_models(&pool.settings);
        Some(PoolConstraints {
            input,
            id,
            pool,
            quota: quota.clone(),
            has_models,
            limits_devices: quota.limits_devices(&pool.settings),
            kinds: OnceCell::new(),
            share_of_gpu,
            spare: OnceCell::new(),
            spare_taken: BTreeMap::new(),
            started: Vec::new(),
            promises: Vec::new(),
        })
    }

    /// Adds the starts that the pass has made in other pools, whose quota becomes free when they end.
    #[must_use]
    pub(crate) fn after(self, started: &[TimedCharge]) -> PoolConstraints<'a> {
        PoolConstraints { started: started.to_vec(), ..self }
    }

    pub(crate) fn has_owners(&self) -> bool {
        self.quota.has_owners(&self.pool.settings)
    }

    /// Returns whether quota depends on where a run with `need` starts, or can get tighter when another run ends. Only a
    /// scenario then tells whether it allows a start.
    pub(crate) fn is_intricate(&self, need: Need) -> bool {
        self.find_kinds(need).is_some() || self.quota.may_withhold() || self.may_share_device(need)
    }

    /// Returns whether a run with `need` takes less quota on a GPU that its accounts hold already.
    pub(crate) fn may_share_device(&self, need: Need) -> bool {
        self.limits_devices && is_fraction(&to_part(need))
    }

    pub(crate) fn add_promise(&mut self, promise: QuotaPromise<'a>) {
        self.promises.push(promise);
    }

    /// Keeps only the promises that `selects` accepts.
    pub(crate) fn retain_promises(&mut self, selects: impl Fn(&QuotaPromise<'a>) -> bool) {
        self.promises.retain(selects);
    }

    /// Returns whether `run` can hold `holdings` for `time`, without taking the quota that is kept for an earlier
    /// run. Without backfill, it may not pass such a run at all.
    pub(crate) fn keeps_promises(&self, run: RunId, time: Millis, holdings: &[Holding<'_>]) -> bool {
        self.promises.iter().all(|promise| self.keeps_promise(promise, run, time, holdings))
    }

    /// Returns whether `run` can hold `holdings` for `time` without breaking `promise`.
    fn keeps_promise(
        &self,
        promise: &QuotaPromise<'_>,
        run: RunId,
        time: Millis,
        holdings: &[Holding<'_>],
    ) -> bool {
        let now = self.input.moment();
        let subject = self.find_subject(run);
        let waiting = self.find_subject(promise.run);

        let is_bound = promise.run != run && (promise.is_first || subject.user == waiting.user);
        if !is_bound {
            return true;
        }
        if self.pool.settings.policy.backfill == Backfill::None {
            return false;
        }
        if now.time.after(time) <= promise.from {
            return true;
        }

        // The two runs overlap. That is harmless if the waiting run can still start, or is no worse off than before.
        let mut ledger = promise.ledger.clone();
        ledger.charge(&subject, holdings, now);
        let list_obstacles = |ledger: &RunQuotas| ledger.list_obstacles(&waiting, &promise.holdings, now);
        ledger.count_allowed(&waiting, &promise.holdings, now) > 0
            || list_obstacles(&ledger) == list_obstacles(&promise.ledger)
    }

    /// Returns the first end of a start of this pass after the time `after`.
    pub(crate) fn find_next_refund(&self, after: Millis) -> Option<Millis> {
        self.started.iter().map(|charge| charge.end).filter(|end| *end > after).min()
    }

    /// Gives `quota` back what the starts of this pass free between the times `after` and `until`.
    pub(crate) fn refund_starts(&self, quota: &mut RunQuotas, after: Millis, until: Millis) {
        let state = self.input.state;
        for charge in self.started.iter().filter(|charge| after < charge.end && charge.end <= until) {
            let Some(pool) = must_exist(state.run(charge.who.run).and_then(|run| state.pool(run.pool)))
            else {
                continue;
            };
            let holdings = list_charges(state, pool, &charge.who, charge.need, &charge.places);
            quota.refund(&state.find_subject(charge.who.run, pool), &holdings, self.input.moment());
        }
    }

    fn find_subject(&self, run: RunId) -> QuotaSubject<'a> {
        self.input.state.find_subject(run, self.pool)
    }

    fn find_holding(&self, run: RunId, need: Need, members: u32, node: Option<NodeId>) -> Holding<'a> {
        self.input.state.find_holding(run, self.pool, need, members, node)
    }

    /// Returns the groups of nodes on which `need` is charged differently, or `None` if it is charged the same on all
    /// nodes.
    fn find_kinds(&self, need: Need) -> Option<&[Vec<NodeId>]> {
        let varies = self.has_models || (need == Need::WholeNode && self.pool.is_unequal());
        if !varies {
            return None;
        }
        Some(self.kinds.get_or_init(|| self.group_nodes()))
    }

    /// Groups the ready nodes by size and GPU model. A node with several models is a group of its own.
    fn group_nodes(&self) -> Vec<Vec<NodeId>> {
        let state = self.input.state;
        let mut kinds: BTreeMap<_, Vec<NodeId>> = BTreeMap::new();
        for (id, node) in state.nodes().filter(|(_, node)| node.pool == self.id && node.is_ready()) {
            let names = state.find_gpu_names(id);
            let kind = (node.size, names.to_kind(), names.is_mixed().then_some(id));
            kinds.entry(kind).or_default().push(id);
        }
        kinds.into_values().collect()
    }

    /// Returns whether a node is large enough for a run, and has the labels that it requires.
    fn is_suitable(&self, node: NodeId, run: RunId, need: Need) -> bool {
        let state = self.input.state;
        count_fits_on(state, self.pool, Some(node), &need) > 0 && state.fulfils(node, run)
    }

    /// Lists one node that suits `run` from each group in `kinds`.
    fn list_examples(&self, run: RunId, need: Need, kinds: &[Vec<NodeId>]) -> impl Iterator<Item = NodeId> {
        kinds
            .iter()
            .filter_map(move |nodes| nodes.iter().copied().find(|node| self.is_suitable(*node, run, need)))
    }

    /// Returns an upper bound on the number of further runs with `demand` that quota allows, using the accounts of
    /// `run`.
    pub(crate) fn count_allowed(&self, run: RunId, demand: &Demand) -> u64 {
        let subject = self.find_subject(run);
        let now = self.input.moment();
        let holding = self.find_holding(run, demand.need, demand.members, None);
        let anywhere = self.quota.count_allowed(&subject, &[holding], now);
        if anywhere == 0 {
            return 0;
        }

        // If the charge depends on the node, add up the members that quota allows on each kind of node.
        let Some(kinds) = self.find_kinds(demand.need) else { return anywhere };
        let count_members = |node| {
            let member = Holding { running: 0, ..self.find_holding(run, demand.need, 1, Some(node)) };
            self.quota.count_allowed(&subject, &[member], now)
        };
        let members =
            self.list_examples(run, demand.need, kinds).map(count_members).reduce(u64::saturating_add);
        members.map_or(anywhere, |members| anywhere.min(members / u64::from(demand.members)))
    }

    /// Counts like [`Self::count_allowed`], for runs that start on nodes which do not exist yet.
    pub(crate) fn count_allowed_on_new_nodes(&self, run: RunId, demand: &Demand) -> u64 {
        let holding = Holding {
            needs_empty_devices: true,
            ..self.find_holding(run, demand.need, demand.members, None)
        };
        let allowed = self.quota.count_allowed(&self.find_subject(run), &[holding], self.input.moment());
        allowed.min(self.count_allowed(run, demand))
    }

    /// Returns whether `run`, with `demand`, stays within its team's guarantee on at least one node.
    pub(crate) fn is_guaranteed(&self, run: RunId, demand: &Demand) -> bool {
        self.is_guaranteed_where_fitting(run, demand, demand.need)
    }

    fn is_guaranteed_where_fitting(&self, run: RunId, demand: &Demand, need: Need) -> bool {
        match self.find_kinds(need) {
            Some(kinds) => self
                .list_examples(run, need, kinds)
                .any(|node| self.is_guaranteed_on(run, demand, Some(node))),
            None => self.is_guaranteed_on(run, demand, None),
        }
    }

    /// Returns whether [`Self::is_guaranteed`] can hold for any demand of at least `min`.
    pub(crate) fn may_be_guaranteed(&self, run: RunId, min: &Demand) -> bool {
        // Round zero amounts up: a run that needs none of a resource has no guarantee on it, but a slightly larger run
        // may.
        let Need::Part(part) = min.need else { return self.is_guaranteed(run, min) };
        let is_guaranteed_with = |gpu_milli| {
            let need = Need::Part(Resources { vcpu: part.vcpu.max(1), gpu_milli, ..part });
            self.is_guaranteed_where_fitting(run, &Demand { need, ..*min }, min.need)
        };

        // Runs with and without GPUs fall under different guarantees.
        is_guaranteed_with(part.gpu_milli.max(1)) || (part.gpu_milli == 0 && is_guaranteed_with(0))
    }

    pub(crate) fn is_guaranteed_on(&self, run: RunId, demand: &Demand, node: Option<NodeId>) -> bool {
        let holding = self.find_holding(run, demand.need, demand.members, node);
        self.quota.count_guaranteed(&self.find_subject(run), holding) > 0
    }

    /// Lists the suitable nodes on which `run` would borrow quota. The list is empty unless borrowing depends on the
    /// node.
    pub(crate) fn list_borrowed_nodes(&self, run: RunId, demand: &Demand) -> impl Iterator<Item = NodeId> {
        let kinds = self.find_kinds(demand.need).into_iter().flatten();
        kinds
            .filter(move |nodes| !self.is_guaranteed_on(run, demand, nodes.first().copied()))
            .flatten()
            .copied()
            .filter(move |node| self.is_suitable(*node, run, demand.need))
    }

    /// Returns the nodes on which not even one element of a run may start, although it may on others.
    pub(crate) fn find_forbidden(&self, run: RunId, need: Need) -> BTreeSet<NodeId> {
        let mut forbidden = BTreeSet::new();

        // The quota for a kind of node may be used up.
        for nodes in self.find_kinds(need).unwrap_or_default() {
            let holding = self.find_holding(run, need, 1, nodes.first().copied());
            if self.quota.count_allowed(&self.find_subject(run), &[holding], self.input.moment()) == 0 {
                forbidden.extend(nodes);
            }
        }

        // A node's GPUs may need all the CPUs or memory that are left.
        for (node, spare) in self.find_spare(need).into_iter().flatten() {
            if spare.count_fits(&to_part(need)) == 0 {
                forbidden.insert(*node);
            }
        }
        forbidden
    }

    /// Returns whether the constraints allow `run` to start the given number of elements on each of `nodes`.
    pub(crate) fn admits(&self, run: RunId, need: Need, nodes: &[(NodeId, u32)]) -> bool {
        let holdings = self.input.state.list_holdings(run, self.pool, need, nodes);
        nodes.iter().all(|(node, members)| self.count_spare_fits(*node, need) >= *members)
            && self.quota.count_allowed(&self.find_subject(run), &holdings, self.input.moment()) > 0
    }

    /// Lowers the number of members on each of `hosts` until the constraints allow the gang `run` to take all that
    /// remain, and returns the result. Earlier hosts are served first.
    pub(crate) fn trim_hosts(
        &self,
        run: RunId,
        need: Need,
        mut hosts: Vec<(NodeId, u32)>,
    ) -> Vec<(NodeId, u32)> {
        let subject = self.find_subject(run);
        let now = self.input.moment();
        let mut quota = self.quota.clone();

        hosts.retain_mut(|(node, members)| {
            *members = self.count_spare_fits(*node, need).min(*members);

            // Quota can limit the members of one host only if it depends on the node.
            if self.find_kinds(need).is_some() {
                let member = Holding { running: 0, ..self.find_holding(run, need, 1, Some(*node)) };
                let allowed = quota.count_allowed(&subject, &[member], now);
                *members = u32::try_from(allowed).unwrap_or(u32::MAX).min(*members);
                quota.charge(&subject, &[Holding { elements: (*members).into(), ..member }], now);
            }
            *members > 0
        });
        hosts
    }

    /// Returns how many further members quota allows a gang, at most.
    pub(crate) fn count_allowed_members(&self, run: RunId, need: Need) -> u32 {
        let member = Holding { running: 0, ..self.find_holding(run, need, 1, None) };
        let allowed = self.quota.count_allowed(&self.find_subject(run), &[member], self.input.moment());
        u32::try_from(allowed).unwrap_or(u32::MAX)
    }

    /// Charges the constraints for the run `who`, which starts an element of `demand` in each of `places`.
    pub(crate) fn charge(&mut self, who: &Eligibility, demand: &Demand, places: &[Place]) {
        let subject = self.find_subject(who.run);
        let now = self.input.moment();
        let end = self.input.now.after(demand.time);
        let holdings = list_charges(self.input.state, self.pool, who, demand.need, places);

        self.quota.charge(&subject, &holdings, now);

        // The start also counts in the ledger of each promise into whose time it lasts.
        for promise in self.promises.iter_mut().filter(|promise| end > promise.from) {
            promise.ledger.charge(&subject, &holdings, now);
        }

        if end != Millis::NEVER {
            self.started.push(TimedCharge { end, who: *who, need: demand.need, places: places.to_vec() });
        }
        self.take_spare(demand.need, places);
    }

    /// Takes `places` from what runs without GPUs may use.
    pub(crate) fn take_spare(&mut self, need: Need, places: &[Place]) {
        if self.find_spare(need).is_some()
            && let Some(spare) = self.spare.get_mut()
        {
            for place in places {
                spare.entry(place.node).and_modify(|left| left.take(&to_part(need)));
                self.spare_taken.entry(place.node).or_default().push(to_part(need));
            }
        }
    }

    /// Charges the ledger for `count` runs with `demand` that will start on nodes which do not exist yet.
    pub(crate) fn charge_future(&mut self, run: RunId, demand: &Demand, count: u64) {
        let each = self.find_holding(run, demand.need, demand.members, None);
        let all = Holding { elements: each.elements * count, running: count, ..each };
        self.quota.charge(&self.find_subject(run), &[all], self.input.moment());
    }

    /// Returns the number of elements of `need` that fit in the capacity of `node` that is not reserved for its GPUs,
    /// or `u32::MAX` if there is no such restriction.
    fn count_spare_fits(&self, node: NodeId, need: Need) -> u32 {
        let spare = self.find_spare(need).and_then(|spare| spare.get(&node));
        spare.map_or(u32::MAX, |spare| spare.count_fits(&to_part(need)))
    }

    /// Counts like [`Self::count_spare_fits`], but as if the attempts that `is_gone` selects had ended, and elements with the
    /// needs in `started` had started.
    pub(crate) fn count_spare_fits_without(
        &self,
        node: NodeId,
        need: Need,
        started: &mut dyn Iterator<Item = Need>,
        is_gone: &dyn Fn(Fence, &Attempt) -> bool,
    ) -> u32 {
        let Some(share) = self.find_share_of_gpu(need) else { return u32::MAX };
        if !self.find_spare(need).is_some_and(|spare| spare.contains_key(&node)) {
            return u32::MAX;
        }
        let Some(mut spare) = self.measure_spare(node, &share, is_gone) else { return u32::MAX };

        // Subtract the starts of the pass, and then those of the caller.
        for part in self.spare_taken.get(&node).into_iter().flatten() {
            spare.take(part);
        }
        for other in started.filter(|other| self.find_share_of_gpu(*other).is_some()) {
            spare.take(&to_part(other));
        }
        spare.count_fits(&to_part(need))
    }

    fn measure_spare(
        &self,
        node: NodeId,
        share: &Resources,
        is_gone: &dyn Fn(Fence, &Attempt) -> bool,
    ) -> Option<SpareCapacity> {
        let state = self.input.state;
        let mut spare = SpareCapacity::new(must_exist(state.node(node))?.capacity(self.pool), *share);
        for (fence, attempt) in state.attempts_on(node) {
            if needs_spare(&attempt.granted(), share) && !is_gone(fence, attempt) {
                spare.take(&attempt.resources);
            }
        }
        Some(spare)
    }

    /// Returns the number of elements of `need` that fit in the capacity of a new node that is not reserved for its
    /// GPUs, or `u32::MAX` if there is no such restriction.
    pub(crate) fn count_spare_fits_on_new_node(&self, need: Need) -> u32 {
        let spare = self.find_share_of_gpu(need).map(|share| SpareCapacity::new(self.pool.capacity(), share));
        spare.map_or(u32::MAX, |spare| {
            spare.count_fits(&to_part(need)).min(elements_on(self.pool.capacity(), &need))
        })
    }

    /// Returns the CPUs and memory that `need` must leave for each GPU, or `None` if it may take everything.
    fn find_share_of_gpu(&self, need: Need) -> Option<Resources> {
        self.share_of_gpu.filter(|share| matches!(need, Need::Part(part) if needs_spare(&part, share)))
    }

    /// Returns the capacity of each GPU node that is not reserved for its GPUs, or `None` if `need` is not restricted
    /// to that capacity.
    pub(crate) fn find_spare(&self, need: Need) -> Option<&BTreeMap<NodeId, SpareCapacity>> {
        let share = self.find_share_of_gpu(need)?;
        Some(self.spare.get_or_init(|| {
            let state = self.input.state;
            let nodes = state.nodes().filter(|(_, node)| node.pool == self.id && node.is_ready());
            let with_gpus = nodes.filter(|(_, node)| node.capacity(self.pool).gpu_milli > 0);
            with_gpus
                .filter_map(|(id, _)| Some((id, self.measure_spare(id, &share, &|_, _| false)?)))
                .collect()
        }))
    }
}

/// Lists what a start in `places` is charged. Further members of a run that has started count as no further running run.
pub(crate) fn list_charges<'a>(
    state: &'a State,
    pool: &Pool,
    who: &Eligibility,
    need: Need,
    places: &[Place],
) -> Vec<Holding<'a>> {
    let mut holdings = state.list_holdings_at(who.run, pool, need, places);
    if who.is_started {
        for holding in &mut holdings {
            holding.running = 0;
        }
    }
    holdings
}

fn to_part(need: Need) -> Resources {
    need.on(&Resources::default())
}
