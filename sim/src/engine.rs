//! The event loop: a clock that jumps from event to event.

use crate::queue::EventQueue;
use tidegate_sim_base::Micros;

/// Virtual time, and the events still to come.
#[derive(Debug)]
pub struct Engine<E> {
    now: Micros,
    queue: EventQueue<E>,
    events_handled: u64,
}

impl<E> Default for Engine<E> {
    fn default() -> Self {
        Engine { now: Micros(0), queue: EventQueue::default(), events_handled: 0 }
    }
}

impl<E> Engine<E> {
    pub fn now(&self) -> Micros {
        self.now
    }

    /// Returns the number of events handled so far.
    pub fn events_handled(&self) -> u64 {
        self.events_handled
    }

    /// Schedules `event` for the time `at`, or for now if `at` is in the past.
    pub fn at(&mut self, at: Micros, event: E) {
        self.queue.push(at.max(self.now), event);
    }

    /// Schedules an event after a delay.
    pub fn after(&mut self, span: Micros, event: E) {
        self.queue.push(self.now.after(span), event);
    }

    /// Returns the next event that is due at or before `end`, and advances the clock to it. If there is none, advances
    /// the clock to `end` and returns `None`.
    pub fn next(&mut self, end: Micros) -> Option<E> {
        if self.queue.next_at().is_none_or(|at| at > end) {
            self.now = self.now.max(end);
            return None;
        }
        let (at, event) = self.queue.pop()?;
        self.now = at;
        self.events_handled += 1;
        Some(event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_jumps_from_event_to_event() {
        let mut engine = Engine::default();
        engine.after(Micros(10), "first");
        engine.at(Micros(30), "third");
        engine.after(Micros(20), "second");
        assert_eq!((engine.next(Micros(25)), engine.now()), (Some("first"), Micros(10)));
        assert_eq!((engine.next(Micros(25)), engine.now()), (Some("second"), Micros(20)));
        assert_eq!((engine.next(Micros(25)), engine.now()), (None, Micros(25)));
        engine.at(Micros(7), "late");
        assert_eq!((engine.next(Micros(100)), engine.now()), (Some("late"), Micros(25)));
        assert_eq!((engine.next(Micros(100)), engine.now()), (Some("third"), Micros(30)));
        assert_eq!(engine.events_handled(), 4);
    }
}
