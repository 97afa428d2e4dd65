//! Plays the provider of VMs, with boot times and stock-outs, and checks property 13: no node is paid for in vain.

use super::provider::SHARED_FAMILY;
use super::{CaseDriver, MAX_PASSES};
use crate::case::CaseSupply;
use crate::spec::amounts::SHARE_OF_GPU;
use crate::spec::finding::{BreachKind, PropertyBreach};
use crate::spec::gpu_set::GpuSet;
use crate::spec::{EXPECTED_BOOT_TIME, Seconds};
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::command::{ClientCommand, Command, Observation, QuotaKey};
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::plan::REPLAN_INTERVAL;
use tidegate_scheduler::policy::Scarcity;
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::state::apply::Changes;
use tidegate_scheduler::state::nodes::Node;

/// The time after a stock-out within which a pool has tried again, also for the runs of other pools.
const RECOVERY_TIME: Seconds = 125;

/// The VM that stands at a node of the case.
#[derive(Clone, Copy)]
pub(super) struct TinyRental {
    phase: RentalPhase,
    /// Whether nothing has started on the VM yet, and nothing unforeseen has happened since it was requested.
    owes_start: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RentalPhase {
    Booting { until: Seconds },
    Busy,
    Idle { since: Seconds },
    Deleting { until: Seconds },
}

/// A time in which the provider has only `stock` VMs for each scaling pool.
#[derive(Clone, Copy)]
pub(super) struct StockOut {
    stock: usize,
    until: Seconds,
}

impl CaseDriver<'_> {
    pub(super) fn set_family_quota(&mut self) {
        let Some(region) = self.state.pools().find_map(|(_, pool)| {
            (pool.settings.size.family == SHARED_FAMILY).then(|| pool.settings.region.clone())
        }) else {
            return;
        };
        for (tier, gpus) in [Tier::Dedicated, Tier::LowPriority].into_iter().zip(self.case.family_quota) {
            let Some(gpus) = gpus else { continue };
            let key = QuotaKey::new(region.clone(), tier).with_family(Some(SHARED_FAMILY.to_owned()));
            let allowance = Some(Allowance::limited((gpus * SHARE_OF_GPU).into()));
            self.request(ClientCommand::SetQuota { key, allowance }).expect("the quota is accepted");
        }
        self.mark_unready_nodes();
    }

    pub(super) fn limit_stock(&mut self, stock: usize, length: Seconds) {
        self.stock_out = Some(StockOut { stock, until: self.cluster.now + length });
        self.mark_unready_nodes();
    }

    pub(super) fn find_ready_node(&self, node: usize) -> Option<NodeId> {
        self.node_ids[node].filter(|_| self.find_phase_end(node).is_none())
    }

    fn find_phase_end(&self, node: usize) -> Option<Seconds> {
        match self.rentals[node]?.phase {
            RentalPhase::Booting { until } | RentalPhase::Deleting { until } => Some(until),
            RentalPhase::Busy | RentalPhase::Idle { .. } => None,
        }
    }

    /// Lists the times at which a VM will be ready or gone.
    pub(super) fn list_provider_times(&self) -> impl Iterator<Item = Seconds> {
        (0..self.rentals.len()).filter_map(|node| self.find_phase_end(node))
    }

    /// Returns the time from which the scheduler has to know that a stock-out is over.
    pub(super) fn find_recovery(&self) -> Option<Seconds> {
        self.stock_out.map(|stock_out| stock_out.until + RECOVERY_TIME)
    }

    /// Tells the specification about the VMs that an entry releases, on which its other decisions no longer count.
    pub(super) fn note_releases(&mut self, changes: &Changes) {
        for id in &changes.release {
            self.cluster.unready = self.cluster.unready | GpuSet::all_of(self.find_node(*id));
        }
    }

