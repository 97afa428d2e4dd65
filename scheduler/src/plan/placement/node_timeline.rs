//! The resources of one node over time: which CPUs, memory and GPUs are free from when, and which are reserved.

use crate::gpus::{Devices, Gpus};
use crate::packing::{self, FreeCapacity};
use crate::resources::{Need, Resources};
use crate::time::Millis;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The last representable time. By then every attempt with a known end has ended.
pub(crate) const AFTER_KNOWN_ENDS: Millis = Millis(Millis::NEVER.0 - 1);

/// An amount of one node's resources, with each GPU counted separately in thousandths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeAmount {
    cpu: u64,
    memory_mib: u64,
    gpus: [u16; Gpus::COUNT],
}

impl NodeAmount {
    /// Returns the amount that an element takes if it has `resources` on `devices`.
    pub(crate) fn from_placement(resources: &Resources, devices: Devices) -> NodeAmount {
        let each = resources.gpus().map_or(0, |need| need.parts().1);
        let gpus = std::array::from_fn(|device| if devices.contains(device) { each } else { 0 });
        NodeAmount { cpu: resources.vcpu.into(), memory_mib: resources.memory_mib, gpus }
    }

    /// Returns the CPUs and memory of `members` elements with `resources`.
    pub(crate) fn without_gpus(resources: &Resources, members: u32) -> NodeAmount {
        let [cpu, memory_mib] =
            [resources.vcpu.into(), resources.memory_mib].map(|each| each * u64::from(members));
        NodeAmount { cpu, memory_mib, ..NodeAmount::default() }
    }

    /// Returns the amount that an element with `need` takes on `devices`, or `None` for the whole node.
    pub(crate) fn from_need(need: &Need, devices: Devices) -> Option<NodeAmount> {
        if let Need::Part(part) = need { Some(NodeAmount::from_placement(part, devices)) } else { None }
    }

    /// Returns the part of the amount that is on `devices`, with its share of the CPUs and memory.
    pub(crate) fn keep_gpus(self, devices: Devices) -> NodeAmount {
        let gpus = std::array::from_fn(|device| if devices.contains(device) { self.gpus[device] } else { 0 });
        let [kept, all] = [gpus, self.gpus].map(|gpus| gpus.into_iter().map(u64::from).sum::<u64>());
        NodeAmount {
            cpu: self.cpu * kept / all.max(1),
            memory_mib: self.memory_mib * kept / all.max(1),
            gpus,
        }
    }

    /// Leaves out the CPUs and memory that an attempt holds with `devices`, if it must end before these GPUs are free.
    pub(crate) fn count_on(self, resources: &Resources, devices: Devices) -> NodeAmount {
        if !devices.iter().any(|device| self.gpus[device] >= Gpus::WHOLE) {
            return self;
        }
        self.saturating_sub(&NodeAmount::from_placement(resources, Devices::NONE))
    }

    /// Returns whether the amount has at least `resources` in total, however that is divided among its GPUs.
    fn may_hold(&self, resources: &Resources) -> bool {
        self.cpu >= u64::from(resources.vcpu)
            && self.memory_mib >= resources.memory_mib
            && self.gpus.iter().copied().map(u32::from).sum::<u32>() >= resources.gpu_milli
    }

    fn from_free(free: &FreeCapacity) -> NodeAmount {
        let mut gpus = [0; Gpus::COUNT];
        gpus[..free.gpus.free().len()].copy_from_slice(free.gpus.free());
        NodeAmount { cpu: free.cpu, memory_mib: free.memory_mib, gpus }
    }

    fn to_free(self) -> FreeCapacity {
        let gpus = Gpus::new(&self.gpus.map(|free| free.min(Gpus::WHOLE))).unwrap_or_default();
        FreeCapacity { cpu: self.cpu, memory_mib: self.memory_mib, gpus, model: None }
    }

    fn plus(mut self, other: &NodeAmount) -> NodeAmount {
        self.cpu += other.cpu;
        self.memory_mib += other.memory_mib;
        for (own, other) in self.gpus.iter_mut().zip(other.gpus) {
            *own = own.saturating_add(other);
        }
        self
    }

