//! One node over time, recalculated from its attempts and from the reservations on it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::gpus::Devices;
use tidegate_scheduler::ids::Fence;
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::state::nodes::Node;
use tidegate_scheduler::time::Millis;

/// A time that is later than every known end, but earlier than `Millis::NEVER`.
pub(crate) const LAST: Millis = Millis(u64::MAX - 1);

/// Resources of a node that are in use or reserved for a period.
#[derive(Clone, Debug)]
pub(crate) struct NaiveUse {
    from: Millis,
    to: Millis,
    vcpu: u32,
    memory_mib: u64,
    /// The device number of each GPU that is used, with the thousandths that are taken of it.
    gpus: Vec<(usize, u32)>,
    /// Whether no other run may be on the node.
    is_exclusive: bool,
    is_stopping: bool,
}

/// The free resources of a node.
#[derive(Clone, Debug)]
pub(crate) struct NaiveFree {
    pub(crate) vcpu: u32,
    pub(crate) memory_mib: u64,
    /// Free thousandths of each GPU.
    pub(crate) gpus: Vec<u32>,
    is_empty: bool,
    is_closed: bool,
}

/// Returns how many GPUs an element takes, and how many thousandths of each.
fn split_gpus(need: &Resources) -> (usize, u32) {
    (need.gpu_milli.div_ceil(1000) as usize, need.gpu_milli.min(1000))
}

impl NaiveFree {
    pub(crate) fn from_size(size: &Resources) -> NaiveFree {
        let gpus = vec![1000; size.gpu_milli as usize / 1000];
        NaiveFree { vcpu: size.vcpu, memory_mib: size.memory_mib, gpus, is_empty: true, is_closed: false }
    }

    fn subtract(mut self, used: &NaiveUse) -> NaiveFree {
        self.vcpu = self.vcpu.saturating_sub(used.vcpu);
        self.memory_mib = self.memory_mib.saturating_sub(used.memory_mib);
        for (device, milli) in &used.gpus {
            if let Some(free) = self.gpus.get_mut(*device) {
                *free = free.saturating_sub(*milli);
            }
        }
        NaiveFree { is_empty: false, is_closed: self.is_closed || used.is_exclusive, ..self }
    }

    fn intersect(self, other: NaiveFree) -> NaiveFree {
        NaiveFree {
            vcpu: self.vcpu.min(other.vcpu),
            memory_mib: self.memory_mib.min(other.memory_mib),
            gpus: self.gpus.into_iter().zip(other.gpus).map(|(one, other)| one.min(other)).collect(),
            is_empty: self.is_empty && other.is_empty,
            is_closed: self.is_closed || other.is_closed,
        }
    }

    /// Leaves only the GPUs that `is_kept` selects. A node without one of its GPUs cannot be taken whole.
    pub(crate) fn keep_gpus(mut self, is_kept: &dyn Fn(usize) -> bool) -> NaiveFree {
        for device in (0..self.gpus.len()).filter(|device| !is_kept(*device)) {
            self.gpus[device] = 0;
            self.is_empty = false;
        }
        self
    }

    /// Returns how many elements with `need` fit into these resources.
    pub(crate) fn count_fitting(&self, need: &Need) -> u32 {
        let part = match need {
            Need::WholeNode => return self.is_empty.into(),
            Need::Part(_) if self.is_closed => return 0,
            Need::Part(part) => part,
        };
        let times = |have: u64, each: u64| have.checked_div(each).unwrap_or(u64::MAX);
        let by_gpu = match part.gpu_milli {
            0 => u64::MAX,
            milli @ 1..1000 => self.gpus.iter().map(|free| u64::from(free / milli)).sum(),
            milli => self.gpus.iter().filter(|free| **free == 1000).count() as u64 / u64::from(milli / 1000),
        };
        let min = times(self.vcpu.into(), part.vcpu.into())
            .min(times(self.memory_mib, part.memory_mib))
            .min(by_gpu);
        u32::try_from(min).unwrap_or(u32::MAX)
    }

    /// Returns the shortfall for one element with `need`: the largest missing fraction of any resource of a node of
    /// `size`, in millionths.
    pub(crate) fn measure_shortfall(&self, need: &Need, size: &Resources) -> u64 {
        if self.is_closed {
            return u64::MAX;
        }
        let wanted = need.on(size);
        let (count, each) = split_gpus(&wanted);
        let mut missing: Vec<u32> = self.gpus.iter().map(|free| each.saturating_sub(*free)).collect();
        missing.sort();
        let missing = Resources {
            vcpu: wanted.vcpu.saturating_sub(self.vcpu),
            memory_mib: wanted.memory_mib.saturating_sub(self.memory_mib),
            gpu_milli: missing.iter().take(count).sum(),
        };
        missing.dominant_part(size).max(u64::from(self.count_fitting(need) == 0))
    }
}

/// A node on which runs may start.
#[derive(Clone, Debug)]
pub(crate) struct NaiveNode<'a> {
    pub(crate) size: Resources,
    pub(crate) domain: &'a str,
    /// The resources that the attempts leave free now.
    pub(crate) free: NaiveFree,
    /// The time at which the node became idle, if it is idle.
    pub(crate) since: Millis,
    attempts: Vec<NaiveUse>,
    holds: Vec<NaiveUse>,
}

