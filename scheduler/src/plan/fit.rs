//! Decides whether and where a run fits in a [`PoolScenario`], under capacity, health, models, bookings, reservations and quota.

use super::placement::eligibility::Eligibility;
use super::placement::gang;
use super::placement::node_timeline::Window;
use super::scenario::PoolScenario;
use crate::command::Place;
use crate::demand::Demand;
use crate::gpus::Devices;
use crate::ids::{Fence, NodeId, RunId};
use crate::resources::Need;
use crate::sorting::CompactSort;
use crate::state::run_quota::{Holding, RunQuotas};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A node on which members of a run fit.
#[derive(Clone, Copy)]
struct FittingHost {
    node: NodeId,
    window: Window,
    members: u32,
}

impl PoolScenario<'_> {
    /// Returns a place on `nodes` for each member of `demand`, or `None` if they do not all fit. A holder's run goes into
    /// its booking if it can.
    pub(crate) fn fit(&self, mut who: Eligibility, demand: &Demand, nodes: &[NodeId]) -> Option<Vec<Place>> {
        who.members = demand.members;
        self.list_scopes(who).find_map(|who| self.fit_in_scope(who, demand, nodes))
    }

    /// Returns whether `run` may start in exactly these places.
    pub(super) fn fits_at(&self, run: RunId, demand: &Demand, places: &[Place]) -> bool {
        self.list_scopes(Eligibility::new(run, demand)).any(|who| {
            let mut hosts = BTreeMap::new();
            let mut take = |place: &Place| {
                let host =
                    hosts.entry(place.node).or_insert_with(|| self.find_host(place.node, &who, demand, &[]));
                let host = host.as_mut()?;
                let resources = self.view.find_resources(&demand.need, place.node);
                host.members = host.members.checked_sub(1)?;
                host.window
                    .choose_devices(&resources, place.devices)
                    .filter(|free| *free == place.devices)?;
                host.window = host.window.subtract(&resources, place.devices);
                Some(())
            };
            places.iter().all(|place| take(place).is_some()) && self.has_quota_at(&who, demand, places)
        })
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
        let hosts = self.list_scopes(who).filter_map(|who| self.find_host(node, &who, demand, leaving));
        hosts.map(|host| host.members).max().unwrap_or(0)
    }

    /// Returns whether quota may allow `demand` on some node.
    pub(super) fn has_quota(&self, who: &Eligibility, demand: &Demand) -> bool {
        let state = self.view.input.state;
        let pool = self.view.pool;
        self.is_exempt_from_quota(who)
            || self.quota.is_empty()
            || self.admits(
                who,
                demand,
                &mut [state.find_holding(who.run, pool, demand.need, demand.members, None)],
            )
    }

    pub(super) fn has_quota_at(&self, who: &Eligibility, demand: &Demand, places: &[Place]) -> bool {
        let state = self.view.input.state;
        let pool = self.view.pool;
        self.is_exempt_from_quota(who)
            || self.quota.is_empty()
            || self.admits(who, demand, &mut state.list_holdings_at(who.run, pool, demand.need, places))
    }

    fn is_exempt_from_quota(&self, who: &Eligibility) -> bool {
        let mut own = self.timeline.list_own_bookings(self.view.input.state, who.run, self.at);
        who.is_within_booking && !own.any(|booking| booking.stored.booking.is_personal)
    }

    fn admits(&self, who: &Eligibility, demand: &Demand, holdings: &mut [Holding<'_>]) -> bool {
        holdings.iter_mut().for_each(|holding| holding.running *= u64::from(!who.is_started));
        let promises = self.constraints.filter(|_| self.keeps_promises);
        self.count_allowed(&self.quota, who.run, holdings) > 0
            && promises.is_none_or(|pool| pool.keeps_promises(who.run, demand.time, holdings))
    }

    fn count_allowed(&self, quota: &RunQuotas, run: RunId, holdings: &[Holding<'_>]) -> u64 {
        let input = self.view.input;
        quota.count_allowed(&input.state.find_subject(run, self.view.pool), holdings, input.moment())
    }

    /// Lists the eligibilities under which a run can start: within its bookings, where it needs no quota, and anywhere.
    fn list_scopes(&self, who: Eligibility) -> impl Iterator<Item = Eligibility> {
        let state = self.view.input.state;
        let has_choice =
            !who.is_within_booking && !who.is_started && self.timeline.is_holder(state, who.run, self.at);
        has_choice.then(|| who.keep_to_bookings(state)).into_iter().chain([who])
    }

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
        let members = self.constraints.filter(|_| !who.is_within_booking).map_or(u32::MAX, |pool| {
            pool.count_spare_fits_without(
                node,
                demand.need,
                &mut self.list_started(node),
                &|fence, attempt| self.has_ended(fence, attempt) || leaving.contains(&fence),
            )
        });
        self.narrow(FittingHost { node, window, members }, who, &demand.need)
    }

    fn narrow(&self, host: FittingHost, who: &Eligibility, need: &Need) -> Option<FittingHost> {
        let mut window = self.timeline.restrict(self.view, host.node, host.window, who, self.at);
        if self.delay.0 > 0 {
            window = self.timeline.restrict(self.view, host.node, window, who, self.at.after(self.delay));
        }
        let members = window.count_fitting(need).min(host.members);
        (members > 0).then_some(FittingHost { window, members, ..host })
    }

    fn fit_in_scope(&self, who: Eligibility, demand: &Demand, nodes: &[NodeId]) -> Option<Vec<Place>> {
        let state = self.view.input.state;
        if !self.has_quota(&who, demand) {
            return None;
        }
        let hosts: Vec<_> =
            nodes.iter().filter_map(|node| self.find_host(*node, &who, demand, &[])).collect();
        // A run that requests distinct nodes gets several members on one VM only if too few VMs have capacity.
        let distinct = (who.has_requirement && state.wants_distinct_nodes(who.run))
            .then(|| hosts.iter().map(|host| FittingHost { members: 1, ..*host }).collect::<Vec<_>>());
        distinct.iter().chain([&hosts]).find_map(|hosts| self.choose_model(who, demand, hosts))
    }

    /// Prefers GPUs without foreign use, and then those of one model. Of several models it takes the most plentiful, and
    /// then the one with the least free capacity that suffices, which leaves the others to larger gangs.
    fn choose_model(&self, who: Eligibility, demand: &Demand, hosts: &[FittingHost]) -> Option<Vec<Place>> {
        let state = self.view.input.state;
        let count = |hosts: &[FittingHost]| hosts.iter().map(|host| u64::from(host.members)).sum::<u64>();
        if count(hosts) < demand.members.into() {
            return None;
        }
        let nodes = || hosts.iter().map(|host| host.node);
        let has_foreign = nodes().any(|node| !state.find_foreign_gpus(node).is_empty());
        let by_model = who.split_by_model(state, nodes());
        if !has_foreign && by_model.len() <= 1 {
            return self.choose_places(&who, demand, hosts);
        }
        let choose = |mut who: Eligibility, avoids_foreign: bool| {
            who.avoids_foreign = avoids_foreign;
            let hosts: Vec<_> =
                hosts.iter().filter_map(|host| self.narrow(*host, &who, &demand.need)).collect();
            let places = self.choose_places(&who, demand, &hosts)?;
            let scarcity = self.timeline.find_scarcity(self.view, &who);
            Some(((scarcity.map_or(0, |scarcity| scarcity.rate(places[0])), count(&hosts)), places))
        };
        let found =
            [true, false].into_iter().filter(|avoids| has_foreign || !avoids).find_map(|avoids_foreign| {
                let of_one_model = by_model.iter().filter_map(|who| choose(*who, avoids_foreign));
                let mixed = || (!who.is_uniform(state)).then(|| choose(who, avoids_foreign))?;
                of_one_model.min_by_key(|(cost, _)| *cost).or_else(mixed)
            });
        found.map(|(_, places)| places)
    }

    fn choose_nodes(&self, demand: &Demand, hosts: Vec<(NodeId, u32)>) -> Option<Vec<NodeId>> {
        gang::choose_among(self.view.input.state, self.view.nodes.pool(self.view.id)?, demand, hosts)
    }

    fn choose_places(&self, who: &Eligibility, demand: &Demand, hosts: &[FittingHost]) -> Option<Vec<Place>> {
        let nodes =
            self.choose_nodes(demand, hosts.iter().map(|host| (host.node, host.members)).collect())?;
        let mut windows: BTreeMap<NodeId, Option<Window>> = nodes.iter().map(|node| (*node, None)).collect();
        for host in hosts {
            windows.entry(host.node).and_modify(|window| *window = Some(host.window));
        }
        let take = |node: NodeId| {
            let window = windows.get_mut(&node)?.as_mut()?;
            let preferred = self.prefer_devices(node, window, &demand.need);
            let (_, devices) = self.timeline.choose_devices(
                self.view,
                who,
                demand,
                Place { node, devices: preferred },
                window,
            )?;
            *window = window.subtract(&self.view.find_resources(&demand.need, node), devices);
            Some(Place { node, devices })
        };
        let best: Vec<Place> = nodes.into_iter().map(take).collect::<Option<_>>()?;
        if self.has_quota_at(who, demand, &best) {
            return Some(best);
        }
        self.choose_frugally(who, demand, hosts).filter(|places| self.has_quota_at(who, demand, places))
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
    fn choose_frugally(
        &self,
        who: &Eligibility,
        demand: &Demand,
        hosts: &[FittingHost],
    ) -> Option<Vec<Place>> {
        let input = self.view.input;
        let pool = self.view.pool;
        let hold = |place| {
            [Holding { running: 0, ..input.state.list_holdings_at(who.run, pool, demand.need, &[place])[0] }]
        };
        let subject = input.state.find_subject(who.run, pool);
        let rate = |place| self.quota.measure_strain(&subject, &hold(place), input.moment());
        let mut candidates = Vec::new();
        for &FittingHost { node, mut window, members } in hosts {
            let resources = self.view.find_resources(&demand.need, node);
            for _ in 0..members.min(demand.members) {
                let devices = window.choose_lowest(&resources, &|device| {
                    rate(Place { node, devices: Devices::one(device).unwrap_or_default() })
                });
                window = window.subtract(&resources, devices);
                candidates.push((rate(Place { node, devices }), Place { node, devices }));
            }
        }
        candidates.compact_sort_by_key(|(strain, _)| Reverse(*strain));
        let mut quota = self.quota.clone();
        let mut allowed = BTreeMap::<NodeId, Vec<Place>>::new();
        while let Some((_, place)) = candidates.pop() {
            if self.count_allowed(&quota, who.run, &hold(place)) > 0 {
                quota.charge(&subject, &hold(place), input.moment());
                allowed.entry(place.node).or_default().insert(0, place);
            }
        }
        let nodes = self.choose_nodes(
            demand,
            allowed.iter().map(|(node, places)| (*node, places.len() as u32)).collect(),
        )?;
        nodes.into_iter().map(|node| allowed.get_mut(&node)?.pop()).collect()
    }
}
