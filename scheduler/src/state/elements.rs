//! The elements of a run, stored compactly: those that have never left the queue take no memory.
//!
//! A run that is not an array has one element. Elements leave the queue in order, and only requeued ones are listed
//! individually. An ended element takes two bits, which are freed once all elements have the same ending.

use crate::event::Ending;
use crate::ids::Fence;
use crate::limits::agreed;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, btree_map};
use std::ops::Range;
use std::sync::Arc;

/// The number of an element's attempts that have ended, by cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Tries {
    /// Attempts in which the program failed.
    pub user: u16,
    /// Attempts that ended in a system failure.
    pub system: u16,
    /// Attempts whose VM the provider evicted.
    pub evicted: u16,
    /// Attempts that were stopped for another run.
    pub preempted: u16,
    /// Attempts that count against no limit: those before a client's retry, and postponed, drained and refused ones.
    #[serde(default)]
    pub earlier: u32,
    /// Attempts that a stall rule restarted.
    #[serde(default)]
    pub stalled: u16,
    /// Attempts that yielded or moved, as long as the element has not shown since that it resumed from its checkpoint.
    #[serde(default)]
    pub yielded: u16,
}

impl Tries {
    /// Returns whether the element has been stopped for other runs so often that it no longer gives way to its equals.
    pub fn is_exhausted(&self) -> bool {
        self.preempted.saturating_add(self.yielded) >= agreed::PREEMPTIONS
    }

    /// Returns the number of the next attempt, counted from 1.
    pub fn next_attempt(&self) -> u32 {
        let all = [self.user, self.system, self.evicted, self.preempted, self.stalled, self.yielded];
        all.into_iter().map(u32::from).sum::<u32>().saturating_add(self.earlier).saturating_add(1)
    }
}

/// The state of an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElementState {
    Waiting(Tries),
    Placed(Fence),
    Ended(Ending),
}

/// The number of elements in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub waiting: u32,
    pub placed: u32,
    pub completed: u32,
    pub failed: u32,
    pub canceled: u32,
}

/// An iterator over the indexes of a run's waiting elements, in the order in which they start.
#[derive(Clone, Debug)]
pub struct Waiting<'a> {
    returned: btree_map::Keys<'a, u32, Tries>,
    fresh: Range<u32>,
    ended: &'a EndedMap,
}

impl Waiting<'_> {
    /// Returns the next element to start on a node where the run has failed.
    ///
    /// While only a few elements wait for a retry, one that has not run yet goes first. Otherwise a bad node would use
    /// up all retries of one element after another.
    pub fn next_for_suspect_node(&mut self) -> Option<u32> {
        const FEW: usize = 8;
        if self.returned.len() < FEW
            && let Some(element) = self.fresh.find(|element| self.ended.get(*element).is_none())
        {
            return Some(element);
        }
        self.next()
    }
}

impl Iterator for Waiting<'_> {
    type Item = u32;

    fn next(&mut self) -> Option<u32> {
        let returned = self.returned.next().copied();
        returned.or_else(|| self.fresh.find(|element| self.ended.get(*element).is_none()))
    }
}

/// All elements of one run.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Elements {
    pub(crate) count: u32,
    /// The index of the first element that has never left the queue.
    pub(crate) next: u32,
    /// If set, the index from which all elements were cancelled before they left the queue.
    pub(crate) cut: Option<u32>,
    /// The elements before `next` that are waiting, usually because they were requeued.
    pub(crate) returned: BTreeMap<u32, Tries>,
    pub(crate) placed: BTreeMap<u32, Fence>,
    pub(crate) ended: EndedMap,
    pub(crate) completed: u32,
    pub(crate) failed: u32,
    pub(crate) canceled: u32,
    /// Whether the elements were cancelled because the run was not needed.
    #[serde(default)]
    pub(crate) not_needed: bool,
    /// Whether a client has put the run on hold.
    #[serde(default)]
    pub(crate) held: bool,
}

impl Elements {
    /// Creates `count` elements, all of them waiting.
    pub fn new(count: u32) -> Elements {
        Elements {
            count,
            next: 0,
            cut: None,
            returned: BTreeMap::new(),
            placed: BTreeMap::new(),
            ended: EndedMap::default(),
            completed: 0,
            failed: 0,
            canceled: 0,
            not_needed: false,
            held: false,
        }
    }

