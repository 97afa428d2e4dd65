//! The actor that writes run history, on its own thread. Events that are queued at the same time share one transaction.

use super::pending_events::PendingEvents;
use crate::blobs::replaced_checkpoints::{self, ReleasedFiles};
use crate::controller::IncompleteHistory;
use crate::damage::DamageList;
use crate::messages::{AddChecksums, CopyHistory, FlushHistory, PinHistory, RecordEvent, SettleHistory};
use crate::replicate::blobs::ReplicatedBlobs;
use crate::replicate::history::{copy, has_source};
use crate::stop_signals::FatalSignal;
use crate::transfer_error::TransferError;
use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, SpawnHandle, WrapFuture};
use std::sync::Arc;
use std::time::Duration;
use tidegate_history::RunHistory;
use tidegate_scheduler::event::{Event, What};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

/// How often blobs without a run are removed.
const SWEEP_EVERY: Duration = Duration::from_secs(3600);
/// The age at which a blob without a run is removed. Younger ones may belong to a submission or to results that are
/// still being sent.
const SWEEP_AFTER: Duration = Duration::from_secs(24 * 3600);

/// The time for which events are buffered before they are written, unless a reader needs them at once. The delay keeps
/// history's syncs off the disk while the log syncs the placement that follows a submission, and lets short runs share
/// a transaction.
const WRITE_AFTER: Duration = Duration::from_millis(100);
/// The number of buffered events at which they are written without delay.
const WRITE_AT: usize = 2048;
/// The maximum number of events that are buffered while earlier ones are copied, or while the disk is full. Later
/// events are dropped, and then copied from another controller or read from the log at the next start.
const MAX_WAITING: usize = 200_000;
/// The interval at which a write is retried when the disk is full, and at which history is checked for damage to
/// repair.
const RETRY_EVERY: Duration = Duration::from_millis(500);

pub(crate) struct HistoryActor {
    history: RunHistory,
    fatal: FatalSignal,
    blobs: ReplicatedBlobs,
    damage: Arc<DamageList>,
    /// Whether this is the only controller, according to its data folder.
    alone: bool,
    pending: PendingEvents,
    /// Whether the disk is full. Events wait until it has space, and new runs are refused meanwhile.
    disk_full: bool,
    /// Whether the other controllers are being queried for a history that can replace the damaged local one.
    seeking_source: bool,
    /// Whether the history file should have checksums.
    has_checksums: bool,
    /// Whether the history file may have space to return, because runs were forgotten.
    may_shrink: bool,
    /// The copy of missing history from another controller, while it is in progress.
    copy: Option<SpawnHandle>,
    /// The channel to the task that frees replaced checkpoints, or `None` until the actor has started.
    replaced: Option<UnboundedSender<ReleasedFiles>>,
}

impl HistoryActor {
    pub(crate) fn new(
        history: RunHistory,
        fatal: FatalSignal,
        blobs: ReplicatedBlobs,
        damage: Arc<DamageList>,
        alone: bool,
    ) -> HistoryActor {
        HistoryActor {
            history,
            fatal,
            blobs,
            damage,
            alone,
            pending: PendingEvents::default(),
            disk_full: false,
            seeking_source: false,
            has_checksums: false,
            may_shrink: true,
            copy: None,
            replaced: None,
        }
    }

    /// Copies the events up to `index` from another controller, unless history has them already.
    fn copy_up_to(&mut self, index: u64, ctx: &mut Context<HistoryActor>) {
        self.pending.forget(index);
        match self.history.set_gap(index) {
            Ok(true) if self.copy.is_none() => {
                let copying = copy(self.history.clone(), self.blobs.peers().clone());
                self.copy = Some(ctx.spawn(copying.into_actor(self).map(|(), actor, ctx| {
                    actor.copy = None;
                    match actor.history.gap() {
                        // Another snapshot skipped more events during the copy.
                        Some(index) => actor.copy_up_to(index, ctx),
                        None => actor.write(),
                    }
                    actor.damage.request_repair();
                })));
            }
            Ok(_) => {}
            // Replace the damaged file without first finding a source, because only another controller can fill the gap
            // anyway.
            Err(error) if self.history.note_damage(&error) && !self.has_no_peers() => {
                self.replace(index, ctx)
            }
            Err(error) => self.fatal.report(format!("run history cannot be written: {error}")),
        }
    }

