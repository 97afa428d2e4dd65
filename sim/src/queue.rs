//! Pending events, ordered by time. Events at the same moment keep the order in which they were added.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use tidegate_sim_base::Micros;

/// A priority queue of events. The heap orders only small keys; the events themselves stay in their slots.
#[derive(Debug)]
pub struct EventQueue<E> {
    order: BinaryHeap<Reverse<(Micros, u64, usize)>>,
    events: Vec<Option<E>>,
    free: Vec<usize>,
    sequence: u64,
}

impl<E> Default for EventQueue<E> {
    fn default() -> Self {
        EventQueue { order: BinaryHeap::new(), events: Vec::new(), free: Vec::new(), sequence: 0 }
    }
}

impl<E> EventQueue<E> {
    pub fn push(&mut self, at: Micros, event: E) {
        self.sequence += 1;
        let slot = match self.free.pop() {
            Some(slot) => {
                self.events[slot] = Some(event);
                slot
            }
            None => {
                self.events.push(Some(event));
                self.events.len() - 1
            }
        };
        self.order.push(Reverse((at, self.sequence, slot)));
    }

    /// Returns the time of the next event, or `None` if the queue is empty.
    pub fn next_at(&self) -> Option<Micros> {
        self.order.peek().map(|Reverse((at, _, _))| *at)
    }

    /// Removes and returns the next event.
    pub fn pop(&mut self) -> Option<(Micros, E)> {
        let Reverse((at, _, slot)) = self.order.pop()?;
        self.free.push(slot);
        self.events[slot].take().map(|event| (at, event))
    }

    pub fn len(&self) -> usize {
        self.order.len()
    }

    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_and_then_by_insertion() {
        let mut queue = EventQueue::default();
        for (at, event) in [(5, 'c'), (1, 'a'), (5, 'd'), (3, 'b'), (5, 'e')] {
            queue.push(Micros(at), event);
        }
        assert_eq!(queue.next_at(), Some(Micros(1)));
        let order: String = std::iter::from_fn(|| queue.pop()).map(|(_, event)| event).collect();
        assert_eq!(order, "abcde");
    }
}
