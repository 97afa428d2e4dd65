//! Chooses where a run that fits starts: its nodes, and its GPUs on each.
//!
//! Packing proposes a node, but considers only free amounts. So if the GPUs there have a [drawback](Drawbacks), the
//! next best nodes are compared too.

use super::PoolPlacement;
use crate::command::Place;
use crate::demand::Demand;
use crate::gpus::Devices;
use crate::ids::{NodeId, RunId};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::gang;
use crate::plan::placement::gpu_choice::{Drawbacks, GpuRater};
use crate::resources::{Need, Resources};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// The maximum number of nodes with drawbacks that are compared before the best of them is taken.
const NODES_COMPARED: usize = 32;

impl PoolPlacement<'_, '_> {
    /// Chooses the place of one element, outside the nodes in `without`.
    pub(super) fn choose_place(
        &mut self,
        who: Eligibility,
        demand: &Demand,
        without: &BTreeSet<NodeId>,
    ) -> Option<Place> {
        let mut without = Cow::Borrowed(without);
        let mut found: Vec<(Drawbacks, Place)> = Vec::new();
        while found.len() < NODES_COMPARED
            && let Some(best) = self.nodes.pool_mut(self.id)?.find_best_fit(&demand.need, &without)
        {
            let (node, preferred) =
                self.best_by_locality(who.run, &demand.need, best.0, &without).unwrap_or(best);
            let choose = |who| self.choose_devices(&who, demand, node, preferred);
            let state = self.input.state;
            let choice = if who.is_uniform(state) {
                who.split_by_model(state, [node].into_iter()).into_iter().filter_map(choose).min()
            } else {
                choose(who)
            };
            match choice {
                Some((drawbacks, devices)) if drawbacks == Drawbacks::default() => {
                    return Some(Place { node, devices });
                }
                Some((drawbacks, devices)) => found.push((drawbacks, Place { node, devices })),
                None => {}
            }
            without.to_mut().insert(node);
        }
        found.into_iter().min_by_key(|(drawbacks, _)| *drawbacks).map(|(_, place)| place)
    }

    /// Chooses the GPUs for one element on `node`, and returns them with their drawbacks. `preferred` is the choice of
    /// packing. Returns `None` if the element does not fit in the capacity that it may use.
    pub(super) fn choose_devices(
        &self,
        who: &Eligibility,
        demand: &Demand,
        node: NodeId,
        preferred: Devices,
    ) -> Option<(Drawbacks, Devices)> {
        let (view, state) = (self.view(), self.input.state);
        let is_plain = self.timeline.bookings.is_empty() && !state.gpus.contains(&node);
        if is_plain && !self.timeline.is_restricted(node, self.input.now, demand.time) {
            return Some((Drawbacks::default(), preferred));
        }
        let window = self.timeline.find_opening(view, node, demand.time, who)?;
        let resources = self.takes(&demand.need, node);
        let fitting = window
            .choose_devices(&resources, preferred)
            .filter(|_| window.count_fitting(&demand.need) > 0)?;
        let rater = GpuRater {
            records: state.gpu_records(node),
            borrowed: self.timeline.find_borrowed_gpus(view, node, who),
        };
        let (_, milli_per_gpu) = resources.gpus()?.parts();
        // A run that shares a GPU keeps the GPU that packing chose, unless that GPU has a drawback.
        let is_settled = resources.gpu_milli < 1000 && rater.rate(fitting) == Drawbacks::default();
        let devices =
            if is_settled { fitting } else { rater.choose(window.list_gpus_with(milli_per_gpu), fitting) };
        Some((rater.rate(devices), devices))
    }