    /// Replaces a damaged history file once another controller is found to have a good one. Until then the damaged file
    /// is kept, since most of it is still better than nothing.
    fn repair(&mut self, ctx: &mut Context<HistoryActor>) {
        if self.history.damage().is_none() || std::mem::replace(&mut self.seeking_source, true) {
            return;
        }
        let seeking = has_source(self.history.clone(), self.blobs.peers().clone());
        ctx.spawn(seeking.into_actor(self).map(|is_found, actor, ctx| {
            actor.seeking_source = false;
            if is_found {
                actor.replace(0, ctx);
            }
        }));
    }

    /// Replaces the history with an empty file, and copies from another controller the events that the old file had,
    /// and at least those up to the index `needs`.
    fn replace(&mut self, needs: u64, ctx: &mut Context<HistoryActor>) {
        if let Some(copy) = self.copy.take() {
            ctx.cancel_future(copy);
        }
        match self.history.replace_damaged() {
            Ok(index) => {
                tracing::warn!(
                    "damaged run history was set aside, and is copied again from another controller"
                );
                self.add_checksums();
                self.copy_up_to(index.max(needs), ctx);
            }
            Err(error) => self.fatal.report(format!("damaged run history cannot be replaced: {error}")),
        }
    }

    fn add_checksums(&self) {
        if self.has_checksums
            && let Err(error) = self.history.add_checksums()
        {
            tracing::warn!(%error, "run history has no checksums; the next start tries again to add them");
        }
    }

    /// Returns `true` if events cannot be written until there is disk space or history is repaired.
    fn is_blocked(&self) -> bool {
        self.disk_full || (self.history.damage().is_some() && !self.has_no_peers())
    }

    fn write(&mut self) {
        if self.pending.events().is_empty() || self.copy.is_some() {
            return;
        }
        let replaced = replaced_checkpoints::find_replaced(self.pending.events(), &self.history);
        match replaced.and_then(|replaced| self.history.apply(self.pending.events()).map(|()| replaced)) {
            Ok(replaced) => {
                if let Some(freeing) = &self.replaced {
                    // If the task that frees replaced checkpoints has ended, the periodic sweep frees them.
                    let _has_ended = replaced.into_iter().try_for_each(|checkpoint| freeing.send(checkpoint));
                }
                self.pending.clear();
                if std::mem::take(&mut self.disk_full) {
                    tracing::info!("run history is written again");
                }
            }
            Err(error) if error.is_disk_full() => {
                if !std::mem::replace(&mut self.disk_full, true) {
                    tracing::warn!(%error, "the disk is full: run history waits for free space");
                }
            }
            // The events stay pending until the damaged history file is replaced.
            Err(error) if self.history.note_damage(&error) && !self.has_no_peers() => {}
            // Stop rather than serve outdated history. The log still has the events, and a restart writes them again.
            Err(error) => self.fatal.report(format!("run history cannot be written: {error}")),
        }
    }

    /// Returns a part of the free space in the history file. One step is short, so that no write waits long.
    fn shrink(&mut self) {
        if self.may_shrink && self.pending.is_settled() && self.copy.is_none() && !self.is_blocked() {
            self.may_shrink = self.history.release_space().unwrap_or_else(|error| {
                tracing::warn!(%error, "run history cannot return its free space");
                false
            });
        }
    }

    /// Returns `true` if there is no other controller to copy from.
    fn has_no_peers(&self) -> bool {
        self.alone && self.blobs.peers().ids().is_empty()
    }

    /// Writes the buffered events, and then copies the dropped ones from another controller. Without another
    /// controller, dropped events are a fatal error that requires a restart.
    fn retry(&mut self, ctx: &mut Context<HistoryActor>) {
        self.write();
        let Some(index) = self.pending.take_dropped() else { return };
        if self.has_no_peers() {
            self.fatal.report(
                "the disk has space again, but run history has dropped events while it was full: restart this \
                 controller, which reads them from the log. No event is lost"
                    .to_owned(),
            )
        } else {
            self.copy_up_to(index, ctx)
        }
    }