    pub(crate) fn saturating_sub(mut self, other: &NodeAmount) -> NodeAmount {
        self.cpu = self.cpu.saturating_sub(other.cpu);
        self.memory_mib = self.memory_mib.saturating_sub(other.memory_mib);
        for (own, other) in self.gpus.iter_mut().zip(other.gpus) {
            *own = own.saturating_sub(other);
        }
        self
    }

    fn min(mut self, other: &NodeAmount) -> NodeAmount {
        self.cpu = self.cpu.min(other.cpu);
        self.memory_mib = self.memory_mib.min(other.memory_mib);
        for (own, other) in self.gpus.iter_mut().zip(other.gpus) {
            *own = other.min(*own);
        }
        self
    }
}

/// Resources of one node that are kept for a period: a part of a reservation, or a start in a scenario.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hold {
    pub(crate) from: Millis,
    /// The end of the hold, exclusive.
    pub(crate) to: Millis,
    /// The reserved resources, or `None` for the whole node, which then takes not even a run that needs nothing.
    pub(crate) amount: Option<NodeAmount>,
}

impl Hold {
    fn is_active_at(&self, time: Millis) -> bool {
        (self.from..self.to).contains(&time)
    }

    /// Returns whether a node of `size` has too little for the hold while the amounts in `held` are in use.
    pub(crate) fn needs_part_of(&self, size: &Resources, held: &[NodeAmount]) -> bool {
        let Some(amount) = self.amount else { return true };
        let total = held.iter().fold(amount, NodeAmount::plus);
        total.cpu > u64::from(size.vcpu)
            || total.memory_mib > size.memory_mib
            || total.gpus.iter().any(|used| *used > Gpus::WHOLE)
    }

    /// Returns whether the hold is active at `from`, or starts between `from` and `to`.
    pub(crate) fn overlaps(&self, from: Millis, to: Millis) -> bool {
        self.is_active_at(from) || (from..to).contains(&self.from)
    }
}

/// The resources that a node can provide to a run throughout a period of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Window {
    /// The free resources, or `None` if the whole node is reserved at some time in the period.
    free: Option<NodeAmount>,
    /// Whether no run is on the node, or has reserved any of it, in the period.
    is_empty: bool,
    /// The GPUs that the run may use once they are free.
    gpus: Devices,
    /// Whether the run may have only one member on the node.
    is_for_one: bool,
    /// The exclusive GPUs whose free amount is already cut down to one share.
    unshared: Devices,
}

impl Window {
    /// Creates the window of a node on which nothing is reserved, assuming that its attempts do not end.
    pub(crate) fn from_free(free: &FreeCapacity, is_empty: bool) -> Window {
        Window {
            free: Some(NodeAmount::from_free(free)),
            is_empty,
            gpus: Devices::first(free.gpus.free().len()),
            is_for_one: false,
            unshared: Devices::NONE,
        }
    }

    pub(crate) fn gpus(&self) -> Devices {
        self.gpus
    }

    /// Returns the free capacity in the window, or `None` if the window is closed. A GPU that the run may not use
    /// counts as full.
    pub(crate) fn to_free(self) -> Option<FreeCapacity> {
        self.free.map(NodeAmount::to_free)
    }

    /// Returns the GPUs of which at least `each` thousandths are free.
    pub(crate) fn list_gpus_with(&self, each: u16) -> Devices {
        self.gpus.iter().filter(|device| self.free.is_some_and(|free| free.gpus[*device] >= each)).collect()
    }

    /// Restricts the window to the GPUs in `devices`. A node from which any GPU is removed cannot be taken whole.
    #[must_use]
    pub(crate) fn keep_gpus(mut self, devices: Devices) -> Window {
        for device in self.gpus.difference(devices).iter() {
            self.is_empty = false;
            if let Some(free) = &mut self.free {
                free.gpus[device] = 0;
            }
        }
        Window { gpus: self.gpus.intersection(devices), ..self }
    }

    /// Returns the window without the amount that an element takes if it has `resources` on `devices`.
    #[must_use]
    pub(crate) fn subtract(self, resources: &Resources, devices: Devices) -> Window {
        let amount = NodeAmount::from_placement(resources, devices);
        Window { free: self.free.map(|free| free.saturating_sub(&amount)), is_empty: false, ..self }
    }

    /// Returns a closed window, in which nothing of the node is available.
    #[must_use]
    pub(crate) fn close(self) -> Window {
        Window { free: None, is_empty: false, ..self }
    }

