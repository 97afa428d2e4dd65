//! Decides whether and where a run fits in a [`PoolScenario`], under capacity, health, models, bookings, reservations and quota.

use super::assertions::must_exist;
use super::placement::constraints::list_charges;
use super::placement::eligibility::Eligibility;
use super::placement::gang;
use super::placement::node_timeline::Window;
use super::placement::timeline::PoolInPass;
use super::scenario::{PoolScenario, PromisedQuota};
use crate::command::Place;
use crate::demand::Demand;
use crate::gpus::Devices;
use crate::ids::{Fence, NodeId, RunId};
use crate::policy::Topology;
use crate::resources::Need;
use crate::sorting::CompactSort;
use crate::state::run_quota::{Holding, RunQuotas};
use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// The reason why a run cannot start in a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FitRefusal {
    /// The nodes in question do not exist any more, or are not ready.
    NoSuchNode,
    /// Too little of what the run may use stays free for its time.
    Capacity,
    /// There is room for all members, but not within one domain or on GPUs of one model, as the run requires.
    Arrangement,
    /// A quota forbids the start, or the quota is kept for an earlier run.
    Quota,
}

/// A node on which members of a run fit.
#[derive(Clone, Copy)]
struct FittingHost {
    node: NodeId,
    window: Window,
    /// The number of members that fit.
    members: u32,
}

fn count_members(hosts: &[FittingHost]) -> u64 {
    hosts.iter().map(|host| u64::from(host.members)).sum()
}

