//! Narrows the free capacity of a node to what one run may use: GPUs that work, that suit the run, and from which no
//! booking excludes it, on a node that takes its user.
//!
//! Placement, reservations, claims and every search for victims see a node through [`PoolTimeline::restrict`], so they
//! agree on where a run fits.

use super::node_timeline::Window;
use super::timeline::{PoolInPass, PoolTimeline};
use crate::command::Place;
use crate::demand::Demand;
use crate::gpus::{Devices, GpuNeed};
use crate::ids::{FNV_OFFSET, NodeId, RunId, fnv1a};
use crate::plan::assertions::must_exist;
use crate::resources::{Need, Resources};
use crate::state::State;
use crate::state::bookings::BookedPart;
use crate::time::Millis;
use std::collections::BTreeSet;

/// The attributes of a run that decide which of a pool's free resources it may use.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Eligibility {
    /// The run, or the first of several runs of one lane with the same requirements.
    pub(crate) run: RunId,
    pub(crate) has_requirement: bool,
    pub(super) needs_gpus: bool,
    pub(crate) need: Need,
    /// The number of members that start together.
    pub(crate) members: u32,
    /// The run's [`Demand::lead`].
    pub(crate) lead: Millis,
    /// Whether the run may start where a booking will stop it.
    pub(crate) may_cross: bool,
    /// A hash of the only GPU model that may be used, if the search is for GPUs of one model.
    model: Option<u64>,
    /// Whether GPUs that a process outside Tidegate uses are excluded.
    avoids_foreign: bool,
    /// Whether the GPUs that are out of service count as usable, which explanations assume to see what that would change.
    has_blocked_gpus: bool,
    /// Whether the run must stay within the bookings that it holds, where it needs no quota.
    pub(crate) is_within_booking: bool,
    /// Whether the search is for further members of a run that already counts as running.
    pub(crate) is_started: bool,
}

fn hash_model(state: &State, node: NodeId, device: usize) -> u64 {
    fnv1a(FNV_OFFSET, state.find_device_model(node, device).unwrap_or_default().as_bytes())
}

impl Eligibility {
    pub(crate) fn new(run: RunId, demand: &Demand) -> Eligibility {
        Eligibility {
            run,
            has_requirement: demand.require != 0,
            needs_gpus: !matches!(demand.need, Need::Part(Resources { gpu_milli: 0, .. })),
            need: demand.need,
            members: demand.members,
            lead: demand.lead,
            may_cross: demand.may_cross,
            model: None,
            avoids_foreign: false,
            has_blocked_gpus: false,
            is_within_booking: false,
            is_started: false,
        }
    }

    /// Narrows the eligibility to the run's own bookings. Later bookings must not keep a holder from using them, so the run
    /// may cross those.
    pub(crate) fn keep_to_bookings(self, state: &State) -> Eligibility {
        let lead = state.run(self.run).map_or(self.lead, |run| self.lead.min(run.crossing_lead()));
        Eligibility { is_within_booking: true, lead, ..self }
    }

    pub(crate) fn with_members(self, members: u32) -> Eligibility {
        Eligibility { members, ..self }
    }

    /// Narrows the eligibility to the GPUs that no process outside Tidegate uses.
    pub(crate) fn avoid_foreign_gpus(self) -> Eligibility {
        Eligibility { avoids_foreign: true, ..self }
    }

    /// Widens the eligibility to the GPUs that are out of service.
    pub(crate) fn with_blocked_gpus(self) -> Eligibility {
        Eligibility { has_blocked_gpus: true, ..self }
    }

    /// Returns the eligibility of further members of a run that has started.
    pub(crate) fn for_further_members(self) -> Eligibility {
        Eligibility { is_started: true, ..self }
    }

    /// Returns the thousandths of a GPU that each member needs, if that is less than a whole one.
    pub(crate) fn find_share(&self) -> Option<u16> {
        let Need::Part(part) = self.need else { return None };
        if let Some(GpuNeed::Share(share)) = part.gpus() { Some(share) } else { None }
    }

    /// Returns whether all GPUs of the run must be of one model.
    pub(crate) fn is_uniform(&self, state: &State) -> bool {
        self.has_requirement
            && self.needs_gpus
            && state.settings(self.run).is_some_and(|settings| settings.gpus.is_uniform)
    }

    /// Lists the alternative eligibilities under which the run can be placed: one for each GPU model of the pool if the
    /// run must use a single model, and otherwise just `self`.
    pub(crate) fn list_alternatives(self, view: PoolInPass<'_>) -> Vec<Eligibility> {
        if !self.is_uniform(view.input.state) {
            return vec![self];
        }
        let by_model = self.split_by_model(view.input.state, view.list_ready_nodes().into_iter());
        if by_model.len() > 1 { by_model } else { vec![self] }
    }

    /// Narrows the eligibility to the GPU model of `place`, if all GPUs of the run must be of one model.
    pub(crate) fn keep_to_model_of(self, state: &State, place: Place) -> Eligibility {
        if !self.is_uniform(state) {
            return self;
        }
        let device = place.devices.iter().next();
        Eligibility { model: device.map(|device| hash_model(state, place.node, device)), ..self }
    }