    /// Leaves room for one `share` on each of the `exclusive` GPUs that is unused, and for none on the others.
    #[must_use]
    pub(crate) fn keep_one_share(mut self, exclusive: Devices, share: u16) -> Window {
        if let Some(free) = &mut self.free {
            for device in exclusive.difference(self.unshared).iter() {
                free.gpus[device] = if free.gpus[device] >= Gpus::WHOLE { share } else { 0 };
            }
        }
        Window { unshared: self.unshared.union(exclusive), ..self }
    }

    /// Leaves out all places but one.
    #[must_use]
    pub(crate) fn keep_one_place(self) -> Window {
        Window { is_for_one: true, ..self }
    }

    /// Returns the number of elements of `need` that fit in the window at the same time.
    pub(crate) fn count_fitting(&self, need: &Need) -> u32 {
        let Need::Part(part) = need else { return self.is_empty.into() };
        let Some(free) = self.free else { return 0 };

        // Most nodes of a busy pool fail on their totals, which are much cheaper to compare than single GPUs.
        if !free.may_hold(part) {
            return 0;
        }

        let Some(shape) = packing::task_shape(part) else { return 0 };

        let count = free.to_free().times(&shape);
        if self.is_for_one { count.min(1) } else { count }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.is_empty
    }

    /// Returns whether no run can start, however little it needs.
    pub(crate) fn is_closed(&self) -> bool {
        self.free.is_none()
    }

    /// Returns the devices for one element with `resources` that have the lowest cost, among those with room for it.
    pub(crate) fn choose_lowest(&self, resources: &Resources, find_cost: &dyn Fn(usize) -> u64) -> Devices {
        let (count, each) = resources.gpus().map_or((0, 0), |need| need.parts());
        let rated: BTreeSet<_> =
            self.list_gpus_with(each).iter().map(|device| (find_cost(device), device)).collect();
        rated.into_iter().take(count).map(|(_, device)| device).collect()
    }

    /// Returns `preferred` if an element with `resources` fits on those devices, and otherwise the fullest devices on
    /// which it does. Returns `None` if it does not fit at all.
    pub(crate) fn choose_devices(&self, resources: &Resources, preferred: Devices) -> Option<Devices> {
        let free = self.free?.to_free();
        let shape = packing::task_shape(resources)?;
        if free.minus(&shape, preferred).is_some() {
            return Some(preferred);
        }
        free.ways(&shape).next().map(|(devices, _)| devices)
    }
}

/// The free resources of a node from now on, if its attempts end when they are expected to.
#[derive(Clone, Debug)]
pub(crate) struct NodeTimeline {
    size: Resources,
    free_now: NodeAmount,
    /// The known ends of attempts in ascending order, each with the total that is free from then on.
    steps: Vec<(Millis, NodeAmount)>,
    /// Whether an attempt has no known end, so that the node is never known to be empty.
    has_unknown_end: bool,
}

impl NodeTimeline {
    /// Builds a timeline from the end of each attempt and the resources that it frees.
    pub(crate) fn new(
        size: Resources,
        free_now: &FreeCapacity,
        mut ends: Vec<(Millis, NodeAmount)>,
        has_unknown_end: bool,
    ) -> NodeTimeline {
        ends.sort_unstable_by_key(|(end, _)| *end);
        let free_now = NodeAmount::from_free(free_now);
        let mut free = free_now;
        for (_, amount) in &mut ends {
            free = free.plus(amount);
            *amount = free;
        }
        NodeTimeline { size, free_now, steps: ends, has_unknown_end }
    }

    fn list_gpus(&self) -> Devices {
        Devices::first(self.size.gpu_milli as usize / 1000)
    }

    /// Returns the window of the node without any attempt or reservation.
    pub(crate) fn find_empty_window(&self) -> Window {
        let gpus = Gpus::idle(self.list_gpus().count()).unwrap_or_default();
        Window::from_free(&packing::free_capacity(&self.size, gpus), true)
    }

    fn find_step(&self, time: Millis) -> Option<&(Millis, NodeAmount)> {
        self.steps[..self.steps.partition_point(|(end, _)| *end <= time)].last()
    }

    /// Returns the latest end of an attempt at or before `time`, or `None` if no attempt ends by then.
    pub(crate) fn find_last_end(&self, time: Millis) -> Option<Millis> {
        self.find_step(time).map(|(end, _)| *end)
    }