    /// Returns `true` if the elements were cancelled because the run was not needed.
    pub fn is_not_needed(&self) -> bool {
        self.not_needed
    }

    pub(super) fn set_not_needed(&mut self, not_needed: bool) {
        self.not_needed = not_needed;
    }

    /// Returns `true` if a client has put the run on hold, so that no waiting element starts until the run is released.
    pub fn is_held(&self) -> bool {
        self.held
    }

    pub(super) fn set_held(&mut self, held: bool) {
        self.held = held;
    }

    /// Returns the total number of elements.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Changes the number of members of a gang, all of which have the same attempt counters. Returns `false` and changes
    /// nothing if that is the number already, or if not all members wait.
    pub(super) fn resize(&mut self, count: u32) -> bool {
        let Some(ElementState::Waiting(tries)) = self.state(0) else { return false };
        if count == self.count || self.counts().waiting != self.count {
            return false;
        }
        let returned = (0..count).map(|element| (element, tries)).collect();
        *self = Elements { next: count, returned, held: self.held, ..Elements::new(count) };
        true
    }

    /// Returns the number of elements in each state.
    pub fn counts(&self) -> Counts {
        let ended = self.completed + self.failed + self.canceled;
        let placed = self.placed.len() as u32;
        Counts {
            waiting: self.count - ended - placed,
            placed,
            completed: self.completed,
            failed: self.failed,
            canceled: self.canceled,
        }
    }

    /// Returns `true` if all elements have ended.
    pub fn is_over(&self) -> bool {
        self.completed + self.failed + self.canceled == self.count
    }

    /// Returns the ending of the run, or `None` if some elements have not ended. The run has failed if any element
    /// failed, and is otherwise cancelled if any element was cancelled.
    pub fn ending(&self) -> Option<Ending> {
        self.is_over().then_some(match (self.failed, self.canceled) {
            (0, 0) => Ending::Completed,
            (0, _) => Ending::Canceled,
            _ => Ending::Failed,
        })
    }

    /// Returns the exclusive end of the range of elements that may still leave the queue for the first time.
    fn limit(&self) -> u32 {
        self.cut.unwrap_or(self.count)
    }

    /// Returns the index of the waiting element that starts next, or `None` if none is waiting.
    pub fn next_waiting(&self) -> Option<u32> {
        self.waiting().next()
    }

