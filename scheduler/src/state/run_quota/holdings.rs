//! Translates runs, attempts and claims into what the ledger counts, and keeps the ledger equal to the state.

use super::{Meter, QueuedCharge, QuotaObstacle, RunQuotas, is_fraction};
use crate::access::{SERVER_USER, principal};
use crate::command::Place;
use crate::command::PoolSettings;
use crate::gpus::Devices;
use crate::ids::{Fence, NodeId, RunId};
use crate::resources::{Need, Resources};
use crate::run_quota::QuotaUnit;
use crate::state::State;
use crate::state::gpus::GpuNames;
use crate::state::migration;
use crate::state::pools::Pool;
use crate::state::quota::Now;
use crate::state::runs::{Attempt, Run};
use std::sync::Arc;

/// The attributes of a run that decide which accounts it is charged to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuotaSubject<'a> {
    pub(crate) pool: &'a PoolSettings,
    /// The [charged team](State::charged_team), which is empty if there is none.
    pub(crate) team: &'a str,
    pub(crate) user: &'a str,
    /// The class of the run, which is empty if it has none.
    pub(crate) class: &'a str,
    /// The partition of the run, which is empty if it has none.
    pub(crate) partition: &'a str,
    pub(crate) is_session: bool,
}

impl QuotaSubject<'_> {
    /// Returns a subject without a team, a user or a class, for measuring the resources of `pool`.
    fn anonymous(pool: &Pool) -> QuotaSubject<'_> {
        QuotaSubject { pool: &pool.settings, team: "", user: "", class: "", partition: "", is_session: false }
    }
}

/// The resources that a run holds, or would hold, on nodes of one kind.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Holding<'a> {
    /// The resources of each element.
    pub(crate) resources: Resources,
    pub(crate) elements: u64,
    /// The models of the node's GPUs.
    pub(crate) names: GpuNames<'a>,
    /// The devices that each element has. Before an element is placed, these are all devices that it could get.
    pub(crate) devices: Devices,
    /// The node of an element that is placed on exactly `devices`.
    pub(crate) placed_on: Option<NodeId>,
    /// How many of `devices` an element that is not placed can do without. On a node with several models, it needs quota
    /// for a model only if it cannot avoid it.
    pub(crate) spare_devices: u32,
    /// Whether fractions that are not placed cannot share the devices that their accounts occupy, as on a new node.
    pub(crate) needs_empty_devices: bool,
    /// How many of the elements fit on one node, and so at most on one of its GPUs. `None` if that is unknown.
    pub(crate) per_node: Option<u64>,
    /// The number of running runs that the holding counts as.
    pub(crate) running: u64,
    /// The number of queued runs that the holding counts as.
    pub(crate) queued: u64,
}

impl State {
    /// Returns the ledger of run quotas.
    pub fn run_quota(&self) -> &RunQuotas {
        &self.run_quota
    }

    /// Returns the accounts that a run would be charged to in `pool`.
    pub(crate) fn find_subject<'a>(&'a self, id: RunId, pool: &'a Pool) -> QuotaSubject<'a> {
        let settings = self.settings(id);
        QuotaSubject {
            pool: &pool.settings,
            team: self.charged_team(id),
            user: principal::user_of(
                settings.and_then(|settings| settings.owner.as_deref()).unwrap_or(SERVER_USER),
            ),
            class: settings.and_then(|settings| settings.class.as_deref()).unwrap_or_default(),
            partition: settings.and_then(|settings| settings.find_partition()).unwrap_or_default(),
            is_session: settings.is_some_and(|settings| settings.is_session),
        }
    }

    /// Returns the `Holding` of `run` if it starts `members` elements on `node`. If `node` is `None`, returns the
    /// minimum that the run would hold on any node of `pool`.
    pub(crate) fn find_holding(
        &self,
        run: RunId,
        pool: &Pool,
        need: Need,
        members: u32,
        node: Option<NodeId>,
    ) -> Holding<'_> {
        let mut holding = self.find_unrestricted_holding(pool, need, members, node);
        if members > 1 && is_fraction(&holding.resources) {
            let by_size = (!pool.is_unequal()).then(|| pool.capacity().times(&holding.resources).max(1));
            holding.per_node = if self.wants_distinct_nodes(run) { Some(1) } else { by_size };
        }

        let Some(node) = node else { return holding };
        if !holding.names.is_mixed() {
            return holding;
        }

