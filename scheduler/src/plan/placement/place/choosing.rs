//! Chooses where a single element starts, without visiting every node.
//!
//! Packing proposes a node, but considers only free amounts. So if the GPUs there have a [drawback](Drawbacks), the
//! next best nodes are compared too.

use super::PoolPlacement;
use crate::command::Place;
use crate::demand::Demand;
use crate::gpus::Devices;
use crate::ids::{NodeId, RunId};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::gpu_choice::Drawbacks;
use crate::resources::Need;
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
            && let Some(best @ (best_node, _)) =
                self.nodes.pool_mut(self.id)?.find_best_fit(&demand.need, &without)
        {
            if demand.need == Need::WholeNode && self.has_smaller_choice(&found, best_node) {
                break;
            }

            // Take the proposed node, or an equally good one with the run's data, if its GPUs have no drawback.
            let (node, preferred) =
                self.best_by_locality(who.run, &demand.need, best_node, &without).unwrap_or(best);
            if let Some((drawbacks, devices)) = self.choose_model(who, demand, node, preferred) {
                if drawbacks == Drawbacks::default() {
                    return Some(Place { node, devices });
                }
                found.push((drawbacks, Place { node, devices }));

                // If scarcity is the only drawback, only a node with a more plentiful model can be better.
                if let Some(min) = drawbacks.find_lone_scarcity()
                    && let Some(scarcity) = self.timeline.find_scarcity(self.view(), &who)
                {
                    without.to_mut().extend(scarcity.list_nodes_from(min));
                }
            }
            without.to_mut().insert(node);
        }

        found.into_iter().min_by_key(|(drawbacks, _)| *drawbacks).map(|(_, place)| place)
    }

    /// Returns whether `found` has a whole node that is smaller than `next`, and whose only drawback is a scarce model.
    /// A run that takes a whole machine gets the smallest one, so scarcity decides only among machines of one size.
    fn has_smaller_choice(&self, found: &[(Drawbacks, Place)], next: NodeId) -> bool {
        let is_equal = |node| {
            self.nodes.pool(self.id).is_some_and(|nodes| nodes.is_as_good(next, node, &Need::WholeNode))
        };
        found
            .iter()
            .any(|(drawbacks, place)| drawbacks.find_lone_scarcity().is_some() && !is_equal(place.node))
    }

    /// Chooses the GPUs for one element on `node`, and returns them with their drawbacks. `preferred` is the choice of
    /// packing. Returns `None` if the element does not fit in the capacity that it may use.
    fn choose_devices(
        &self,
        who: &Eligibility,
        demand: &Demand,
        node: NodeId,
        preferred: Devices,
    ) -> Option<(Drawbacks, Devices)> {
        let view = self.view();
        let is_intricate = self.constraints().is_some_and(|pool| pool.is_intricate(demand.need));

        // The choice of packing stands if all free GPUs of the node are alike to the run.
        let is_plain = self.timeline.bookings.is_empty()
            && !self.input.state.gpus.contains(&node)
            && !is_intricate
            && self.timeline.find_scarcity(view, who).is_none()
            && !self.timeline.is_restricted(node, self.input.now, demand.time);
        if is_plain {
            return Some((Drawbacks::default(), preferred));
        }

        let mut window = self.timeline.find_opening(view, node, demand.time, who)?;
        if window.count_fitting(&demand.need) == 0 {
            return None;
        }

        // If quota depends on the GPUs, only a scenario can choose them.
        if is_intricate {
            let places = self.to_scenario().fit(*who, demand, &[node]).ok()?;
            window = window.keep_gpus(places[0].devices);
        }
        self.timeline.choose_devices(view, who, demand, Place { node, devices: preferred }, &window)
    }

    /// Chooses GPUs like [`PoolPlacement::choose_devices`]. For a run that needs GPUs of one model, it tries each model of
    /// the node.
    fn choose_model(
        &self,
        who: Eligibility,
        demand: &Demand,
        node: NodeId,
        preferred: Devices,
    ) -> Option<(Drawbacks, Devices)> {
        let state = self.input.state;
        if !who.is_uniform(state) {
            return self.choose_devices(&who, demand, node, preferred);
        }
        let by_model = who.split_by_model(state, [node].into_iter());
        by_model.iter().filter_map(|who| self.choose_devices(who, demand, node, preferred)).min()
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

        // The first item that any equal node has cached selects the candidates. Each later one narrows them if it can.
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
}