    /// Creates and deletes the VMs that an entry has asked for.
    pub(super) fn provide_nodes(&mut self, changes: &Changes) {
        let now = self.cluster.now;
        for id in &changes.release {
            let node = self.find_node(*id);
            let is_created = self.rentals[node].is_some();
            let delay =
                if is_created { self.cluster.pools[self.cluster.nodes[node].pool].boot_time } else { 0 };
            let phase = RentalPhase::Deleting { until: now + delay / 2 };
            self.rentals[node] = Some(TinyRental { phase, owes_start: false });
        }

        let mut reports = Vec::new();
        for id in &changes.provision {
            let pool = self
                .pool_ids
                .iter()
                .position(|pool| self.state.node(*id).is_some_and(|node| node.pool == *pool));
            let pool = pool.expect("a requested node has a pool");
            let node = self.list_nodes(pool).find(|node| self.node_ids[*node].is_none());
            let node = node.expect("a pool stays within `max_instances`");
            self.node_ids[node] = Some(*id);

            if self.count_spare_quota(pool) < 0 {
                self.record(PropertyBreach::new(BreachKind::IllegalRental, now));
            }
            if self.is_out_of_stock(pool) {
                let reason = String::new();
                reports.push(Command::Observed(Observation::NodeRefused {
                    node: *id,
                    scarce: Scarcity::Stock,
                    reason,
                }));
                continue;
            }
            let phase = RentalPhase::Booting { until: now + self.cluster.pools[pool].boot_time };
            let owes_start = self.case.supplies[pool] == CaseSupply::ScalingVms && !self.has_shortage();
            self.rentals[node] = Some(TinyRental { phase, owes_start });
            self.excuse_rentals_for_guests(pool);
        }

        if !reports.is_empty() {
            self.cluster.release_promises();
            self.excuse_rentals();
            self.mark_unready_nodes();
            self.apply(reports);
        }
        self.finish_provider_calls();
    }

    /// Reports the VMs that are gone by now, and those that need no time to boot.
    pub(super) fn finish_provider_calls(&mut self) {
        let now = self.cluster.now;
        for node in 0..self.rentals.len() {
            let Some((rental, id)) = self.rentals[node].zip(self.node_ids[node]) else { continue };
            match rental.phase {
                RentalPhase::Booting { .. }
                    if self.cluster.pools[self.cluster.nodes[node].pool].boot_time == 0 =>
                {
                    self.finish_boot(node, id)
                }
                RentalPhase::Deleting { until } if until <= now => self.delete(node, id),
                _ => {}
            }
        }
        self.mark_unready_nodes();
    }

    /// Reports the VMs whose boot is over. As in a cloud, they come one by one, and the scheduler plans in between.
    pub(super) fn finish_boots(&mut self) {
        while let Some((node, id)) = self.find_booted() {
            self.finish_boot(node, id);
            if self.find_booted().is_some() {
                self.plan_until_quiet();
            }
        }
    }

    fn find_booted(&self) -> Option<(usize, NodeId)> {
        (0..self.rentals.len()).find_map(|node| match self.rentals[node]?.phase {
            RentalPhase::Booting { until } if until <= self.cluster.now => Some((node, self.node_ids[node]?)),
            _ => None,
        })
    }

    fn finish_boot(&mut self, node: usize, id: NodeId) {
        if let Some(rental) = &mut self.rentals[node] {
            rental.phase = RentalPhase::Idle { since: self.cluster.now };
        }
        self.note_confinement(node);
        self.boot(node, id);
    }

    /// The scheduler expects a new VM to confine runs like the other VMs of its pool, and the first one to confine them.
    fn note_confinement(&mut self, node: usize) {
        let find_confinement = |node| {
            [self.cluster.for_one_user, self.cluster.for_owners]
                .map(|set| set.contains(GpuSet::host_of(node)))
        };
        let pool = self.cluster.nodes[node].pool;
        let is_up = |other: &usize| *other != node && self.find_ready_node(*other).is_some();
        let mut expected = Vec::from_iter(self.list_nodes(pool).filter(is_up).map(find_confinement));
        if expected.is_empty() {
            expected.push([false; 2]);
        }

        if expected.iter().any(|other| *other != find_confinement(node)) {
            self.cluster.release_promises();
            self.excuse_rentals();
        }
    }

