//! Refuses a booking that overlaps another one, or that together with others exceeds its pool.

use crate::booking::BookedResources;
use crate::ids::{NodeId, PoolId};
use crate::mutants::{self, Mutant};
use crate::refusal::Refusal;
use crate::state::State;
use crate::state::bookings::StoredBooking;
use crate::time::WallMicros;
use std::collections::BTreeSet;

/// Returns the number and the model of the GPUs that a booking reserves, or `None` if the booking names nodes instead.
fn find_gpu_count(stored: &StoredBooking) -> Option<(u32, Option<&str>)> {
    match &stored.booking.resources {
        BookedResources::Gpus { count, model } => Some((*count, model.as_deref())),
        BookedResources::Machines(_) | BookedResources::Nodes(_) | BookedResources::WholePool => None,
    }
}

impl State {
    /// Refuses `new` if, at any time from now on, it names a node of another booking, or the pool has too few GPUs for all.
    pub(super) fn check_booking_conflicts(&self, new: &StoredBooking) -> Result<(), Refusal> {
        // A booking of the same name is the one that `new` replaces.
        let others = self.list_pool_bookings(new.pool).filter(|other| other.booking.name != new.booking.name);
        let mut others: Vec<&StoredBooking> = others.map(|other| &**other).collect();
        // A mutant is a deliberate bug that only tests switch on.
        if mutants::is(Mutant::AcceptOverlap) {
            others.clear();
        }

        // The booked amount grows only at the start of a window, so checking those moments is enough.
        let windows =
            others.iter().chain([&new]).flat_map(|stored| stored.booking.list_windows_from(self.wall));
        let moments: BTreeSet<WallMicros> = windows
            .map(|window| window.from.max(self.wall))
            .filter(|at| new.booking.is_active(*at))
            .collect();

        let mut checked = BTreeSet::new();
        for at in moments {
            let active: Vec<&StoredBooking> =
                others.iter().copied().filter(|other| other.booking.is_active(at)).collect();

            // Moments with the same active bookings have the same answer.
            let names: Vec<&str> = active.iter().map(|other| other.booking.name.as_str()).collect();
            if !checked.insert(names) {
                continue;
            }

            let conflict = self.find_overlap(new, &active).or_else(|| self.find_excess(new, &active));
            if let Some((others, reason)) = conflict {
                return Err(Refusal::BookingConflict {
                    booking: new.booking.name.clone(),
                    others,
                    at,
                    reason,
                });
            }
        }
        Ok(())
    }

    /// Returns the nodes that a booking names.
    fn list_named_nodes(&self, stored: &StoredBooking) -> BTreeSet<NodeId> {
        if find_gpu_count(stored).is_some() {
            return BTreeSet::new();
        }
        self.list_booked_parts(stored).into_keys().collect()
    }

    /// Returns the name of a booking in `others` that names one of the same nodes as `new`, and a description of the
    /// overlap. Returns `None` if there is no overlap.
    fn find_overlap(&self, new: &StoredBooking, others: &[&StoredBooking]) -> Option<(Vec<String>, String)> {
        let own = self.list_named_nodes(new);

        others.iter().find_map(|other| {
            let is_whole_pool =
                |stored: &StoredBooking| stored.booking.resources == BookedResources::WholePool;
            let shared = if is_whole_pool(new) || is_whole_pool(other) {
                format!("pool {}", new.booking.pool)
            } else {
                let node = *self.list_named_nodes(other).intersection(&own).next()?;
                self.machines.node(node).map_or_else(|| node.to_string(), |machine| machine.name.to_string())
            };

            let name = &other.booking.name;
            Some((vec![name.clone()], format!("booking {name} holds {shared} at the same time")))
        })
    }

    /// Returns the names of `others` and a description of the shortage, if the GPUs outside the named nodes are too few
    /// for the bookings of a number of GPUs. Otherwise returns `None`.
    fn find_excess(&self, new: &StoredBooking, others: &[&StoredBooking]) -> Option<(Vec<String>, String)> {
        let all = || others.iter().copied().chain([new]);
        let named: BTreeSet<NodeId> = all().flat_map(|stored| self.list_named_nodes(stored)).collect();
        let counts = || all().filter_map(find_gpu_count);

        // Check all GPUs together, and then each model that is booked.
        let mut models = [None].into_iter().chain(counts().map(|(_, model)| model));
        let (model, wanted, available) = models.find_map(|model| {
            let of_model = counts().filter(|(_, other)| model.is_none() || *other == model);
            let wanted: u64 = of_model.map(|(count, _)| u64::from(count)).sum();
            let available = self.count_bookable_gpus(new.pool, model, &named);
            (wanted > available).then_some((model, wanted, available))
        })?;

        let names: Vec<String> = others.iter().map(|other| other.booking.name.clone()).collect();
        let kind = model.map_or("GPUs".to_owned(), |model| format!("GPUs of the model {model}"));
        let mut reason =
            format!("{wanted} {kind} would be booked, and pool {} has {available}", new.booking.pool);
        if !named.is_empty() {
            reason.push_str(" beside the machines that are booked by name");
        }
        if !self.machines.has_pool(new.pool) {
            reason.push_str(" on the nodes that `min_instances` keeps");
        }
        if !names.is_empty() {
            reason.push_str(&format!("; booked at the same time: {}", names.join(", ")));
        }
        Some((names, reason))
    }

    /// Counts the GPUs of a model that a pool is sure to have outside the nodes in `without`.
    fn count_bookable_gpus(&self, id: PoolId, model: Option<&str>, without: &BTreeSet<NodeId>) -> u64 {
        let Some(pool) = self.pool(id) else { return 0 };
        let nodes = self.nodes().filter(|(node_id, node)| node.pool == id && !without.contains(node_id));
        let existing = nodes.map(|(node, _)| self.select_gpus(node, model, 0).count() as u64).sum();
        if self.machines.has_pool(id) {
            return existing;
        }

        let kept_nodes = u64::from(pool.settings.min_instances.max(pool.is_this_machine().into()));
        let gpus_per_node = u64::from(pool.capacity().gpu_milli / 1000);
        let kept = kept_nodes.saturating_sub(without.len() as u64) * gpus_per_node;

        // Only an agent can report a VM's GPU model, so a booking for a model counts only existing GPUs.
        if model.is_some() { kept.min(existing) } else { kept }
    }
}