    /// Returns the resources that are free at `from` and stay free until `to`, after subtracting `holds`.
    pub(crate) fn find_window(&self, holds: &[Hold], from: Millis, to: Millis) -> Window {
        let overlapping = || holds.iter().filter(|hold| hold.overlaps(from, to));
        if overlapping().any(|hold| hold.amount.is_none()) {
            return Window {
                free: None,
                is_empty: false,
                gpus: self.list_gpus(),
                is_for_one: false,
                unshared: Devices::NONE,
            };
        }

        let free_at = |time: Millis| {
            let unreserved = self.find_step(time).map_or(self.free_now, |(_, free)| *free);
            let active = holds.iter().filter(|hold| hold.is_active_at(time));
            active.flat_map(|hold| &hold.amount).fold(unreserved, NodeAmount::saturating_sub)
        };

        // Running attempts can only free resources, so the free amount shrinks only when a hold begins.
        let begins = overlapping().map(|hold| hold.from).filter(|begin| *begin > from);
        let free = begins.fold(free_at(from), |free, begin| free.min(&free_at(begin)));

        let is_vacated = !self.has_unknown_end && self.steps.last().is_none_or(|(end, _)| *end <= from);
        Window {
            free: Some(free),
            is_empty: is_vacated && overlapping().next().is_none(),
            gpus: self.list_gpus(),
            is_for_one: false,
            unshared: Devices::NONE,
        }
    }

    /// Returns the window from `now` until `to` like [`NodeTimeline::find_window`], except that an attempt that is due
    /// to end now still holds its resources.
    pub(crate) fn find_opening(&self, holds: &[Hold], now: Millis, to: Millis) -> Window {
        let window = self.find_window(holds, now, to);
        Window {
            free: window.free.map(|free| free.min(&self.free_now)),
            is_empty: window.is_empty && self.steps.is_empty(),
            ..window
        }
    }

    /// Returns how far `window` falls short of fitting one element of `need`, as the largest missing fraction of any of
    /// the node's resources, in millionths. Returns 0 if the element fits, and `u64::MAX` if the window is closed.
    pub(crate) fn measure_shortfall(&self, window: &Window, need: &Need) -> u64 {
        let Some(free) = window.free else { return u64::MAX };
        if window.count_fitting(need) > 0 {
            return 0;
        }

        // The element would take the emptiest GPUs.
        let wanted = need.on(&self.size);
        let (count, each) = wanted.gpus().map_or((0, 0), |need| need.parts());
        let mut gpus = free.gpus;
        gpus.sort_unstable();

        let missing = Resources {
            vcpu: u64::from(wanted.vcpu).saturating_sub(free.cpu) as u32,
            memory_mib: wanted.memory_mib.saturating_sub(free.memory_mib),
            gpu_milli: gpus.iter().rev().take(count).map(|free| u32::from(each.saturating_sub(*free))).sum(),
        };
        missing.dominant_part(&self.size).max(1)
    }

    /// Chooses the resources to reserve for `members` elements in `window`. Returns `None` to reserve the whole node.
    ///
    /// Of the GPUs that are free in the window, the ones that are busiest now are reserved, which leaves the idle ones
    /// to other runs. If too few are free, the emptiest of the others are reserved too.
    pub(crate) fn choose_amount(&self, window: &Window, need: &Need, members: u32) -> Option<NodeAmount> {
        let Need::Part(part) = need else { return None };
        let (count, each) = part.gpus()?.parts();

        let mut free = window.free.unwrap_or_default();
        let mut reserved = NodeAmount::default();
        for _ in 0..members {
            // GPUs with room come first, the busiest now ahead. Then come the emptiest of the others.
            let mut devices: Vec<usize> = window.gpus.iter().collect();
            devices.sort_unstable_by_key(|&device| match free.gpus[device] {
                left if left >= each => (Reverse(each), self.free_now.gpus[device], 0, device),
                left => (Reverse(left), 0, reserved.gpus[device], device),
            });

            let amount = NodeAmount::from_placement(part, devices.into_iter().take(count).collect());
            free = free.saturating_sub(&amount);
            reserved = reserved.plus(&amount);
        }
        Some(reserved)
    }
}
