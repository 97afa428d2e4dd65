//! What Slurm's `sacct` prints, with `--parsable2` or in aligned columns.
//!
//! Jobs have a row each, and so have their steps (`123.batch`), which are no jobs. An element of an array is `123_4`.

use std::io::BufRead;
use std::sync::Arc;

use super::super::{RowRule, Workload, WorkloadJob};
use super::drafts::{Draft, Drafts, NEVER_RAN, NOT_SUBMITTED};
use super::size::{ROUNDED, Size};
use super::table::{Header, Row, Table, TableCell};
use super::values::{Values, is_missing};
use super::{RowRefusal, TraceError, TraceOptions};
use tidegate_sim_base::Micros;

mod amounts;

use amounts::{SacctAmounts, gres, memory, tres};

const NOT_STARTED: RowRule = RowRule("it had not started, so its run time is unknown");
const REQUEUED: RowRule = RowRule("it was queued again; the row of its last start counts");
const STILL_RUNS: RowRule = RowRule("it still ran when the list was made; the run time until then counts");
const HELD_BACK: RowRule = RowRule("it could not start before it was eligible; it counts as submitted then");
const NO_ELAPSED: RowRule = RowRule("a value is not a duration");

/// Prints all that a plan needs.
const COMMAND: &str = "sacct --allusers --parsable2 --allocations \
    --format=JobID,User,Account,Partition,Submit,Eligible,Start,Elapsed,Timelimit,State,NNodes,ReqTRES,AllocTRES";

pub(crate) fn is_header(header: &Header) -> bool {
    let typical = [
        "elapsed",
        "elapsedraw",
        "alloccpus",
        "reqcpus",
        "ncpus",
        "reqtres",
        "alloctres",
        "exitcode",
        "timelimit",
        "timelimitraw",
    ];
    header.has(&["jobid", "jobidraw"]) && header.has(&typical)
}

struct SacctColumns {
    id: usize,
    submit: usize,
    elapsed: usize,
    /// The elapsed time is in seconds.
    raw: bool,
    eligible: Option<usize>,
    start: Option<usize>,
    limit: Option<usize>,
    limit_minutes: Option<usize>,
    state: Option<usize>,
    nodes: Option<usize>,
    /// What was asked for, then what was given.
    tres: [Option<usize>; 2],
    cpus: Option<usize>,
    memory: Option<usize>,
    gres: Option<usize>,
    user: Option<usize>,
    account: Option<usize>,
    partition: Option<usize>,
}

impl SacctColumns {
    fn of(header: &Header) -> Result<SacctColumns, TraceError> {
        let need = |names: &[&str], name: &str| {
            header.find(names).ok_or_else(|| {
                let problem = format!("the output of sacct has no column `{name}`; make it with `{COMMAND}`");
                TraceError::at(header.line, problem)
            })
        };
        let tres = [header.find(&["reqtres"]), header.find(&["alloctres"])];
        let cpus = header.find(&["reqcpus", "alloccpus", "ncpus"]);
        if tres == [None, None] && cpus.is_none() {
            need(&["reqtres"], "ReqTRES")?;
        }
        Ok(SacctColumns {
            id: need(&["jobid", "jobidraw"], "JobID")?,
            submit: need(&["submit"], "Submit")?,
            elapsed: need(&["elapsedraw", "elapsed"], "Elapsed")?,
            raw: header.has(&["elapsedraw"]),
            eligible: header.find(&["eligible"]),
            start: header.find(&["start"]),
            limit: header.find(&["timelimit"]),
            limit_minutes: header.find(&["timelimitraw"]),
            state: header.find(&["state"]),
            nodes: header.find(&["nnodes", "allocnodes", "reqnodes"]),
            tres,
            cpus,
            memory: header.find(&["reqmem"]),
            gres: header.find(&["reqgres", "allocgres"]),
            user: header.find(&["user"]),
            account: header.find(&["account"]),
            partition: header.find(&["partition"]),
        })
    }
}

pub(crate) fn read<R: BufRead>(mut table: Table<R>, options: &TraceOptions) -> Result<Workload, TraceError> {
    let columns = SacctColumns::of(table.header())?;
    let (mut drafts, mut row) = (Drafts::default(), Row::new());
    let mut values = Values::new(options.dates, table.separator());
    while table.next(&mut row)? {
        let reader = SacctRows { table: &table, row: &row, columns: &columns };
        let draft = reader.draft(&mut values, &mut drafts, options.node_gpus);
        drafts.add(row.line, draft).map_err(|error| error.with_row(table.last()))?;
    }
    values.check()?;
    if values.no_zone {
        drafts.note(
            "The trace names no time zone; its dates were read as UTC. `SLURM_TIME_FORMAT=%FT%T%z sacct ...` prints the zone.",
        );
    }
    drafts.finish()
}

struct SacctRows<'a, R> {
    table: &'a Table<R>,
    row: &'a Row,
    columns: &'a SacctColumns,
}