impl PoolScenario<'_> {
    /// Returns a place on `nodes` for each member of `demand`. A holder's run goes into its booking if it can.
    pub(crate) fn fit(
        &self,
        who: Eligibility,
        demand: &Demand,
        nodes: &[NodeId],
    ) -> Result<Vec<Place>, FitRefusal> {
        debug_assert!(self.view.input.state.run(who.run).is_some(), "{} does not exist", who.run);
        let who = who.with_members(demand.members);

        if let Some(booked) = self.find_booking_scope(who)
            && let Ok(places) = self.fit_in_scope(booked, demand, nodes)
        {
            return Ok(places);
        }
        self.fit_in_scope(who, demand, nodes)
    }

    /// Returns whether `run` may start in exactly these places.
    pub(super) fn fits_at(&self, run: RunId, demand: &Demand, places: &[Place]) -> bool {
        self.check_places(Eligibility::new(run, demand), demand, places).is_ok()
    }

    /// Checks that the run `who` may start in exactly these places, within its bookings or as an ordinary run.
    pub(super) fn check_places(
        &self,
        who: Eligibility,
        demand: &Demand,
        places: &[Place],
    ) -> Result<(), FitRefusal> {
        debug_assert!(self.view.input.state.run(who.run).is_some(), "{} does not exist", who.run);

        if let Some(booked) = self.find_booking_scope(who)
            && self.check_places_in_scope(&booked, demand, places).is_ok()
        {
            return Ok(());
        }
        self.check_places_in_scope(&who, demand, places)
    }

    /// Checks the places under exactly the eligibility `who`.
    fn check_places_in_scope(
        &self,
        who: &Eligibility,
        demand: &Demand,
        places: &[Place],
    ) -> Result<(), FitRefusal> {
        // Members may share a node, so each takes its part from what the earlier ones have left.
        let mut hosts = BTreeMap::new();
        for &Place { node, devices } in places {
            let host = match hosts.entry(node) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => match self.find_host(node, who, demand, &[]) {
                    Some(host) => unknown.insert(host),
                    None => return Err(self.explain_lack_of_room(&[node])),
                },
            };

            let resources = self.view.find_resources(&demand.need, node);
            if host.members == 0 || host.window.choose_devices(&resources, devices) != Some(devices) {
                return Err(FitRefusal::Capacity);
            }
            host.members -= 1;
            host.window = host.window.subtract(&resources, devices);
        }

        // A provider may report a node's domain after the places were chosen.
        if demand.topology == Topology::Required && !self.view.input.state.share_domain(places) {
            return Err(FitRefusal::Arrangement);
        }
        if !self.has_quota_at(who, demand, places) {
            return Err(FitRefusal::Quota);
        }
        Ok(())
    }

    /// Returns an upper bound on the members that fit on `node` once the attempts in `leaving` have ended too. It
    /// ignores quota.
    pub(super) fn count_places(
        &self,
        who: Eligibility,
        demand: &Demand,
        node: NodeId,
        leaving: &[Fence],
    ) -> u32 {
        let count = |who| self.find_host(node, &who, demand, leaving).map_or(0, |host| host.members);
        let within_bookings = self.find_booking_scope(who).map_or(0, count);
        within_bookings.max(count(who))
    }

    /// Returns whether quota may allow `demand` on some node.
    pub(super) fn has_quota(&self, who: &Eligibility, demand: &Demand) -> bool {
        if self.quota.is_empty() || self.is_exempt_from_quota(who) {
            return true;
        }

        let state = self.view.input.state;
        let mut holding = state.find_holding(who.run, self.view.pool, demand.need, demand.members, None);
        if who.is_started {
            holding.running = 0;
        }

        // Only its place tells whether a fraction takes a further GPU, and so the quota that is kept for another run.
        if self.constraints.is_some_and(|pool| pool.may_share_device(demand.need)) {
            return self.count_allowed(&self.quota, who.run, &[holding]) > 0;
        }
        self.admits(who.run, demand, &[holding])
    }

    /// Returns whether quota may allow `demand` on nodes that do not exist yet, where a fraction shares no GPU with its accounts.
    pub(crate) fn has_quota_on_new_nodes(&self, who: &Eligibility, demand: &Demand) -> bool {
        if self.quota.is_empty() {
            return true;
        }

        // A budget may run out while the nodes boot.
        let PoolInPass { input, pool, .. } = self.view;
        let holding = input.state.find_holding(who.run, pool, demand.need, demand.members, None);
        let holdings = [Holding { needs_empty_devices: true, ..holding }];
        let ready = input.after(pool.usual_boot_time()).moment();
        self.admits(who.run, demand, &holdings)
            && self.quota.count_allowed(&input.state.find_subject(who.run, pool), &holdings, ready) > 0
    }

    /// Returns whether quota allows the run `who` to start in `places`.
    pub(super) fn has_quota_at(&self, who: &Eligibility, demand: &Demand, places: &[Place]) -> bool {
        if self.quota.is_empty() || self.is_exempt_from_quota(who) {
            return true;
        }

        let holdings = list_charges(self.view.input.state, self.view.pool, who, demand.need, places);
        self.admits(who.run, demand, &holdings)
    }

    /// A run that stays within its bookings needs no quota, unless one of them is personal.
    fn is_exempt_from_quota(&self, who: &Eligibility) -> bool {
        let mut own = self.timeline.list_own_bookings(self.view.input.state, who.run, self.at);
        who.is_within_booking && !own.any(|booking| booking.stored.booking.is_personal)
    }

    /// Returns whether quota allows `run` to hold `holdings`, and to take them ahead of the runs that wait for quota.
    fn admits(&self, run: RunId, demand: &Demand, holdings: &[Holding<'_>]) -> bool {
        if self.count_allowed(&self.quota, run, holdings) == 0 {
            return false;
        }
        match (self.promised_quota, self.constraints) {
            (PromisedQuota::Kept, Some(pool)) => pool.keeps_promises(run, demand.time, holdings),
            (PromisedQuota::Kept, None) | (PromisedQuota::Ignored, _) => true,
        }
    }

    fn count_allowed(&self, quota: &RunQuotas, run: RunId, holdings: &[Holding<'_>]) -> u64 {
        let input = self.view.input;
        quota.count_allowed(&input.state.find_subject(run, self.view.pool), holdings, input.moment())
    }

    /// Returns `who` narrowed to its bookings, if the run is a holder that may start either there or anywhere.
    fn find_booking_scope(&self, who: Eligibility) -> Option<Eligibility> {
        let state = self.view.input.state;
        if who.is_within_booking || who.is_started || !self.timeline.is_holder(state, who.run, self.at) {
            return None;
        }
        Some(who.keep_to_bookings(state))
    }

    /// Returns what the run `who` can use of `node` once the attempts in `leaving` have ended too, or `None` if no
    /// member fits there.
    fn find_host(
        &self,
        node: NodeId,
        who: &Eligibility,
        demand: &Demand,
        leaving: &[Fence],
    ) -> Option<FittingHost> {
        if who.has_requirement && !self.view.input.state.fulfils(node, who.run) {
            return None;
        }
        let window = self.find_window(node, who.run, demand.time, leaving)?;

        // Outside its bookings, a run may have to leave CPUs and memory to the node's GPUs.
        let mut members = u32::MAX;
        if let Some(pool) = self.constraints
            && !who.is_within_booking
        {
            let is_gone = |fence, attempt: &_| self.has_ended(fence, attempt) || leaving.contains(&fence);
            members =
                pool.count_spare_fits_without(node, demand.need, &mut self.list_started(node), &is_gone);
        }

        self.narrow(FittingHost { node, window, members }, who, &demand.need)
    }

    /// Narrows `host` to what the run `who` may use, whether it starts on time or after the scenario's delay.
    fn narrow(&self, host: FittingHost, who: &Eligibility, need: &Need) -> Option<FittingHost> {
        let mut window = self.timeline.restrict(self.view, host.node, host.window, who, self.at);
        if self.delay.0 > 0 {
            window = self.timeline.restrict(self.view, host.node, window, who, self.at.after(self.delay));
        }

        let members = window.count_fitting(need).min(host.members);
        (members > 0).then_some(FittingHost { window, members, ..host })
    }

    /// Tells nodes that are gone from nodes that are merely full.
    fn explain_lack_of_room(&self, nodes: &[NodeId]) -> FitRefusal {
        let is_gone = |node: &NodeId| self.view.nodes.find_ready(*node).is_none();
        if !nodes.is_empty() && nodes.iter().all(is_gone) {
            FitRefusal::NoSuchNode
        } else {
            FitRefusal::Capacity
        }
    }

    /// Places the run under exactly the eligibility `who`.
    fn fit_in_scope(
        &self,
        who: Eligibility,
        demand: &Demand,
        nodes: &[NodeId],
    ) -> Result<Vec<Place>, FitRefusal> {
        if !self.has_quota(&who, demand) {
            return Err(FitRefusal::Quota);
        }

        let hosts = Vec::from_iter(nodes.iter().filter_map(|node| self.find_host(*node, &who, demand, &[])));
        if count_members(&hosts) < demand.members.into() {
            return Err(self.explain_lack_of_room(nodes));
        }

        // A run that requests distinct nodes gets several members on one VM only if too few VMs have capacity, or if another
        // gang counts on the VMs that it would spread over.
        let state = self.view.input.state;
        let is_counted_on = || {
            state
                .claims()
                .any(|(id, claim)| id != who.run && claim.pool == self.view.id && claim.waits_for_nodes())
        };
        if who.has_requirement && state.wants_distinct_nodes(who.run) && !is_counted_on() {
            let distinct = Vec::from_iter(hosts.iter().map(|host| FittingHost { members: 1, ..*host }));
            if let Ok(places) = self.choose_gpus(who, demand, &distinct) {
                return Ok(places);
            }
        }
        self.choose_gpus(who, demand, &hosts)
    }

    /// Places the run on `hosts`. It prefers GPUs without foreign use, and then those of one model.
    fn choose_gpus(
        &self,
        who: Eligibility,
        demand: &Demand,
        hosts: &[FittingHost],
    ) -> Result<Vec<Place>, FitRefusal> {
        let state = self.view.input.state;
        let has_foreign = hosts.iter().any(|host| !state.find_foreign_gpus(host.node).is_empty());
        let by_model = who.split_by_model(state, hosts.iter().map(|host| host.node));
        if !has_foreign && by_model.len() <= 1 {
            return self.choose_places(&who, demand, hosts);
        }

        if has_foreign {
            let by_model = Vec::from_iter(by_model.iter().map(|who| who.avoid_foreign_gpus()));
            if let Ok(places) = self.choose_model(who.avoid_foreign_gpus(), &by_model, demand, hosts) {
                return Ok(places);
            }
        }
        self.choose_model(who, &by_model, demand, hosts)
    }

    /// Places the run on GPUs of one model if it can, and otherwise mixes models if it may. `by_model` has `who`
    /// narrowed to each model.
    ///
    /// Of several models it takes the most plentiful, and then the one with the least free capacity that suffices, which
    /// leaves the others to larger gangs.
    fn choose_model(
        &self,
        who: Eligibility,
        by_model: &[Eligibility],
        demand: &Demand,
        hosts: &[FittingHost],
    ) -> Result<Vec<Place>, FitRefusal> {
        let narrow_hosts = |who: &Eligibility| {
            Vec::from_iter(hosts.iter().filter_map(|host| self.narrow(*host, who, &demand.need)))
        };

        let mut choices = Vec::new();
        let mut refusal = FitRefusal::Arrangement;
        for who in by_model {
            let hosts = narrow_hosts(who);
            match self.choose_places(who, demand, &hosts) {
                Ok(places) => {
                    let scarcity = self.timeline.find_scarcity(self.view, who);
                    let scarcity = scarcity.map_or(0, |scarcity| scarcity.rate(places[0]));
                    choices.push(((scarcity, count_members(&hosts)), places));
                }
                Err(FitRefusal::Quota) => refusal = FitRefusal::Quota,
                Err(_) => {}
            }
        }
        if let Some((_, places)) = choices.into_iter().min_by_key(|(cost, _)| *cost) {
            return Ok(places);
        }

        if who.is_uniform(self.view.input.state) {
            return Err(refusal);
        }
        self.choose_places(&who, demand, &narrow_hosts(&who))
    }

    /// Chooses a node for each member among `hosts`, each given with the number of members that it can take.
    fn choose_nodes(&self, demand: &Demand, hosts: Vec<(NodeId, u32)>) -> Result<Vec<NodeId>, FitRefusal> {
        if gang::members_that_fit(&hosts) < demand.members {
            return Err(FitRefusal::Capacity);
        }
        let nodes = must_exist(self.view.nodes.pool(self.view.id)).ok_or(FitRefusal::NoSuchNode)?;
        gang::choose_among(self.view.input.state, nodes, demand, hosts).ok_or(FitRefusal::Arrangement)
    }

    /// Chooses the best nodes and GPUs on `hosts`. If quota forbids those, it chooses the ones that need the least quota.
    fn choose_places(
        &self,
        who: &Eligibility,
        demand: &Demand,
        hosts: &[FittingHost],
    ) -> Result<Vec<Place>, FitRefusal> {
        let nodes =
            self.choose_nodes(demand, hosts.iter().map(|host| (host.node, host.members)).collect())?;

        // Only the windows of the chosen nodes are copied, since a large pool has far more hosts.
        let chosen = BTreeSet::from_iter(nodes.iter().copied());
        let chosen_hosts = hosts.iter().filter(|host| chosen.contains(&host.node));
        let mut windows = BTreeMap::from_iter(chosen_hosts.map(|host| (host.node, host.window)));

        // Members may share a node, so each chooses its GPUs from what the earlier ones have left.
        let mut best = Vec::with_capacity(nodes.len());
        for node in nodes {
            let window = must_exist(windows.get_mut(&node)).ok_or(FitRefusal::NoSuchNode)?;
            let preferred = Place { node, devices: self.prefer_devices(node, window, &demand.need) };
            let Some((_, devices)) = self.timeline.choose_devices(self.view, who, demand, preferred, window)
            else {
                return Err(FitRefusal::Capacity);
            };
            *window = window.subtract(&self.view.find_resources(&demand.need, node), devices);
            best.push(Place { node, devices });
        }
        if self.has_quota_at(who, demand, &best) {
            return Ok(best);
        }

        match self.choose_frugally(who, demand, hosts) {
            Some(places) if self.has_quota_at(who, demand, &places) => Ok(places),
            _ => Err(FitRefusal::Quota),
        }
    }

    /// Returns the choice of packing. A start that has to wait prefers GPUs that are busy now, which leaves the idle ones
    /// to other runs.
    fn prefer_devices(&self, node: NodeId, window: &Window, need: &Need) -> Devices {
        if self.is_present() {
            let packed = self.view.nodes.pool(self.view.id).and_then(|nodes| nodes.devices_on(node, need));
            return packed.map_or(Devices::NONE, |(_, devices)| devices);
        }

        let free_now = self.view.nodes.find_ready(node).map_or(&[][..], |(free, _)| free.gpus.free());
        let resources = self.view.find_resources(need, node);
        window.choose_lowest(&resources, &|device| free_now.get(device).copied().unwrap_or(0).into())
    }

    /// Chooses the places that use the least of the run's quota, which can depend on a node's size and a GPU's model.
    /// Returns `None` if quota allows too few.
    fn choose_frugally(
        &self,
        who: &Eligibility,
        demand: &Demand,
        hosts: &[FittingHost],
    ) -> Option<Vec<Place>> {
        let state = self.view.input.state;
        let now = self.view.input.moment();
        let subject = state.find_subject(who.run, self.view.pool);
        let find_holding = |place| {
            let holdings = state.list_holdings_at(who.run, self.view.pool, demand.need, &[place]);
            Holding { running: 0, ..holdings[0] }
        };
        let measure_strain = |place| self.quota.measure_strain(&subject, &[find_holding(place)], now);

        // List every place that a member could take, with the GPUs that strain the quota least.
        let mut candidates = Vec::new();
        for &FittingHost { node, mut window, members } in hosts {
            let resources = self.view.find_resources(&demand.need, node);
            for _ in 0..members.min(demand.members) {
                let devices = window.choose_lowest(&resources, &|device| {
                    measure_strain(Place { node, devices: Devices::one(device).unwrap_or_default() })
                });
                window = window.subtract(&resources, devices);

                let place = Place { node, devices };
                candidates.push((measure_strain(place), place));
            }
        }

        // Keep as many of them as quota allows together, the cheapest first.
        candidates.compact_sort_by_key(|(strain, _)| Reverse(*strain));
        let mut quota = self.quota.clone();
        let mut allowed: BTreeMap<NodeId, Vec<Place>> = BTreeMap::new();
        while let Some((_, place)) = candidates.pop() {
            let holdings = [find_holding(place)];
            if self.count_allowed(&quota, who.run, &holdings) > 0 {
                quota.charge(&subject, &holdings, now);
                allowed.entry(place.node).or_default().insert(0, place);
            }
        }

        // Choose the nodes as usual, and on each node its cheapest places.
        let counts = allowed.iter().map(|(node, places)| (*node, places.len() as u32)).collect();
        let nodes = self.choose_nodes(demand, counts).ok()?;
        nodes.into_iter().map(|node| must_exist(allowed.get_mut(&node).and_then(Vec::pop))).collect()
    }
}

#[cfg(test)]
mod tests;