    /// Reports a VM as gone. A new VM inherits nothing from the one that it replaces.
    fn delete(&mut self, node: usize, id: NodeId) {
        let gpus = GpuSet::all_of(node);
        self.node_ids[node] = None;
        self.rentals[node] = None;
        for set in [&mut self.unhealthy, &mut self.cluster.out_of_service, &mut self.cluster.leaving] {
            *set = *set - gpus;
        }
        for booking in &mut self.cluster.bookings {
            booking.gpus = booking.gpus - gpus;
        }
        self.apply(vec![Command::Observed(Observation::NodeGone { node: id })]);
    }

    fn list_nodes(&self, pool: usize) -> impl Iterator<Item = usize> {
        (0..self.cluster.nodes.len()).filter(move |node| self.cluster.nodes[*node].pool == pool)
    }

    fn has_shortage(&self) -> bool {
        self.find_recovery().is_some_and(|recovery| self.cluster.now < recovery)
    }

    fn is_out_of_stock(&self, pool: usize) -> bool {
        let created = self.list_nodes(pool).filter(|node| self.rentals[*node].is_some()).count();
        self.case.supplies[pool] == CaseSupply::ScalingVms
            && self
                .stock_out
                .is_some_and(|StockOut { stock, until }| self.cluster.now < until && created >= stock)
    }

    /// Returns how many more GPUs the quota of the family and the tier of `pool` allows.
    fn count_spare_quota(&self, pool: usize) -> i64 {
        let pools = &self.cluster.pools;
        let limit = self.case.family_quota[usize::from(pools[pool].is_spot)];
        let Some(limit) = limit.filter(|_| pools[pool].shares_family) else { return i64::MAX };

        let nodes = self.cluster.nodes.iter().zip(&self.node_ids);
        let rented = nodes.filter(|(node, id)| {
            id.is_some() && pools[node.pool].shares_family && pools[node.pool].is_spot == pools[pool].is_spot
        });
        i64::from(limit) - rented.map(|(node, _)| i64::from(node.gpus.count())).sum::<i64>()
    }

    /// Returns whether a gang waits in another pool that shares the quota of `pool`, and that may keep it for the gang.
    fn may_keep_quota_from(&self, pool: usize) -> bool {
        let cluster = &self.cluster;
        self.count_spare_quota(pool) != i64::MAX
            && cluster.list_waiting().any(|run| {
                let other = cluster.runs[run].pool;
                other != pool
                    && cluster.job(run).min_size > 1
                    && cluster.pools[other].shares_family
                    && cluster.pools[other].is_spot == cluster.pools[pool].is_spot
            })
    }

    /// Tells the specification on which VMs the scheduler need not count.
    fn mark_unready_nodes(&mut self) {
        let mut unready = GpuSet::NONE;
        for pool in
            (0..self.pool_ids.len()).filter(|pool| self.case.supplies[*pool] == CaseSupply::ScalingVms)
        {
            let mut spare = if self.has_shortage() || self.may_keep_quota_from(pool) {
                0
            } else {
                self.count_spare_quota(pool)
            };
            for node in self.list_nodes(pool) {
                let is_vacant = self.node_ids[node].is_none();
                if is_vacant {
                    spare -= i64::from(self.cluster.nodes[node].gpus.count());
                }
                let gives_way =
                    self.node_ids[node].and_then(|id| self.state.node(id)).is_some_and(Node::gives_way);
                let is_up = self.rentals[node].is_some() && self.find_phase_end(node).is_none() && !gives_way;
                if !is_up && (!is_vacant || spare < 0) {
                    unready = unready | GpuSet::all_of(node);
                }
            }
        }
        self.cluster.unready = unready;
        let vacant = (0..self.node_ids.len()).filter(|node| self.node_ids[*node].is_none());
        self.cluster.unrented = vacant.map(GpuSet::all_of).collect();
    }