impl<'a> NaiveNode<'a> {
    /// Describes a node as if the attempts in `gone` had ended.
    pub(crate) fn new(
        state: &State,
        node: &'a Node,
        size: Resources,
        gone: &BTreeSet<Fence>,
    ) -> NaiveNode<'a> {
        let (free, attempts, holds) = (NaiveFree::from_size(&size), Vec::new(), Vec::new());
        let mut naive = NaiveNode { size, domain: &node.domain, free, since: node.since, attempts, holds };
        for attempt in node.attempts.difference(gone).filter_map(|fence| state.attempt(*fence)) {
            naive.add_attempt(&attempt.resources, attempt.devices, attempt.until, attempt.stopping.is_some());
        }
        naive
    }

    fn add_attempt(&mut self, takes: &Resources, devices: Devices, to: Millis, is_stopping: bool) {
        let gpus = devices.iter().map(|device| (device, split_gpus(takes).1)).collect();
        let Resources { vcpu, memory_mib, .. } = *takes;
        let used = NaiveUse { from: Millis(0), to, vcpu, memory_mib, gpus, is_exclusive: false, is_stopping };
        self.free = self.free.clone().subtract(&used);
        self.attempts.push(used);
    }

    /// Returns the latest expected end of the node's attempts, even if it is in the past.
    pub(crate) fn find_last_until(&self) -> Millis {
        self.attempts.iter().map(|attempt| attempt.to).max().unwrap_or_default()
    }

    /// Lists the expected end of each attempt, with whether the attempt is stopping. An overdue attempt is expected to
    /// need as long again as it is overdue.
    pub(crate) fn list_ends(&self, now: Millis) -> impl Iterator<Item = (Millis, bool)> + '_ {
        self.attempts
            .iter()
            .map(move |attempt| (attempt.to.max(now.after(now.since(attempt.to))), attempt.is_stopping))
    }

    /// Returns the resources that are free at every moment from `from` until `to`. The moment `from` counts even if the
    /// period is empty.
    pub(crate) fn find_free(&self, now: Millis, from: Millis, to: Millis) -> NaiveFree {
        let free_at = |at: Millis| {
            let running = self.attempts.iter().zip(self.list_ends(now)).filter(|(_, (end, _))| *end > at);
            let held = self.holds.iter().filter(|hold| hold.from <= at && at < hold.to);
            running
                .map(|(attempt, _)| attempt)
                .chain(held)
                .fold(NaiveFree::from_size(&self.size), NaiveFree::subtract)
        };
        let changes = self.holds.iter().map(|hold| hold.from).filter(|at| from < *at && *at < to);
        changes.map(free_at).fold(free_at(from), NaiveFree::intersect)
    }

    /// Returns the resources that a run may use if it starts at `now` and takes `time`.
    pub(crate) fn find_opening(&self, now: Millis, time: Millis) -> NaiveFree {
        if self.holds.is_empty() {
            return self.free.clone();
        }
        self.find_free(now, now, now.after(time)).intersect(self.free.clone())
    }

    /// Returns the node as it is once its stopping attempts have ended.
    pub(crate) fn without_stopping(&self) -> NaiveNode<'a> {
        let mut node = self.clone();
        node.attempts.retain(|attempt| !attempt.is_stopping);
        node
    }

    /// Starts an element that takes `time`, and returns whether it fits on `devices` without delaying a reservation.
    pub(crate) fn start(&mut self, need: &Need, devices: Devices, now: Millis, time: Millis) -> bool {
        let (takes, open) = (need.on(&self.size), self.find_opening(now, time));
        let (count, each) = split_gpus(&takes);
        let is_free = |device: usize| open.gpus.get(device).is_some_and(|free| *free >= each);
        self.add_attempt(&takes, devices, now.after(time), false);
        open.count_fitting(need) > 0 && devices.iter().count() == count && devices.iter().all(is_free)
    }

    /// Reserves resources out of `free` for `members` elements, from `from` until `to`. Among the GPUs with enough free
    /// capacity, those that are busiest now are taken first; after them, the emptiest of the others.
    pub(crate) fn hold(&mut self, need: &Need, members: u32, mut free: NaiveFree, from: Millis, to: Millis) {
        let takes @ Resources { vcpu, memory_mib, .. } = need.on(&self.size);
        let (count, each) = split_gpus(&takes);
        if free.is_closed {
            free.gpus.fill(0);
        }
        let mut held = vec![0; free.gpus.len()];
        for _ in 0..members {
            let (mut enough, mut others): (Vec<usize>, Vec<usize>) =
                (0..free.gpus.len()).partition(|device| free.gpus[*device] >= each);
            enough.sort_by_key(|device| self.free.gpus[*device]);
            others.sort_by_key(|device| (Reverse(free.gpus[*device]), held[*device]));
            let gpus: Vec<_> =
                enough.into_iter().chain(others).take(count).map(|device| (device, each)).collect();
            gpus.iter().for_each(|(device, _)| held[*device] += each);
            let is_exclusive = *need == Need::WholeNode;
            let hold = NaiveUse { from, to, vcpu, memory_mib, gpus, is_exclusive, is_stopping: false };
            free = free.subtract(&hold);
            self.holds.push(hold);
        }
    }
}
