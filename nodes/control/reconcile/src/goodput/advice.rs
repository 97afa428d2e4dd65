//! Advises how often to save, by Young's formula: `sqrt(2 * time to save * time between interruptions)`.

use super::division::{AttemptFate, AttemptMoments, TimeParts};
use super::reader::{GoodputReader, fate};
use crate::error::ReconcileResult;
use crate::runs::live::LiveRun;
use std::collections::BTreeSet;
use tidegate_api::SaveAdvice;
use tidegate_history::RunHistory;
use tidegate_scheduler::duration::span;
use tidegate_scheduler::event::requeue_reason;
use tidegate_scheduler::message::StopCause;

/// The share of a run's work that interruptions must have cost before advice is given. They must also have cost
/// `COSTLY_MICROS`.
const COSTLY_SHARE: f64 = 0.05;
const COSTLY_MICROS: u64 = 5_000_000;
/// The number of a pool's latest attempts over which its rate of interruptions is measured.
const POOL_ATTEMPTS: u32 = 10_000;
/// The minimum time that a save is assumed to take. Agents poll checkpoint files once a second, so they cannot measure
/// a shorter save.
const MIN_SAVE_SECONDS: f64 = 1.0;

/// The totals of a run's checkpoint saves, and of the work that it lost to interruptions.
#[derive(Default)]
pub(crate) struct SavingRecord {
    worked: u64,
    lost: u64,
    saves: u64,
    save_millis: u64,
}

impl SavingRecord {
    pub(crate) fn add(&mut self, attempt: &AttemptMoments, parts: TimeParts) {
        self.worked += parts.kept + parts.lost;
        if attempt.fate == AttemptFate::Interrupted {
            self.lost += parts.lost;
        }
        let times = attempt.saves.unwrap_or_default();
        self.saves = self.saves.saturating_add(times.count);
        self.save_millis = self.save_millis.saturating_add(times.millis);
    }

    pub(crate) fn compute_advice(
        &self,
        history: &RunHistory,
        reader: &GoodputReader,
        run: &LiveRun,
        instances: u32,
    ) -> ReconcileResult<Option<SaveAdvice>> {
        if run.pool.is_empty() || self.lost < COSTLY_MICROS || self.lost_share() < COSTLY_SHARE {
            return Ok(None);
        }
        let mut micros = 0;
        let mut interruptions = BTreeSet::new();
        for row in history.list_newest_attempts(&run.workspace, &run.pool, POOL_ATTEMPTS)? {
            micros += row.ended.unwrap_or(reader.now).0.saturating_sub(row.placed.0);

            // A move follows a save, so saving more often would not make it cheaper.
            let cause = row.reason.as_deref().and_then(requeue_reason::cause);
            let has_moved = matches!(cause, Some(StopCause::Relocated | StopCause::Economizing));
            if fate(&row) == AttemptFate::Interrupted && !has_moved {
                // Count a distributed run once, because a single cause interrupts all of its instances.
                let is_gang = reader.state.run(row.slot.run).is_some_and(|other| other.gang().is_some());
                interruptions.insert((row.slot.run, if is_gang { 0 } else { row.slot.element }, row.attempt));
            }
        }
        if interruptions.is_empty() {
            return Ok(None);
        }
        let seconds_between = micros as f64 / 1e6 / interruptions.len() as f64 / f64::from(instances);
        Ok(Some(self.advice_for(seconds_between)))
    }

    fn lost_share(&self) -> f64 {
        self.lost as f64 / self.worked as f64
    }

    fn advice_for(&self, seconds_between: f64) -> SaveAdvice {
        let mean = || self.save_millis as f64 / 1000.0 / self.saves as f64;
        let save_seconds = (self.saves > 0).then(|| mean().max(MIN_SAVE_SECONDS));
        let save_every_seconds = save_seconds.map(|save| (2.0 * save * seconds_between).sqrt());
        let remedy = match save_seconds.zip(save_every_seconds) {
            Some((save, every)) => {
                format!("save about every {}, since a save takes about {}", span(every), span(save))
            }
            None => "name the directory in which the program saves with `--checkpoint-dir DIR`, or save checkpoints to \
                     `$TIDEGATE_CHECKPOINT_DIR`, since no save was measured"
                .to_owned(),
        };
        let text = format!(
            "interruptions cost {:.0}% of its work; {remedy} and such a run is interrupted every {}",
            self.lost_share() * 100.0,
            span(seconds_between)
        );
        SaveAdvice { text, interrupted_every_seconds: seconds_between, save_seconds, save_every_seconds }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advised_checkpoint_interval_depends_on_save_time_and_interruption_rate() {
        let record = SavingRecord { worked: 100, lost: 12, saves: 4, save_millis: 100_000 };
        assert_eq!(
            record.advice_for(7200.0).text,
            "interruptions cost 12% of its work; save about every 10m00s, since a save takes about 25s and such a run is \
             interrupted every 2h00m"
        );
        assert_eq!(SavingRecord { saves: 0, ..record }.advice_for(7200.0).save_every_seconds, None);
    }
}
