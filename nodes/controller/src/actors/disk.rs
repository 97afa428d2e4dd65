//! The actor that owns the durable log, on its own thread. Writes that wait together share one sync.

use crate::disk::DurableLog;
use crate::handles::Handles;
use crate::messages::{CompactLog, WriteLog};
use crate::stop_signals::PanicGuard;
use actix::{Actor, AsyncContext, Context, Handler, Message};
use std::sync::Arc;
use std::time::Duration;
use tidegate_scheduler::Input;
use tidegate_scheduler::consensus::Persist;

/// How often the free disk space is checked.
const CHECK_EVERY: Duration = Duration::from_secs(2);

pub(crate) struct DiskActor {
    log: DurableLog,
    handles: Arc<Handles>,
    /// Writes that share the next sync.
    waiting: Vec<Persist>,
    /// The last reported reason why new runs are refused.
    pressure: Option<String>,
    _guard: PanicGuard,
}

impl DiskActor {
    pub(crate) fn new(log: DurableLog, handles: Arc<Handles>) -> Self {
        let _guard = PanicGuard(handles.fatal.clone(), "the durable log's writer");
        DiskActor { log, handles, waiting: Vec::new(), pressure: None, _guard }
    }

    fn flush(&mut self) {
        let batch = std::mem::take(&mut self.waiting);
        let Some(last) = batch.last().map(|persist| persist.number) else { return };
        match self.log.persist(&batch) {
            Ok(()) => self.handles.core.input(Input::Persisted { number: last }),
            Err(error) => self.handles.fatal.report(format!("the durable log cannot be written: {error}")),
        }
        self.report_pressure();
    }

    fn report_pressure(&mut self) {
        let Handles { core, blobs, leadership, .. } = &*self.handles;
        // The log has its reserve, but a run is refused if its results could not be stored.
        let disk_full = || blobs.local().check_disk_space().err().map(|error| error.to_string());
        // The disk is not full, but a blob did not fit: another controller may have space for it.
        let blob_refused = || blobs.should_yield(leadership.borrow().leading);
        let pressure = self.log.pressure().map(|pressure| pressure.to_string());
        let pressure = pressure.or_else(disk_full).or_else(blob_refused);
        if pressure != self.pressure {
            self.pressure = pressure.clone();
            core.input(Input::Storage { pressure });
        }
    }
}

impl Actor for DiskActor {
    type Context = Context<DiskActor>;

    fn started(&mut self, ctx: &mut Context<DiskActor>) {
        self.report_pressure();
        ctx.run_interval(CHECK_EVERY, |actor, _| actor.report_pressure());
    }
}

impl Handler<WriteLog> for DiskActor {
    type Result = ();

    fn handle(&mut self, WriteLog(persist): WriteLog, ctx: &mut Context<DiskActor>) {
        self.waiting.push(persist);
        if self.waiting.len() == 1 {
            // `Flush` goes to the end of the mailbox, so the writes that are in it now share the sync.
            ctx.notify(Flush);
        }
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct Flush;

impl Handler<Flush> for DiskActor {
    type Result = ();

    fn handle(&mut self, _: Flush, _: &mut Context<DiskActor>) {
        self.flush();
    }
}

impl Handler<CompactLog> for DiskActor {
    type Result = ();

    fn handle(&mut self, CompactLog(index): CompactLog, _: &mut Context<DiskActor>) {
        let result =
            self.handles.snapshots.compactable_index().map_err(|error| error.to_string()).and_then(|kept| {
                let index = kept.map_or(0, |kept| kept.min(index));
                self.log.compact_to(index).map_err(|error| error.to_string())
            });
        if let Err(error) = result {
            // A log that is longer than necessary does no harm.
            tracing::warn!(%error, "the durable log could not be compacted");
        }
    }
}
