//! What replicas agree on beside the core's state: arguments, results, and which process makes which call.
//!
//! It follows from the events of the log alone, and is part of each snapshot. Its types are stored, so they grow only as
//! `tidegate_scheduler::stored` says.

use crate::error::WorkFailure;
use crate::work::{WorkBody, WorkId};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;
use tidegate_scheduler::event::{Ending, What};
use tidegate_scheduler::ids::{Fence, RunId, Slot};
use tidegate_scheduler::message::{End, Report};
use tidegate_scheduler::page_map::PageMap;
use tidegate_scheduler::state::snapshot::ImageError;
use tidegate_scheduler::stored::{self, Unreadable};
use tidegate_scheduler::time::WallMicros;
use tidegate_scheduler::{Loaded, State};

/// The exit code that reports a panic, as that of a Rust program does.
pub(crate) const PANICKED: i32 = 101;

/// No attempt has this number, so the core passes a report on it through the log, and changes nothing.
const NOTE: Fence = Fence(0);

/// One life of a replica: from its start, or from the end of a lease, to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Incarnation {
    pub(crate) replica: u64,
    pub(crate) nonce: u64,
}

/// A change that no event of the core stands for.
#[derive(Serialize, Deserialize)]
pub(crate) enum LedgerNote {
    /// It makes calls from now on, in place of the replica's earlier life.
    Joined(Incarnation),
    Left(Incarnation),
    /// It can read work that another could not.
    Adopted {
        run: RunId,
        by: Incarnation,
    },
}

impl LedgerNote {
    pub(crate) fn into_report(self) -> Report {
        Report { artifacts: stored::write(&self), ..report(NOTE, End::Succeeded) }
    }
}

pub(crate) fn report(fence: Fence, end: End) -> Report {
    let (started, ended) = (WallMicros(0), WallMicros(0));
    Report {
        fence,
        end,
        started,
        ended,
        cpu_micros: 0,
        max_rss_kib: 0,
        artifacts: Vec::new(),
        notes: Vec::new(),
    }
}

/// The report on an attempt whose function or argument this replica does not know.
pub(crate) fn unreadable(fence: Fence, reason: String) -> Report {
    Report { notes: vec![reason.clone()], ..report(fence, End::System { reason }) }
}

/// The reason, if [`unreadable`] has made this report.
pub(crate) fn why_unreadable(report: &Report) -> Option<&String> {
    report.notes.first().filter(|_| report.end.is_system())
}

pub(crate) type ElementResult = Result<ByteBuf, WorkFailure>;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct WorkRecord {
    pub(crate) id: WorkId,
    count: u32,
    /// Empty once the work has completed.
    body: ByteBuf,
    results: BTreeMap<u32, ElementResult>,
    has_ended: bool,
    adopter: Option<Incarnation>,
}

impl WorkRecord {
    pub(crate) fn body(&self) -> Result<WorkBody, Unreadable> {
        stored::read(&self.body)
    }

    /// The result of each element, once all have ended.
    pub(crate) fn results(&self) -> Option<Vec<ElementResult>> {
        let of = |element| self.results.get(&element).cloned().unwrap_or(Err(WorkFailure::Canceled));
        self.has_ended.then(|| (0..self.count).map(of).collect())
    }
}

/// A clone shares the records of work until one side changes them.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct WorkLedger {
    works: PageMap<RunId, WorkRecord>,
    /// Work that is held because a replica could not read it, with the reason.
    pub(crate) parked: BTreeMap<RunId, String>,
    /// The processes that make calls, and how many each has.
    pub(crate) roster: BTreeMap<Incarnation, u32>,
    /// The open attempts. One has no caller while the roster is empty.
    pub(crate) callers: BTreeMap<Slot, (Fence, Option<Incarnation>)>,
    turn: u64,
}

impl WorkLedger {
    pub(crate) fn work(&self, run: RunId) -> Option<&WorkRecord> {
        self.works.get(&run)
    }

    pub(crate) fn image(&self, state: &State) -> Vec<u8> {
        let mut image = stored::write(self);
        image.append(&mut state.encode());
        image
    }

    pub(crate) fn read_image(image: &[u8]) -> Result<(WorkLedger, Loaded), ImageError> {
        let (ledger, state) = stored::read_first(image)?;
        Ok((ledger, Loaded::decode(state)?))
    }