    /// Returns one copy of `self` for each GPU model on `nodes`, each restricted to that model.
    pub(crate) fn split_by_model(
        self,
        state: &State,
        nodes: impl Iterator<Item = NodeId>,
    ) -> Vec<Eligibility> {
        if !self.needs_gpus {
            return Vec::new();
        }

        let mut models = BTreeSet::new();
        for node in nodes {
            let count = if state.find_gpu_names(node).is_mixed() { state.gpu_records(node).len() } else { 1 };
            models.extend((0..count).map(|device| hash_model(state, node, device)));
        }
        models.into_iter().map(|model| Eligibility { model: Some(model), ..self }).collect()
    }

    /// Returns the GPUs among `present` that work and that suit the run.
    fn select_gpus(&self, state: &State, node: NodeId, present: Devices) -> Devices {
        let mut devices = present;
        if !self.has_blocked_gpus {
            devices = devices.difference(state.find_blocked_gpus(node));
        }
        if self.has_requirement {
            devices = devices.intersection(state.find_matching_gpus(node, self.run));
        }
        if self.avoids_foreign {
            devices = devices.difference(state.find_foreign_gpus(node));
        }
        match self.model {
            Some(model) => {
                devices.iter().filter(|device| hash_model(state, node, *device) == model).collect()
            }
            None => devices,
        }
    }
}

impl PoolTimeline {
    /// Returns the part of `window` on `node` that the run `who` may use if it starts at `start`.
    pub(crate) fn restrict(
        &self,
        view: PoolInPass<'_>,
        node: NodeId,
        window: Window,
        who: &Eligibility,
        start: Millis,
    ) -> Window {
        let state = view.input.state;
        let mut window = window;
        if state.is_kept_for_owners(node, who.run) {
            return window.close();
        }

        // Take out what is booked for others.
        for booking in &self.bookings {
            if let Some(part) = booking.parts.get(&node)
                && booking.excludes(state, who, start)
            {
                window = withhold(state, node, window, part);
            }
        }

        // A run that must stay within its bookings keeps only their part of the node.
        if who.is_within_booking {
            window = match self.find_own_gpus(state, node, who.run, start) {
                Devices::ALL => window,
                own if who.needs_gpus && !own.is_empty() => window.keep_gpus(own),
                _ => window.close(),
            };
        }

        if who.has_requirement && state.holds_one_member(node, who.run) {
            window = window.keep_one_place();
        }
        if let Some(share) = who.find_share() {
            window = window.keep_one_share(state.find_exclusive_gpus(node), share);
        }
        window.keep_gpus(who.select_gpus(state, node, window.gpus()))
    }

    /// Returns the GPUs of `node` that are booked for `run` at the time `at`, or [`Devices::ALL`] if the whole node is.
    pub(crate) fn find_own_gpus(&self, state: &State, node: NodeId, run: RunId, at: Millis) -> Devices {
        let mut own = Devices::NONE;
        for booking in self.list_own_bookings(state, run, at) {
            let Some(part) = booking.parts.get(&node) else { continue };
            own = own.union(list_booked_gpus(part));
        }
        own
    }

    /// Returns the booked GPUs of `node` that the run `who` could only borrow: if it started on them now, it would have
    /// to be stopped for the booking.
    pub(crate) fn find_borrowed_gpus(
        &self,
        view: PoolInPass<'_>,
        node: NodeId,
        who: &Eligibility,
    ) -> Devices {
        let state = view.input.state;
        if !who.may_cross || self.bookings.is_empty() {
            return Devices::NONE;
        }
        let Some(run) = must_exist(state.run(who.run)) else { return Devices::NONE };

        // The run borrows from each booking that would exclude it if it could not be stopped.
        let unwilling = Eligibility { lead: run.assumed_time(), may_cross: false, ..*who };
        let mut borrowed = Devices::NONE;
        for booking in &self.bookings {
            if let Some(part) = booking.parts.get(&node)
                && booking.excludes(state, &unwilling, view.input.now)
            {
                borrowed = borrowed.union(list_booked_gpus(part));
            }
        }
        borrowed
    }
}

/// Returns the GPUs of `part`, or [`Devices::ALL`] if it is the whole node.
fn list_booked_gpus(part: &BookedPart) -> Devices {
    if part.is_whole { Devices::ALL } else { part.devices }
}

/// Removes the booked `part` from `window`. The CPUs and memory that attempts, reservations or another booking already
/// hold together with the booked GPUs are not subtracted again.
fn withhold(state: &State, node: NodeId, window: Window, part: &BookedPart) -> Window {
    if part.is_whole {
        return window.close();
    }

    // Count the booked GPUs that are idle or that an attempt uses, and add up what those attempts hold.
    let booked = part.devices.intersection(window.gpus());
    let idle = window.list_gpus_with(1000);
    let mut counted = booked.intersection(idle);
    let mut held = Resources::default();
    for (_, attempt) in state.attempts_on(node) {
        let busy = attempt.devices.intersection(booked).difference(idle);
        if !busy.is_empty() {
            counted = counted.union(busy);
            held = held.plus(&attempt.resources);
        }
    }

    // Keep the share of the part's CPUs and memory that belongs to these GPUs, as far as no attempt holds it.
    let share = |amount: u64| amount * counted.count() as u64 / part.devices.count().max(1) as u64;
    let kept = Resources {
        vcpu: (share(part.resources.vcpu.into()) as u32).saturating_sub(held.vcpu),
        memory_mib: share(part.resources.memory_mib).saturating_sub(held.memory_mib),
        gpu_milli: 0,
    };
    window.keep_gpus(Devices::ALL.difference(part.devices)).subtract(&kept, Devices::NONE)
}