        // On a node with several models, the run can get only the GPUs that match its requirements, and needs only some of them.
        let devices = self.find_matching_gpus(node, run);
        let present = devices.intersection(Devices::first(self.gpu_records(node).len())).count() as u32;
        let spare = present.saturating_sub(holding.resources.gpu_milli.div_ceil(1000));
        let spare_devices = if self.has_reached(migration::REARRANGEMENTS) { spare } else { 0 };
        Holding { devices, spare_devices, ..holding }
    }

    /// Returns a holding like [`State::find_holding`], for a run that can use any GPU.
    pub(in crate::state) fn find_unrestricted_holding(
        &self,
        pool: &Pool,
        need: Need,
        members: u32,
        node: Option<NodeId>,
    ) -> Holding<'_> {
        let size = match node.and_then(|node| self.node(node)) {
            Some(node) => *node.capacity(pool),
            None if pool.is_unequal() => Resources::default(),
            None => *pool.capacity(),
        };
        let names = node.map(|node| self.find_gpu_names(node)).unwrap_or_default();
        let resources = need.on(&size);
        let elements = members.into();
        Holding { resources, elements, names, devices: Devices::ALL, running: 1, ..Holding::default() }
    }

    /// Returns the holdings of `run` if it starts the given number of elements on each of `nodes`.
    pub(crate) fn list_holdings(
        &self,
        run: RunId,
        pool: &Pool,
        need: Need,
        nodes: &[(NodeId, u32)],
    ) -> Vec<Holding<'_>> {
        let find = |(at, &(node, members)): (usize, &(NodeId, u32))| Holding {
            running: u64::from(at == 0),
            ..self.find_holding(run, pool, need, members, Some(node))
        };
        nodes.iter().enumerate().map(find).collect()
    }

    /// Returns the holdings of `run` if it starts one element in each of `places`.
    pub(crate) fn list_holdings_at(
        &self,
        run: RunId,
        pool: &Pool,
        need: Need,
        places: &[Place],
    ) -> Vec<Holding<'_>> {
        let find = |(at, place): (usize, &Place)| {
            let holding = Holding {
                running: u64::from(at == 0),
                ..self.find_holding(run, pool, need, 1, Some(place.node))
            };

            // Earlier machine versions require quota for every model of a node that the run does not rule out.
            let is_exact = self.has_reached(migration::REARRANGEMENTS) && !place.devices.is_empty();
            if is_exact {
                Holding { devices: place.devices, placed_on: Some(place.node), spare_devices: 0, ..holding }
            } else {
                holding
            }
        };
        places.iter().enumerate().map(find).collect()
    }

    /// Returns the accounts that `attempt` is charged to, and what it holds. Of a gang, only the first placed member
    /// counts as a running run.
    pub(crate) fn find_charge(&self, attempt: &Attempt) -> Option<(QuotaSubject<'_>, Holding<'_>)> {
        let run = self.run(attempt.slot.run)?;
        let first = run.elements.placed().next().map(|(element, _)| element);
        let names = self.find_gpu_names(attempt.node);
        let holding = Holding {
            resources: attempt.resources,
            elements: 1,
            names,
            // Match an attempt without GPUs against all GPUs of its node, so that it has the same owners as the node.
            devices: if attempt.devices.is_empty() { Devices::ALL } else { attempt.devices },
            placed_on: Some(attempt.node),
            spare_devices: 0,
            needs_empty_devices: false,
            per_node: None,
            running: u64::from(run.gang().is_none() || first == Some(attempt.slot.element)),
            queued: 0,
        };
        Some((self.find_subject(attempt.slot.run, self.pool(self.find_host_pool(attempt, run))?), holding))
    }

    /// Returns whether an attempt holds GPUs of a node that has owners, while its team holds more than it owns. It also
    /// borrows with the CPUs and memory that belong to other GPUs.
    pub(crate) fn borrows_gpus(&self, attempt: &Attempt) -> bool {
        if self.exceeds_device_share(attempt) {
            return true;
        }

        let Some((subject, holding)) = self.find_charge(attempt) else { return false };
        let Some(meter) = self.run_quota.find_owning_meter(subject.pool, &holding) else { return false };
        if !meter.scope().unit.is_gpus() || meter.measure(&subject, &[holding]) == 0 {
            return false;
        }
        self.copy_quota_with_devices().count_occupied(meter, subject.team) > meter.nominal(subject.team)
    }

    /// Returns whether quota would allow the run `id` to start on `node`, or anywhere if that is `None`, once the
    /// attempts that `ends` selects have ended. Budgets are taken at their current usage.
    pub(crate) fn allows_start_after(
        &self,
        id: RunId,
        node: Option<NodeId>,
        ends: &dyn Fn(Fence) -> bool,
    ) -> bool {
        let Some(run) = self.run(id) else { return true };
        let Some(pool) = self.pool(run.pool) else { return true };
        if !self.run_quota.covers(&pool.settings) {
            return true;
        }

        let holding =
            Holding { spare_devices: 0, ..self.find_holding(id, pool, run.need, run.members(), node) };
        self.copy_quota_after(ends).count_allowed(&self.find_subject(id, pool), &[holding], self.moment()) > 0
    }

    /// Returns whether quota would let the run `id` hold `part` in `place`, once the attempts that `ends` selects have
    /// ended. Limits on the number of runs are ignored.
    pub(crate) fn allows_holding_after(
        &self,
        id: RunId,
        part: Resources,
        place: Place,
        ends: &dyn Fn(Fence) -> bool,
    ) -> bool {
        let Some(pool) = self.run(id).and_then(|run| self.pool(run.pool)) else { return true };
        if !self.run_quota.covers(&pool.settings) {
            return true;
        }

        let holding =
            Holding { running: 0, ..self.list_holdings_at(id, pool, Need::Part(part), &[place])[0] };
        self.copy_quota_after(ends).count_allowed(&self.find_subject(id, pool), &[holding], self.moment()) > 0
    }

    fn copy_quota_after(&self, ends: &dyn Fn(Fence) -> bool) -> RunQuotas {
        let mut quota = self.copy_quota();
        let ending = self.attempts().filter(|(fence, _)| ends(*fence));
        for (subject, holding) in ending.filter_map(|(_, attempt)| self.find_charge(attempt)) {
            quota.refund(&subject, &[holding], self.moment());
        }
        quota
    }

    /// Lists the accounts of `quota` that forbid the run `id` to start on `nodes`. If `nodes` is empty, lists those
    /// that forbid it everywhere in its pool.
    pub(crate) fn list_obstacles_on(
        &self,
        quota: &RunQuotas,
        id: RunId,
        nodes: &[(NodeId, u32)],
        now: Now,
    ) -> Vec<QuotaObstacle> {
        let Some(run) = self.run(id) else { return Vec::new() };
        let Some(pool) = self.pool(run.pool) else { return Vec::new() };
        let holdings = match nodes {
            [] => vec![self.find_holding(id, pool, run.need, run.members(), None)],
            nodes => self.list_holdings(id, pool, run.need, nodes),
        };
        quota.list_obstacles(&self.find_subject(id, pool), &holdings, now)
    }

    /// Returns a copy of the run quota ledger for the start of a planning pass.
    ///
    /// Claims are charged in advance. Otherwise other runs could take the quota that a claimant needs, and a team could
    /// reclaim its guarantee several times over while its victims are still stopping.
    pub(crate) fn copy_quota_for_plan(&self, now: Now) -> RunQuotas {
        let mut quota = self.copy_quota();
        if quota.is_empty() {
            return quota;
        }
        quota.ceilings = quota.meters.iter().map(|meter| self.find_ceiling(meter)).collect();

        // What a team withholds also depends on the GPUs that are out of service.
        if quota.may_withhold() {
            for (id, node) in self.nodes().filter(|(_, node)| node.is_up()) {
                let idle = node.gpus.free().iter().enumerate().filter(|(_, free)| **free == 1000);
                self.count_outage(&mut quota, id, idle.map(|(device, _)| device).collect());
            }
        }

        for (subject, holdings) in self.claims().filter_map(|(id, _)| self.find_claim_charge(id)) {
            quota.charge_claim(&subject, &holdings, now);
        }
        quota
    }

    /// Returns an amount that all runs in the scope of `meter` together cannot exceed, because the nodes have no more.
    pub(in crate::state) fn find_ceiling(&self, meter: &Meter) -> u64 {
        let measure = |size: &Resources, nodes: u32| match &meter.scope().unit {
            unit if unit.is_gpus() => u64::from(size.gpu_milli) * u64::from(nodes),
            QuotaUnit::Vcpus => u64::from(size.vcpu) * u64::from(nodes),
            QuotaUnit::MemoryGib => size.memory_mib.saturating_mul(nodes.into()),
            _ => 0,
        };

        let pools = self.pools().filter(|(_, pool)| meter.scope().covers(&pool.settings));
        let amounts = pools.map(|(_, pool)| match &pool.sizes {
            Some(sizes) => sizes.iter().map(|(size, nodes)| measure(size, *nodes)).sum(),
            None => measure(pool.capacity(), pool.settings.max_instances.max(pool.nodes)),
        });

        // The nodes set no ceiling on a unit that is not one of their resources.
        let ceiling = amounts.fold(0, u64::saturating_add);
        if ceiling == 0 { u64::MAX } else { ceiling }
    }

    /// Records which of the `idle` GPUs of a node are out of service, so that they do not count as left for an owner.
    fn count_outage(&self, quota: &mut RunQuotas, id: NodeId, idle: Devices) {
        // A VM that gives way counts like one that its pool has not rented. Its drain could otherwise cost the run for which it
        // is drained the quota to start.
        let Some(node) = self.node(id).filter(|node| node.is_up() && !node.gives_way()) else { return };
        let Some(pool) = self.pool(node.pool) else { return };
        let devices = if node.is_ready() { idle.intersection(self.find_blocked_gpus(id)) } else { idle };
        if devices.is_empty() {
            return;
        }

        let subject = QuotaSubject::anonymous(pool);
        let resources = Resources { gpu_milli: devices.count() as u32 * 1000, ..Resources::default() };
        let holding =
            Holding { resources, elements: 1, names: self.find_gpu_names(id), devices, ..Holding::default() };
        for meter in quota.meters.iter_mut().filter(|meter| meter.knows_capacity()) {
            let amount = meter.measure(&subject, &[holding]);
            Arc::make_mut(meter).add_outage(amount);
        }
    }

    /// Gives the quota of a running attempt back to a planner's ledger, as if the attempt had ended.
    pub(crate) fn refund_attempt(&self, quota: &mut RunQuotas, attempt: &Attempt, now: Now) {
        if !quota.is_empty()
            && let Some((subject, holding)) = self.find_charge(attempt)
        {
            quota.refund(&subject, &[holding], now);
            if quota.may_withhold() && attempt.resources.gpu_milli >= 1000 {
                self.count_outage(quota, attempt.node, attempt.devices);
            }
        }
    }

    /// Returns what a planner's ledger is charged in advance for the claim of the run `id`.
    pub(crate) fn find_claim_charge(&self, id: RunId) -> Option<(QuotaSubject<'_>, Vec<Holding<'_>>)> {
        let (claim, run) = self.find_live_claim(id)?;
        let pool = self.pool(claim.pool)?;
        let holdings = match claim.places.as_slice() {
            [] if claim.waits_for_nodes() => vec![self.find_holding(id, pool, run.need, run.members(), None)],
            [] => self.list_holdings(id, pool, run.need, &claim.nodes),
            places => self.list_holdings_at(id, pool, run.need, places),
        };
        Some((self.find_subject(id, pool), holdings))
    }

    /// Gives the advance for the claim of the run `id` back to a planner's ledger.
    pub(crate) fn refund_claim(&self, quota: &mut RunQuotas, id: RunId, now: Now) {
        if let Some((subject, holdings)) = self.find_claim_charge(id) {
            quota.refund(&subject, &holdings, now);
        }
    }

    /// Returns a copy of the run quota ledger that knows the capacity of the pools, and the devices of fractions.
    ///
    /// The ledger in the state does not, so it would let a run borrow what another team does not lend.
    fn copy_quota(&self) -> RunQuotas {
        let mut quota = self.copy_quota_with_devices();
        for meter in quota.meters.iter_mut().filter(|meter| meter.may_withhold()) {
            let capacity = self.measure_capacity(meter);
            Arc::make_mut(meter).set_capacity(capacity);
        }
        quota
    }

    /// Returns how much of `meter` the pools provide: all VMs that they may have, and the machines that are up.
    fn measure_capacity(&self, meter: &Meter) -> u64 {
        let measure = |pool: &Pool, nodes, node| {
            let holding = self.find_unrestricted_holding(pool, Need::WholeNode, nodes, node);
            meter.measure(&QuotaSubject::anonymous(pool), &[holding])
        };

        let mut capacity = 0;
        for (_, pool) in self.pools().filter(|(id, _)| !self.machines.has_pool(*id)) {
            capacity += measure(pool, pool.settings.max_instances.max(pool.nodes), None);
        }
        for (id, node) in self.nodes().filter(|(_, node)| node.is_up() && self.machines.has_pool(node.pool)) {
            capacity += self.pool(node.pool).map_or(0, |pool| measure(pool, 1, Some(id)));
        }
        capacity
    }

    /// Charges the run quotas for an attempt that starts (`sign` 1), or refunds one that ends (`sign` -1).
    pub(in crate::state) fn count_quota_use(&mut self, attempt: &Attempt, sign: i64) {
        let mut quota = std::mem::take(&mut self.run_quota);
        if !quota.is_empty()
            && let Some((subject, mut holding)) = self.find_charge(attempt)
        {
            // A gang counts as one running run from the start of its first member until its last member ends.
            let gang = self.run(attempt.slot.run).filter(|run| run.gang().is_some());
            let mut members = gang.into_iter().flat_map(|run| run.elements.placed());
            holding.running = u64::from(members.all(|(element, _)| element == attempt.slot.element));
            quota.count(&subject, &[holding], sign, self.moment());
        }
        self.run_quota = quota;
    }

    /// Updates the amounts that `runs` are charged for their waiting elements.
    pub(in crate::state) fn count_queued_runs(&mut self, runs: &mut dyn Iterator<Item = RunId>) {
        if !self.run_quota.counts_queued_runs() {
            return;
        }
        let mut quota = std::mem::take(&mut self.run_quota);
        for id in runs {
            self.update_queued_charge(&mut quota, id);
        }
        self.run_quota = quota;
    }

    fn update_queued_charge(&self, quota: &mut RunQuotas, id: RunId) {
        let charge = self.run(id).filter(|run| run.has_pool()).map(|run| QueuedCharge {
            pool: run.pool,
            team: self.charged_team(id).into(),
            count: count_queued(run),
        });
        self.replace_queued_charge(quota, id, charge.filter(|charge| charge.count > 0));
    }

    /// Refunds what the run `id` is charged for its waiting elements.
    pub(in crate::state) fn refund_queued_run(&mut self, id: RunId) {
        let mut quota = std::mem::take(&mut self.run_quota);
        self.replace_queued_charge(&mut quota, id, None);
        self.run_quota = quota;
    }

    fn replace_queued_charge(&self, quota: &mut RunQuotas, id: RunId, charge: Option<QueuedCharge>) {
        let before = match &charge {
            Some(charge) => quota.queued.insert(id, charge.clone()),
            None => quota.queued.remove(&id),
        };

        // Refund the old charge, and make the new one.
        for (charge, sign) in [(before, -1), (charge, 1)] {
            if let Some(QueuedCharge { pool, team, count }) = &charge
                && let Some(pool) = self.pool(*pool)
            {
                let subject = QuotaSubject { team, ..self.find_subject(id, pool) };
                let holding = Holding { queued: *count, ..Holding::default() };
                quota.count(&subject, &[holding], sign, self.moment());
            }
        }
    }

    /// Returns a copy of the ledger with all usage recomputed from the attempts and the waiting runs.
    pub(in crate::state) fn recount_quota(&self) -> RunQuotas {
        let mut quota = RunQuotas { meters: self.run_quota.meters.clone(), ..RunQuotas::default() };
        let now = self.moment();
        if quota.is_empty() {
            return quota;
        }

        quota.clear_use(now);
        for (subject, holding) in self.attempts().filter_map(|(_, attempt)| self.find_charge(attempt)) {
            quota.charge(&subject, &[holding], now);
        }
        if quota.counts_queued_runs() {
            for (id, _) in self.runs.iter().filter(|(_, run)| run.ended.is_none()) {
                self.update_queued_charge(&mut quota, id);
            }
        }
        quota
    }

    pub(in crate::state) fn check_run_quota(&self, broken: &mut Vec<String>) {
        let list_use = |quota: &RunQuotas| {
            let accounts = quota.list_accounts(self.moment()).into_iter().filter(|account| account.used > 0);
            accounts.map(|account| (account.key, account.used)).collect::<Vec<_>>()
        };
        let counted = list_use(&self.run_quota);
        let held = list_use(&self.recount_quota());
        if counted != held {
            broken.push(format!("the quota of runs counts {counted:?}, but runs hold {held:?}"));
        }
    }
}

/// Returns how many queued runs a run counts as: one for each waiting element, but at most one for a gang.
fn count_queued(run: &Run) -> u64 {
    let waiting = u64::from(run.elements.counts().waiting);
    if run.gang().is_some() { waiting.min(1) } else { waiting }
}