    pub(crate) fn apply(&mut self, what: &What) -> Result<(), Unreadable> {
        match what {
            What::Submitted { run, submit, .. } => {
                let (id, count, body) =
                    (WorkId(submit.name.clone()), submit.count, submit.body.clone().into());
                let results = BTreeMap::new();
                self.works
                    .insert(*run, WorkRecord { id, count, body, results, has_ended: false, adopter: None });
            }
            What::Started { slot, fence, .. } => self.assign(*slot, *fence),
            What::Ended { slot, ending, report, .. } => self.end(*slot, result_of(*ending, report)),
            What::Abandoned { slot, reason } => self.end(*slot, Err(WorkFailure::Lost(reason.clone()))),
            What::Requeued { slot, report, .. } => {
                self.unassign(*slot);
                if let Some(reason) = report.as_deref().and_then(why_unreadable) {
                    self.parked.insert(slot.run, reason.clone());
                }
            }
            What::Canceled { run, from, to } => {
                let range = Slot { run: *run, element: *from }..Slot { run: *run, element: *to };
                let open: Vec<Slot> = self.callers.range(range).map(|(slot, _)| *slot).collect();
                open.into_iter().for_each(|slot| self.unassign(slot));
            }
            What::Retried { run, element } => self.change(*run, |work| {
                work.has_ended = false;
                work.results.retain(|index, result| element.map_or(result.is_ok(), |only| only != *index));
            }),
            What::RunEnded { run, ending } => {
                self.parked.remove(run);
                self.change(*run, |work| {
                    work.has_ended = true;
                    if *ending == Ending::Completed {
                        work.body = ByteBuf::new();
                    }
                });
            }
            What::Forgotten { runs } => runs.iter().for_each(|run| drop(self.works.remove(run))),
            What::ReportedLate { report, .. } if report.fence == NOTE => {
                self.note(stored::read(&report.artifacts)?)
            }
            _ => {}
        }
        Ok(())
    }

    fn note(&mut self, note: LedgerNote) {
        match note {
            LedgerNote::Joined(new) => {
                self.roster.retain(|known, _| known.replica != new.replica || *known == new);
                self.roster.entry(new).or_default();
                let without = self.callers.iter().filter(|(_, (_, caller))| caller.is_none());
                let without: Vec<(Slot, Fence)> = without.map(|(slot, (fence, _))| (*slot, *fence)).collect();
                without.into_iter().for_each(|(slot, fence)| self.assign(slot, fence));
            }
            LedgerNote::Left(old) => self.roster.retain(|known, _| *known != old),
            LedgerNote::Adopted { run, by } => {
                self.parked.remove(&run);
                self.change(run, |work| work.adopter = Some(by));
            }
        }
    }

    /// The process that has adopted the work gets the call, or else the one with the fewest. Equal ones take turns.
    fn assign(&mut self, slot: Slot, fence: Fence) {
        let adopter = self.work(slot.run).and_then(|work| work.adopter);
        self.turn += 1;
        let (turn, processes) = (self.turn, self.roster.len() as u64);
        let chosen = (turn..)
            .zip(&mut self.roster)
            .min_by_key(|(place, (process, calls))| (Some(**process) != adopter, **calls, place % processes));
        let caller = chosen.map(|(_, (process, calls))| {
            *calls += 1;
            *process
        });
        self.callers.insert(slot, (fence, caller));
    }

    fn unassign(&mut self, slot: Slot) {
        if let Some((_, Some(caller))) = self.callers.remove(&slot)
            && let Some(calls) = self.roster.get_mut(&caller)
        {
            *calls = calls.saturating_sub(1);
        }
    }

    fn end(&mut self, slot: Slot, result: ElementResult) {
        self.unassign(slot);
        self.change(slot.run, |work| drop(work.results.insert(slot.element, result)));
    }

    fn change(&mut self, run: RunId, change: impl FnOnce(&mut WorkRecord)) {
        if let Some(work) = self.works.get_mut(&run) {
            change(work);
        }
    }
}

fn result_of(ending: Ending, report: &Report) -> ElementResult {
    let said = || report.notes.concat();
    Err(match &report.end {
        End::Succeeded => return Ok(report.artifacts.clone().into()),
        _ if ending == Ending::Canceled => WorkFailure::Canceled,
        End::Exited { code: PANICKED } => WorkFailure::Panicked(said()),
        End::Exited { .. } | End::Signaled { .. } => WorkFailure::Error(said()),
        End::CannotStart { reason } => WorkFailure::Error(reason.clone()),
        End::TimedOut => WorkFailure::TimedOut,
        End::Stopped | End::System { .. } => WorkFailure::Lost(report.end.to_string()),
    })
}