    /// Records that something has happened which the scheduler could not foresee when it rented the present VMs.
    pub(super) fn excuse_rentals(&mut self) {
        for rental in self.rentals.iter_mut().flatten() {
            rental.owes_start = false;
        }
    }

    /// Excuses the VMs that were requested earlier in the pools where runs of `home` wait. Such a guest goes home if the VM
    /// that is requested there now is ready first, since a fallback may cost more for as long as the run lasts.
    fn excuse_rentals_for_guests(&mut self, home: usize) {
        let is_guest = |run: &usize| {
            self.runs[*run].0.and_then(|id| self.state.home_pool(id)) == Some(self.pool_ids[home])
        };
        let hosts = Vec::from_iter(
            self.cluster.list_waiting().filter(is_guest).map(|run| self.cluster.runs[run].pool),
        );

        for (node, rental) in self.rentals.iter_mut().enumerate() {
            let pool = self.cluster.nodes[node].pool;
            let ready = self.cluster.now + self.cluster.pools[pool].boot_time;
            if let Some(TinyRental { phase: RentalPhase::Booting { until }, owes_start }) = rental
                && *until < ready
                && hosts.contains(&pool)
            {
                *owes_start = false;
            }
        }
    }

    /// Records which VMs have runs.
    pub(super) fn observe_rentals(&mut self) {
        let now = self.cluster.now;
        for (node, rental) in self.rentals.iter_mut().enumerate() {
            let Some(rental) = rental else { continue };
            if self.cluster.units.iter().any(|unit| unit.gpus().overlaps(GpuSet::all_of(node))) {
                *rental = TinyRental { phase: RentalPhase::Busy, owes_start: false };
            } else if rental.phase == RentalPhase::Busy {
                rental.phase = RentalPhase::Idle { since: now };
            }
        }
    }

    /// Plays a copy of the case on without further events, and returns whether the idle VM at `node` gets a run.
    fn is_used_before_release(&self, node: usize) -> bool {
        let mut future = self.clone();
        while future.passes < MAX_PASSES {
            let replan = future.cluster.now + REPLAN_INTERVAL.0 / 1000;
            future.wake_at(future.find_next_wakeup().map_or(replan, |time| time.min(replan)));

            if future.node_ids[node] != self.node_ids[node] {
                return false;
            }
            match future.rentals[node] {
                Some(TinyRental { phase: RentalPhase::Idle { .. }, .. }) => {}
                rental => return rental.is_some_and(|rental| rental.phase == RentalPhase::Busy),
            }
        }
        false
    }

    /// Checks, at rest, that every VM has run something, and that none idles for longer than its pool's idle time unless a
    /// start is near.
    pub(super) fn check_rentals(&mut self) {
        let now = self.cluster.now;
        for node in 0..self.rentals.len() {
            let Some(TinyRental { phase: RentalPhase::Idle { since }, owes_start }) = self.rentals[node]
            else {
                continue;
            };
            let pool = self.cluster.nodes[node].pool;
            let is_drained = self.cluster.out_of_service.contains(GpuSet::host_of(node));
            if self.case.supplies[pool] != CaseSupply::ScalingVms
                || is_drained
                || self.cluster.awaits_growth(pool)
            {
                continue;
            }

            let settings = &self.state.pool(self.pool_ids[pool]).expect("a case deletes no pool").settings;
            let release = since + settings.idle_time_before_scale_down.0.div_ceil(1000);
            let boot = EXPECTED_BOOT_TIME.max(self.cluster.pools[pool].boot_time);

            // A VM that is ready sooner than expected may wait for a start that comes before its release.
            let may_wait = self.cluster.may_start_within(pool, release.saturating_sub(now));
            if owes_start && !may_wait && !self.is_used_before_release(node) {
                self.record(PropertyBreach::new(BreachKind::WastedRental, now));
            } else if now > release && !self.cluster.may_start_within(pool, boot) {
                self.record(PropertyBreach::new(BreachKind::IdleRental, now));
            }
        }
        self.excuse_rentals();
    }
}