    /// Returns an iterator over the indexes of the waiting elements, in the order in which they start.
    pub fn waiting(&self) -> Waiting<'_> {
        Waiting { returned: self.returned.keys(), fresh: self.next..self.limit(), ended: &self.ended }
    }

    /// Returns the highest number of evictions that any waiting element has had.
    pub fn most_evicted(&self) -> u16 {
        self.returned.values().map(|tries| tries.evicted).max().unwrap_or(0)
    }

    /// Returns the state of `element`, or `None` if it does not exist.
    pub fn state(&self, element: u32) -> Option<ElementState> {
        if element >= self.count {
            return None;
        }
        if let Some(tries) = self.returned.get(&element) {
            return Some(ElementState::Waiting(*tries));
        }
        if let Some(fence) = self.placed.get(&element) {
            return Some(ElementState::Placed(*fence));
        }
        Some(match self.ended_as(element) {
            Some(ending) => ElementState::Ended(ending),
            None => ElementState::Waiting(Tries::default()),
        })
    }

    fn ended_as(&self, element: u32) -> Option<Ending> {
        match self.count {
            count if count == self.completed => Some(Ending::Completed),
            count if count == self.failed => Some(Ending::Failed),
            count if count == self.canceled => Some(Ending::Canceled),
            _ if element >= self.limit() => Some(Ending::Canceled),
            _ => self.ended.get(element),
        }
    }

    /// Returns the index of each element that is on a node, with the fencing number of its attempt.
    pub fn placed(&self) -> impl Iterator<Item = (u32, Fence)> + '_ {
        self.placed.iter().map(|(element, fence)| (*element, *fence))
    }

    /// Marks the waiting `element` as placed with the attempt `fence`, and returns the counts of its earlier attempts.
    /// Returns `None` if the element is not waiting.
    pub fn place(&mut self, element: u32, fence: Fence) -> Option<Tries> {
        let Some(ElementState::Waiting(tries)) = self.state(element) else {
            return None;
        };
        if self.returned.remove(&element).is_none() {
            // Elements normally start in order. If one starts out of order, record the skipped elements as still
            // waiting.
            for skipped in self.next..element {
                if self.ended.get(skipped).is_none() && !self.placed.contains_key(&skipped) {
                    self.returned.insert(skipped, Tries::default());
                }
            }
            self.next = self.next.max(element + 1);
        }
        self.placed.insert(element, fence);
        Some(tries)
    }

    /// Ends an element that is on a node.
    pub fn end(&mut self, element: u32, ending: Ending) {
        if self.placed.remove(&element).is_some() {
            self.count_ended(element, ending);
        }
    }

    /// Moves `element` from its node back to the queue, with the attempt counts `tries`.
    pub fn requeue(&mut self, element: u32, tries: Tries) {
        if self.placed.remove(&element).is_some() {
            self.returned.insert(element, tries);
        }
    }

    fn count_ended(&mut self, element: u32, ending: Ending) {
        match ending {
            Ending::Completed => self.completed += 1,
            Ending::Failed => self.failed += 1,
            Ending::Canceled => self.canceled += 1,
        }

        if self.count == 1 || [self.completed, self.failed, self.canceled].contains(&self.count) {
            // All elements ended in the same way, so the counts describe them fully and the map can be dropped.
            self.ended = EndedMap::default();
            self.next = self.count;
            self.cut = None;
        } else {
            self.ended.set(element, Some(ending));
        }
    }

    /// Cancels the waiting element `only`, or all waiting elements if that is `None`. Returns the cancelled indexes as
    /// ranges `from..to`.
    pub fn cancel_waiting(&mut self, only: Option<u32>) -> Vec<(u32, u32)> {
        if let Some(element) = only {
            let Some(ElementState::Waiting(_)) = self.state(element) else {
                return Vec::new();
            };
            self.returned.remove(&element);
            self.count_ended(element, Ending::Canceled);
            return vec![(element, element + 1)];
        }

        let mut ranges: Vec<(u32, u32)> =
            self.returned.keys().map(|element| (*element, element + 1)).collect();
        for element in std::mem::take(&mut self.returned).into_keys() {
            self.count_ended(element, Ending::Canceled);
        }

        // Those that never left the queue are cancelled in bulk, without a record for each.
        let limit = self.limit();
        let fresh = self.fresh_ranges(limit);
        if !fresh.is_empty() {
            self.canceled += fresh.iter().map(|(from, to)| to - from).sum::<u32>();
            self.cut = Some(self.next);
        }
        ranges.extend(fresh);
        ranges
    }

    /// Returns the ranges of elements below `limit` that have never left the queue, and were not cancelled
    /// individually.
    fn fresh_ranges(&self, limit: u32) -> Vec<(u32, u32)> {
        let mut ranges = Vec::new();
        let mut from = self.next;
        for ended in self.ended.iter().filter(|element| (self.next..limit).contains(element)) {
            ranges.push((from, ended));
            from = ended + 1;
        }
        ranges.push((from, limit));
        ranges.retain(|(from, to)| from < to);
        ranges
    }

    /// Queues all ended elements again with the attempt counts `tries`, and returns their indexes.
    pub fn reopen(&mut self, tries: Tries) -> Vec<u32> {
        self.spread_endings();
        self.materialize_cut();
        let ended: Vec<u32> = match self.count {
            1 if self.is_over() => vec![0],
            _ => self.ended.iter().collect(),
        };

        for element in &ended {
            self.returned.insert(*element, tries);
        }
        self.completed = 0;
        self.failed = 0;
        self.canceled = 0;
        self.ended = EndedMap::default();
        self.next = self.next.max(ended.last().map_or(0, |last| last + 1));
        ended
    }

    /// Queues the element `only`, or all elements if that is `None`, again if they failed or were cancelled. Returns
    /// the number of elements queued.
    pub fn retry(&mut self, only: Option<u32>) -> u64 {
        self.retry_with(only, &mut |_, _| Tries::default())
    }

    /// Retries elements like `retry`, but `tries` supplies the attempt counters with which each element is requeued.
    pub(crate) fn retry_with(
        &mut self,
        only: Option<u32>,
        tries: &mut dyn FnMut(u32, Ending) -> Tries,
    ) -> u64 {
        if let Some(element) = only {
            return u64::from(self.retry_one(element, tries));
        }
        if self.failed + self.canceled == 0 {
            return 0;
        }

        self.spread_endings();
        let mut retried = u64::from(self.lift_cut());

        // A run with a single element never stores its ending in the map.
        let ended: Vec<u32> = if self.count == 1 { vec![0] } else { self.ended.iter().collect() };
        for element in ended {
            if self.retry_one(element, tries) {
                retried += 1;
            }
        }
        retried
    }

    /// Requeues the elements that were cancelled in bulk, and returns their number.
    fn lift_cut(&mut self) -> u32 {
        let Some(cut) = self.cut.take() else { return 0 };
        let lifted = (cut..self.count).filter(|&element| self.ended.get(element).is_none()).count() as u32;
        self.canceled -= lifted;
        lifted
    }

    /// Rebuilds the per-element endings, which are dropped when all elements have the same one.
    fn spread_endings(&mut self) {
        let all = [
            (self.completed, Ending::Completed),
            (self.failed, Ending::Failed),
            (self.canceled, Ending::Canceled),
        ];
        let Some((_, ending)) = all.into_iter().find(|(count, _)| *count == self.count) else { return };
        if self.count <= 1 {
            return;
        }

        for element in 0..self.limit() {
            self.ended.set(element, Some(ending));
        }
    }

    fn retry_one(&mut self, element: u32, tries: &mut dyn FnMut(u32, Ending) -> Tries) -> bool {
        let Some(ElementState::Ended(ending)) = self.state(element) else {
            return false;
        };
        if ending == Ending::Completed {
            return false;
        }

        if self.cut.is_some_and(|cut| element >= cut) {
            self.materialize_cut();
        }
        self.spread_endings();

        match ending {
            Ending::Completed => {}
            Ending::Failed => self.failed -= 1,
            Ending::Canceled => self.canceled -= 1,
        }
        self.ended.set(element, None);
        if element < self.next {
            self.returned.insert(element, tries(element, ending));
        }
        true
    }

    /// Replaces `self.cut`, the index from which all elements were cancelled, with a record for each of those elements, so
    /// that one of them can be requeued alone.
    fn materialize_cut(&mut self) {
        self.spread_endings();
        if let Some(cut) = self.cut.take() {
            for element in cut..self.count {
                self.ended.set(element, Some(Ending::Canceled));
            }
        }
    }
}