    /// Among the nodes that are as good as `best`, chooses the one most likely to have the run's data and environment
    /// cached.
    fn best_by_locality(
        &self,
        run: RunId,
        need: &Need,
        best: NodeId,
        without: &BTreeSet<NodeId>,
    ) -> Option<(NodeId, Devices)> {
        let state = self.input.state;
        let nodes = self.nodes.pool(self.id)?;
        let holders = state.settings(run)?.locality.iter().map(|key| state.locality.nodes(*key));
        // Full free capacity does not prove that a node is idle, because a run may reserve nothing.
        let is_idle = |node| state.node(node).is_some_and(|node| node.attempts.is_empty());
        let is_equal = |node: &NodeId| {
            !without.contains(node)
                && nodes.is_as_good(*node, best, need)
                && (*need != Need::WholeNode || is_idle(*node))
        };
        let mut chosen: Vec<NodeId> = Vec::new();
        for has in holders {
            if chosen.is_empty() {
                chosen.extend(has.iter().copied().filter(is_equal));
            } else if chosen.iter().any(|node| has.contains(node)) {
                chosen.retain(|node| has.contains(node));
            }
        }
        let node = if chosen.contains(&best) { best } else { *chosen.first()? };
        nodes.devices_on(node, need)
    }

    /// Returns the resources that an element with `need` takes on `node`.
    pub(super) fn takes(&self, need: &Need, node: NodeId) -> Resources {
        let own = if self.pool.is_unequal() {
            self.input.state.node(node).and_then(|node| node.size)
        } else {
            None
        };
        need.on(own.as_ref().unwrap_or(self.pool.capacity()))
    }

    /// Chooses a node for each member of a gang, and returns them with the eligibility under which they all fit.
    ///
    /// GPUs without foreign use come first, and then those of one model. Of several models, the one with the least free
    /// capacity that suffices is taken, which leaves the others to larger gangs.
    pub(super) fn choose_gang_nodes(
        &self,
        who: Eligibility,
        demand: &Demand,
        hosts: Vec<(NodeId, u32)>,
    ) -> Option<(Eligibility, Vec<NodeId>)> {
        let state = self.input.state;
        if gang::members_that_fit(&hosts) < demand.members {
            return None;
        }
        let nodes = || hosts.iter().map(|(node, _)| *node);
        let has_foreign = nodes().any(|node| !state.find_foreign_gpus(node).is_empty());
        let by_model = who.split_by_model(state, nodes());
        if !has_foreign && by_model.len() <= 1 {
            return Some((who, self.choose_hosts(who.run, demand, hosts)?));
        }
        let choose = |mut who: Eligibility, avoids_foreign: bool| {
            who.avoids_foreign = avoids_foreign;
            let narrowed = self.timeline.narrow_hosts(self.view(), &who, demand, &hosts);
            Some((gang::members_that_fit(&narrowed), who, self.choose_hosts(who.run, demand, narrowed)?))
        };
        let may_mix = !who.is_uniform(state);
        let found =
            [true, false].into_iter().filter(|avoids| has_foreign || !avoids).find_map(|avoids_foreign| {
                let of_one_model = by_model.iter().filter_map(|who| choose(*who, avoids_foreign));
                of_one_model
                    .min_by_key(|(capacity, ..)| *capacity)
                    .or_else(|| may_mix.then(|| choose(who, avoids_foreign))?)
            });
        found.map(|(_, who, nodes)| (who, nodes))
    }

    /// Chooses a node for each member of a gang. If the best choice breaks a constraint, chooses among fewer places.
    fn choose_hosts(&self, run: RunId, demand: &Demand, hosts: Vec<(NodeId, u32)>) -> Option<Vec<NodeId>> {
        let nodes = self.nodes.pool(self.id)?;
        let choose = |hosts| gang::choose_among(self.input.state, nodes, demand, hosts);
        let Some(constraints) = self.constraints() else { return choose(hosts) };
        let best = choose(hosts.clone())?;
        if constraints.admits(run, demand.need, &gang::count_members(&best)) {
            return Some(best);
        }
        choose(constraints.trim_hosts(run, demand.need, hosts))
    }
}
