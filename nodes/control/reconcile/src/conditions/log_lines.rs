//! Writes one log line for the beginning of a condition and one for its end, at a bounded rate.

use std::cell::RefCell;
use std::time::Duration;
use tidegate_api::{ConditionRecord, ConditionView};
use tidegate_scheduler::duration::span;
use tokio::time::Instant;

const PERIOD: Duration = Duration::from_secs(60);
const LINES_PER_PERIOD: usize = 60;

#[derive(Default)]
pub(crate) struct ConditionLog(RefCell<LineBudget>);

/// The lines that were wanted in the present period.
#[derive(Default)]
struct LineBudget {
    started: Option<Instant>,
    wanted: usize,
}

impl LineBudget {
    /// Begins a new period if the present one is over. Returns the number of lines that the ended one has left out.
    fn renew(&mut self, now: Instant) -> usize {
        if self.started.is_some_and(|started| now < started + PERIOD) {
            return 0;
        }
        self.started = Some(now);
        std::mem::take(&mut self.wanted).saturating_sub(LINES_PER_PERIOD)
    }

    fn take_line(&mut self) -> bool {
        self.wanted += 1;
        self.wanted <= LINES_PER_PERIOD
    }
}

impl ConditionLog {
    /// Logs the records that have begun or ended. Call this also without any, so that left-out lines are reported.
    pub(crate) fn write(&self, changes: &[ConditionRecord]) {
        let mut budget = self.0.borrow_mut();
        if let left_out @ 1.. = budget.renew(Instant::now()) {
            tracing::warn!(
                "{left_out} more lines about conditions were left out; `tidegate doctor --since 1h` lists them"
            );
        }
        for record in changes {
            if budget.take_line() {
                write_line(record);
            }
        }
    }
}

fn write_line(record: &ConditionRecord) {
    let ConditionView { kind, subject, text, remedy, .. } = &record.condition;
    let began = &record.began.0;
    match &record.ended {
        None => tracing::warn!(%kind, subject, %began, remedy, "begins: {text}"),
        Some(_) if record.is_event() => tracing::warn!(%kind, subject, %began, remedy, "{text}"),
        Some(ended) => {
            let micros =
                ended.micros().unwrap_or_default().saturating_sub(record.began.micros().unwrap_or_default());
            tracing::info!(%kind, subject, %began, "is over after {}: {text}", span(micros as f64 / 1e6));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_beyond_the_budget_are_counted_when_the_period_ends() {
        let mut budget = LineBudget::default();
        let start = Instant::now();
        assert_eq!(budget.renew(start), 0);
        assert_eq!((0..1000).filter(|_| budget.take_line()).count(), LINES_PER_PERIOD);
        assert_eq!(budget.renew(start + PERIOD / 2), 0);
        assert_eq!(budget.renew(start + PERIOD), 1000 - LINES_PER_PERIOD);
        assert!(budget.take_line());
    }
}