const PER_PAGE: usize = 1024;

/// The endings of a run's elements, stored as two bits for each element in pages that forks share. A page exists only
/// if one of its elements has ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct EndedMap(BTreeMap<u32, Arc<Vec<u8>>>);

impl EndedMap {
    fn get(&self, element: u32) -> Option<Ending> {
        let page = self.0.get(&(element / PER_PAGE as u32))?;
        let at = element as usize % PER_PAGE;
        match page[at / 4] >> (at % 4 * 2) & 3 {
            1 => Some(Ending::Completed),
            2 => Some(Ending::Failed),
            3 => Some(Ending::Canceled),
            _ => None,
        }
    }

    /// Returns the indexes of all elements that have ended.
    fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        let first = self.0.keys().map(|page| page * PER_PAGE as u32);
        first.flat_map(|first| first..first + PER_PAGE as u32).filter(|&element| self.get(element).is_some())
    }

    fn set(&mut self, element: u32, ending: Option<Ending>) {
        let bits = match ending {
            None => 0,
            Some(Ending::Completed) => 1u8,
            Some(Ending::Failed) => 2,
            Some(Ending::Canceled) => 3,
        };
        let page = self.0.entry(element / PER_PAGE as u32).or_insert_with(|| Arc::new(vec![0; PER_PAGE / 4]));
        let at = element as usize % PER_PAGE;
        let byte = &mut Arc::make_mut(page)[at / 4];
        let shift = at % 4 * 2;
        *byte = (*byte & !(3 << shift)) | (bits << shift);
    }
}

#[cfg(test)]
mod tests;
