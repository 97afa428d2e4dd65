//! Tables with a job in each row, such as those of Philly, openb, Batsim, Tiresias and Helios, or one's own.
//!
//! Columns are found by name, and all that are not needed are ignored.

use std::io::BufRead;
use std::sync::Arc;

use tidegate_scheduler::resources::Resources;

use super::super::{RowRule, Workload, WorkloadJob};
use super::dates::TraceTime;
use super::drafts::{Draft, Drafts, NEVER_RAN, NOT_SUBMITTED};
use super::size::{NOTHING, ROUNDED, Size};
use super::table::{Header, Row, Table};
use super::values::{Values, is_missing};
use super::{RowRefusal, TraceError, TraceOptions};
use tidegate_sim_base::Micros;

const BEFORE: RowRule = RowRule("it was submitted before the log begins");
const ENDS_EARLY: RowRule = RowRule("it ended before it started, or its end is unknown");
const SUM: RowRule = RowRule("it is the sum of the other rows");

/// The names of each column, in lower case without marks: `Submit_Time` is `submittime`.
const SUBMITTED: [&str; 12] = [
    "submittime",
    "submits",
    "submissiontime",
    "submittedat",
    "submittedtime",
    "submitted",
    "submit",
    "creationtime",
    "createdat",
    "arrivaltime",
    "subtime",
    "timestamp",
];
const STARTED: [&str; 7] =
    ["starttime", "starts", "startedat", "started", "scheduledtime", "startingtime", "start"];
const ENDED: [&str; 8] =
    ["endtime", "ends", "endedat", "ended", "deletiontime", "finishtime", "finishs", "end"];
const RUNS: [&str; 8] =
    ["runtime", "runs", "runtimes", "duration", "durations", "durationseconds", "executiontime", "elapsed"];
const REQUESTED: [&str; 7] =
    ["walltime", "walltimes", "requestedtime", "requestedtimes", "timelimit", "timelimits", "limits"];
const PROCESSORS: [&str; 4] = ["procs", "processors", "requestednumberofresources", "numprocs"];
const CPUS: [&str; 7] = ["cpus", "cpunum", "numcpu", "numcpus", "vcpus", "vcpu", "cores"];
const CPU_MILLI: [&str; 1] = ["cpumilli"];
const GPUS: [&str; 5] = ["gpus", "numgpu", "numgpus", "gpunum", "gpu"];
const GPU_MILLI: [&str; 1] = ["gpumilli"];
const GPU_MODELS: [&str; 3] = ["gpuspec", "gputype", "gpumodel"];
const MEMORY: [&str; 2] = ["memorymib", "memmib"];
const NODES: [&str; 5] = ["nodes", "nodenum", "numnodes", "instances", "numinstances"];
const NAME: [&str; 5] = ["jobid", "id", "job", "jobname", "name"];
const USER: [&str; 4] = ["user", "userid", "username", "owner"];
const TEAM: [&str; 6] = ["vc", "virtualcluster", "team", "account", "group", "project"];
const POOL: [&str; 3] = ["pool", "partition", "queue"];

/// Whether these are the columns of jobs. What is still missing then gets a message of its own.
pub(crate) fn is_header(header: &Header) -> bool {
    let sized = [&PROCESSORS[..], &CPUS, &CPU_MILLI, &GPUS].iter().any(|names| header.has(names));
    let timed = header.has(&SUBMITTED) || header.has(&STARTED);
    let lasting = header.has(&RUNS) || header.has(&ENDED);
    usize::from(sized) + usize::from(timed) + usize::from(lasting) >= 2 || (sized && header.has(&GPU_MILLI))
}

struct Columns {
    submitted: usize,
    /// By its name, the column has dates.
    dated: bool,
    started: Option<usize>,
    ended: Option<usize>,
    runs: Option<usize>,
    requested: Option<usize>,
    size: SizeColumns,
    name: Option<usize>,
    user: Option<usize>,
    team: Option<usize>,
    pool: Option<usize>,
    gpu_models: Option<usize>,
}

struct SizeColumns {
    processors: Option<usize>,
    cpus: Option<usize>,
    cpu_milli: Option<usize>,
    gpus: Option<usize>,
    gpu_milli: Option<usize>,
    memory: Option<usize>,
    nodes: Option<usize>,
}