impl<R: BufRead> SacctRows<'_, R> {
    /// The cell of a column; one without text if the table does not have it.
    fn cell(&self, column: Option<usize>) -> Result<TableCell<'_>, RowRefusal> {
        self.table.cell(self.row, column.unwrap_or(usize::MAX)).map_err(RowRefusal::Trace)
    }

    fn draft(&self, values: &mut Values, drafts: &mut Drafts, node_gpus: u32) -> Result<Draft, RowRefusal> {
        let columns = self.columns;
        let id = self.cell(Some(columns.id))?.text;
        if id.contains('.') {
            return Err(RowRule::STEP.into());
        }
        let state = self.cell(columns.state)?.text.to_ascii_uppercase();
        if state.starts_with("PENDING") || id.contains('[') {
            return Err(NOT_STARTED.into());
        }
        if state.starts_with("REQUEUED") {
            return Err(REQUEUED.into());
        }
        let elapsed = self.elapsed(values)?;
        let submitted = values.calendar(&self.cell(Some(columns.submit))?)?.ok_or(NOT_SUBMITTED)?;
        let eligible =
            values.calendar(&self.cell(columns.eligible)?)?.filter(|eligible| *eligible > submitted);
        let ready = eligible.unwrap_or(submitted);
        let start = values.calendar(&self.cell(columns.start)?)?;
        let waited =
            start.map(|start| Micros(start.micros().saturating_sub(ready.micros()).max(0).unsigned_abs()));
        let parts = self.request(values)?.divide(node_gpus)?;
        let shared = |column, drafts: &mut Drafts| {
            let text = self.cell(column)?.text;
            Ok::<_, RowRefusal>(if is_missing(&text) { None } else { drafts.name(&text) })
        };
        let job = WorkloadJob {
            name: Arc::from(&*id),
            instances: parts.count,
            needs: parts.needs,
            requested: self.limit(values)?,
            runs: elapsed,
            user: shared(columns.user, drafts)?,
            team: shared(columns.account, drafts)?,
            pool: shared(columns.partition, drafts)?,
            waited,
            ..WorkloadJob::default()
        };
        let mut draft = Draft::new(self.row.line, ready, job);
        if state.starts_with("RUNNING") {
            draft.repair(STILL_RUNS);
        }
        if eligible.is_some() {
            draft.repair(HELD_BACK);
        }
        if parts.rounded {
            draft.repair(ROUNDED);
        }
        draft.cut_to_limit();
        Ok(draft)
    }

    fn elapsed(&self, values: &mut Values) -> Result<Micros, RowRefusal> {
        let cell = self.cell(Some(self.columns.elapsed))?;
        let elapsed = values.duration(&cell)?.ok_or(NEVER_RAN)?;
        if !self.columns.raw && !cell.text.contains(':') {
            let problem = format!("`{}` is not an elapsed time of sacct, such as `1-02:30:00`", cell.text);
            return Err(RowRefusal::Value(NO_ELAPSED, cell.error(problem)));
        }
        if elapsed <= 0 { Err(NEVER_RAN.into()) } else { Ok(Micros(elapsed.unsigned_abs())) }
    }

    /// The time limit; none for `UNLIMITED` and `Partition_Limit`.
    fn limit(&self, values: &mut Values) -> Result<Option<Micros>, RowRefusal> {
        let minutes = self.cell(self.columns.limit_minutes)?;
        if minutes.text.starts_with(|first: char| first.is_ascii_digit()) {
            let seconds = values.number(&minutes)?.unwrap_or(0.0).clamp(0.0, 1e10) * 60.0;
            return Ok(Some(Micros((seconds * 1e6) as u64)).filter(|limit| limit.0 > 0));
        }
        let cell = self.cell(self.columns.limit)?;
        if !cell.text.contains(':') {
            return Ok(None);
        }
        Ok(values.duration(&cell)?.filter(|limit| *limit > 0).map(|limit| Micros(limit.unsigned_abs())))
    }

    /// What the job asked for, or what it got where that is all that is known.
    fn request(&self, values: &mut Values) -> Result<Size, RowRefusal> {
        let mut request = SacctAmounts::default();
        for column in self.columns.tres.into_iter().flatten() {
            let cell = self.cell(Some(column))?;
            if cell.text.ends_with('+') {
                let problem = format!(
                    "sacct has cut off `{}`, so the size of the job is unknown; make the list with `{COMMAND}`",
                    cell.text
                );
                return Err(RowRefusal::Trace(cell.error(problem)));
            }
            request = request.or(tres(&cell)?);
        }
        let nodes =
            request.nodes.or(values.count(&self.cell(self.columns.nodes)?)?).filter(|nodes| *nodes > 0);
        let cpus = request.cpus.or(values.count(&self.cell(self.columns.cpus)?)?).unwrap_or(1);
        let nodes_or_one = nodes.unwrap_or(1);
        let gpus = match request.gpus {
            Some(gpus) => gpus,
            None => gres(&self.cell(self.columns.gres)?.text).saturating_mul(nodes_or_one),
        };
        let memory_mib = match request.memory_mib {
            Some(memory_mib) => memory_mib,
            None => memory(&self.cell(self.columns.memory)?, cpus, nodes_or_one)?,
        };
        Ok(Size { nodes: Some(nodes_or_one), cpus, gpus, memory_mib })
    }
}

#[cfg(test)]
mod tests;