    /// Buffers `event`, or drops it if writes are blocked and `MAX_WAITING` events are already buffered.
    fn add(&mut self, event: Arc<Event>) {
        let limit = if self.is_blocked() { MAX_WAITING } else { usize::MAX };
        if self.pending.add(event, limit) {
            tracing::error!(
                waiting = self.pending.len(),
                "the disk is full or run history is damaged, and too many events wait: run history drops new events, \
                 and gets them again once it can be written"
            );
        }
    }
}

impl Actor for HistoryActor {
    type Context = Context<HistoryActor>;

    fn started(&mut self, ctx: &mut Context<HistoryActor>) {
        ctx.set_mailbox_capacity(1 << 16);
        let (replaced, arriving) = unbounded_channel();
        self.replaced = Some(replaced);
        ctx.spawn(
            replaced_checkpoints::free(arriving, self.history.clone(), self.blobs.clone()).into_actor(self),
        );
        ctx.run_interval(RETRY_EVERY, |actor, ctx| {
            actor.repair(ctx);
            if actor.disk_full || !actor.pending.is_settled() {
                actor.retry(ctx);
            }
            actor.shrink();
        });
        ctx.run_interval(SWEEP_EVERY, |actor, _| {
            let history = actor.history.clone();
            actix_rt::task::spawn_blocking(move || match history.sweep_blobs(SWEEP_AFTER) {
                Ok(removed) => tracing::info!(?removed, "blobs that no run refers to were removed"),
                Err(error) => tracing::warn!(%error, "blobs that no run refers to could not be removed"),
            });
        });
    }
}

impl Handler<RecordEvent> for HistoryActor {
    type Result = ();

    fn handle(&mut self, RecordEvent(event): RecordEvent, ctx: &mut Context<HistoryActor>) {
        let index = event.index;
        self.may_shrink |= matches!(event.what, What::Forgotten { .. });
        self.add(event);
        if self.copy.is_some() && self.pending.len() > MAX_WAITING {
            return self.copy_up_to(index - 1, ctx);
        }
        if self.is_blocked() || self.copy.is_some() {
            return;
        }
        if self.pending.len() == 1 {
            ctx.run_later(WRITE_AFTER, |actor, _| actor.write());
        } else if self.pending.len() >= WRITE_AT {
            self.write();
        }
    }
}

impl Handler<AddChecksums> for HistoryActor {
    type Result = ();

    fn handle(&mut self, _: AddChecksums, _: &mut Context<HistoryActor>) {
        self.has_checksums = true;
        self.add_checksums();
    }
}

impl Handler<SettleHistory> for HistoryActor {
    type Result = bool;

    fn handle(&mut self, _: SettleHistory, _: &mut Context<HistoryActor>) -> bool {
        self.write();
        self.pending.is_settled()
    }
}

impl Handler<PinHistory> for HistoryActor {
    type Result = ();

    fn handle(&mut self, PinHistory(reply): PinHistory, _: &mut Context<HistoryActor>) {
        self.write();
        let pinned = if self.copy.is_some() {
            Err(IncompleteHistory::Copying.into())
        } else if self.pending.is_settled() {
            self.history.pin().map_err(|error| TransferError::from(error).into())
        } else {
            Err(IncompleteHistory::Unwritable.into())
        };
        // The client may have gone.
        drop(reply.send(pinned));
    }
}

impl Handler<CopyHistory> for HistoryActor {
    type Result = ();

    fn handle(&mut self, CopyHistory(index): CopyHistory, ctx: &mut Context<HistoryActor>) {
        self.copy_up_to(index, ctx);
    }
}

impl Handler<FlushHistory> for HistoryActor {
    type Result = Result<(), TransferError>;

    fn handle(
        &mut self,
        FlushHistory(index): FlushHistory,
        _: &mut Context<HistoryActor>,
    ) -> Result<(), TransferError> {
        self.write();
        if !self.pending.is_settled() {
            return Err(TransferError::EventsPending(self.pending.len()));
        }
        if let Some(index) = index {
            self.history.mark_applied(index)?;
        }
        self.history.flush().map_err(TransferError::from)
    }
}