impl Columns {
    fn of(header: &Header) -> Result<Columns, TraceError> {
        let missing = |what: &str, name: &str| {
            let problem =
                format!("no column says {what}; name it `{name}`. The columns are: {}", header.names());
            TraceError::at(header.line, problem)
        };
        // A table that has only starts is read as if no job had waited.
        let submitted = header.find(&SUBMITTED).or_else(|| header.find(&STARTED));
        let size = SizeColumns {
            processors: header.find(&PROCESSORS),
            cpus: header.find(&CPUS),
            cpu_milli: header.find(&CPU_MILLI),
            gpus: header.find(&GPUS),
            gpu_milli: header.find(&GPU_MILLI),
            memory: header.find(&MEMORY),
            nodes: header.find(&NODES),
        };
        if size.processors.or(size.cpus).or(size.cpu_milli).or(size.gpus).is_none() {
            return Err(missing("how large the jobs are", "cpus` or `gpus"));
        }
        let (runs, ended) = (header.find(&RUNS), header.find(&ENDED));
        if runs.or(ended).is_none() {
            return Err(missing("how long the jobs ran", "duration"));
        }
        Ok(Columns {
            dated: header.find(&["submittedat", "createdat"]).is_some_and(|dated| submitted == Some(dated)),
            submitted: submitted.ok_or_else(|| missing("when the jobs were submitted", "submit_time"))?,
            started: header.find(&STARTED).filter(|_| header.has(&SUBMITTED)),
            ended,
            runs,
            requested: header.find(&REQUESTED),
            size,
            name: header.find(&NAME),
            user: header.find(&USER),
            team: header.find(&TEAM),
            pool: header.find(&POOL),
            gpu_models: header.find(&GPU_MODELS),
        })
    }
}

pub(crate) fn read<R: BufRead>(mut table: Table<R>, options: &TraceOptions) -> Result<Workload, TraceError> {
    let columns = Columns::of(table.header())?;
    let (mut drafts, mut row) = (Drafts::default(), Row::new());
    let mut values = Values::new(options.dates, table.separator());
    let mut gpu_models = 0u64;
    while table.next(&mut row)? {
        let mut reader = RowReader { table: &table, row: &row, values: &mut values, drafts: &mut drafts };
        let draft = reader.draft(&columns, options.node_gpus);
        let named = draft.is_ok() && reader.text(columns.gpu_models).is_ok_and(|text| !text.is_empty());
        gpu_models += u64::from(named);
        drafts.add(row.line, draft).map_err(|error| error.with_row(table.last()))?;
    }
    values.check()?;
    if values.no_zone {
        drafts.note("The trace names no time zone; its dates were read as UTC.");
    }
    if !table.header().has(&SUBMITTED) {
        drafts.note(
            "The trace does not say when jobs were submitted; each counts as submitted when it started.",
        );
    }
    let size = &columns.size;
    if size.gpus.is_some() && size.cpus.or(size.cpu_milli).is_none() {
        drafts.note("The trace does not say how many processors a job has; each GPU counts with one.");
    }
    if gpu_models > 0 {
        drafts.note(format!("{gpu_models} jobs ask for certain models of GPU; here all GPUs are alike."));
    }
    drafts.finish()
}

/// When a job was submitted and ran. Without `runs` it still ran at the end of the trace.
struct RowTimes {
    submitted: TraceTime,
    started: TraceTime,
    waited: Option<Micros>,
    runs: Option<Micros>,
}

/// Microseconds between two moments; `None` if they are in the wrong order.
fn span(from: TraceTime, to: TraceTime) -> Option<u64> {
    u64::try_from(to.micros().saturating_sub(from.micros())).ok()
}

struct RowReader<'a, R> {
    table: &'a Table<R>,
    row: &'a Row,
    values: &'a mut Values,
    drafts: &'a mut Drafts,
}

impl<R: BufRead> RowReader<'_, R> {
    fn text(&self, column: Option<usize>) -> Result<std::borrow::Cow<'_, str>, RowRefusal> {
        let Some(column) = column else { return Ok("".into()) };
        let cell = self.table.cell(self.row, column).map_err(RowRefusal::Trace)?;
        Ok(if is_missing(&cell.text) { "".into() } else { cell.text })
    }

    /// A value, if the table has the column and the row has the value.
    fn value<T>(
        &mut self,
        column: Option<usize>,
        read: fn(&mut Values, &super::table::TableCell<'_>) -> Result<Option<T>, RowRefusal>,
    ) -> Result<Option<T>, RowRefusal> {
        let Some(column) = column else { return Ok(None) };
        let cell = self.table.cell(self.row, column).map_err(RowRefusal::Trace)?;
        read(self.values, &cell)
    }

    fn draft(&mut self, columns: &Columns, node_gpus: u32) -> Result<Draft, RowRefusal> {
        let first = self.text(Some(0))?;
        if ["total", "sum"].iter().any(|word| first.eq_ignore_ascii_case(word)) {
            return Err(SUM.into());
        }
        let times = self.times(columns)?;
        let requested = self.value(columns.requested, Values::duration)?.filter(|limit| *limit > 0);
        let (instances, needs, rounded) = self.size(&columns.size, node_gpus)?;
        let name = match columns.name {
            Some(_) => Arc::from(&*self.text(columns.name)?),
            None => Arc::from(self.row.line.to_string()),
        };
        let mut shared = |column| {
            let text = self.text(column)?.into_owned();
            Ok::<_, RowRefusal>(self.drafts.name(&text))
        };
        let job = WorkloadJob {
            name,
            instances,
            needs,
            requested: requested.map(|limit| Micros(limit.unsigned_abs())),
            runs: times.runs.unwrap_or_default(),
            user: shared(columns.user)?,
            team: shared(columns.team)?,
            pool: shared(columns.pool)?,
            waited: times.waited,
            ..WorkloadJob::default()
        };
        let mut draft = Draft::new(self.row.line, times.submitted, job);
        if rounded {
            draft.repair(ROUNDED);
        }
        if times.runs.is_none() {
            draft.runs_since = Some(times.started);
        }
        draft.cut_to_limit();
        Ok(draft)
    }

    fn times(&mut self, columns: &Columns) -> Result<RowTimes, RowRefusal> {
        let read = if columns.dated { Values::calendar } else { Values::moment };
        let submitted = self.value(Some(columns.submitted), read)?.ok_or(NOT_SUBMITTED)?;
        if submitted < TraceTime::Elapsed(0) {
            return Err(BEFORE.into());
        }
        let start = self.value(columns.started, Values::moment)?;
        let end = self.value(columns.ended, Values::moment)?;
        [Some(submitted), start, end].into_iter().flatten().for_each(|moment| self.drafts.see(moment));
        let waited = start.map(|start| span(submitted, start).map_or(Micros(0), Micros));
        let started = start.unwrap_or(submitted);
        let runs = match self.value(columns.runs, Values::duration)? {
            Some(runs) => Some(u64::try_from(runs).map_err(|_| NEVER_RAN)?),
            // A trace that has starts has none for jobs that never ran.
            None if columns.started.is_some() && start.is_none() => return Err(NEVER_RAN.into()),
            None => end.map(|end| span(started, end).ok_or(ENDS_EARLY)).transpose()?,
        };
        match runs {
            Some(0) => Err(NEVER_RAN.into()),
            _ => Ok(RowTimes { submitted, started, waited, runs: runs.map(Micros) }),
        }
    }

    fn size(&mut self, columns: &SizeColumns, node_gpus: u32) -> Result<(u32, Resources, bool), RowRefusal> {
        let gpus = self.value(columns.gpus, Values::count)?.unwrap_or(0);
        let processors = self.value(columns.processors, Values::count)?;
        let memory_mib = u64::from(self.value(columns.memory, Values::count)?.unwrap_or(0));
        if let (Some(processors), 0) = (processors, gpus) {
            // Processors of a parallel job may be on any node, so each is an instance.
            let needs = Resources {
                vcpu: 1,
                memory_mib: memory_mib.div_ceil(u64::from(processors.max(1))),
                gpu_milli: 0,
            };
            return if processors == 0 { Err(NOTHING.into()) } else { Ok((processors, needs, false)) };
        }
        let milli = self.value(columns.cpu_milli, Values::count)?.map(|milli| milli.div_ceil(1000));
        let cpus = self.value(columns.cpus, Values::count)?.or(milli).or(processors).unwrap_or(0);
        let nodes = self.value(columns.nodes, Values::count)?;
        let mut parts = Size { nodes, cpus, gpus, memory_mib }.divide(node_gpus)?;
        if let (Some(part @ 1..1000), 1) = (self.value(columns.gpu_milli, Values::count)?, gpus) {
            parts.needs.gpu_milli = part;
        }
        Ok((parts.count, parts.needs, parts.rounded))
    }
}
