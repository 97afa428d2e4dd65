//! Builds the job that a row describes: when it was submitted and ran, and how large it was.

use std::sync::Arc;

use tidegate_scheduler::resources::Resources;
use tidegate_sim_base::Micros;

use super::super::super::reading::WorkHours;
use super::super::super::{RowRule, WorkloadJob};
use super::super::dates::{self, TraceTime};
use super::super::drafts::{Draft, HELD, NEVER_RAN, NOT_SUBMITTED, STILL_RAN, Unended};
use super::super::fields::JobField::{self, *};
use super::super::size::{Instances, ROUNDED, Size};
use super::super::table::TableCell;
use super::super::units::{DATES, Per, ReadAmount};
use super::super::{RowRefusal, TraceFormat};
use super::{JobPhase, JobReader};
use tidegate_scheduler::gpu_model;

const BEFORE: RowRule = RowRule("it was submitted before the log begins");
const ENDS_EARLY: RowRule = RowRule("it ended before it started, or its end is unknown");
const NO_RUN_TIME: RowRule = RowRule("its run time is unknown");
const HELD_BACK: RowRule = RowRule("it could not start before it was eligible; it counts as submitted then");
const UNDER_A_SECOND: RowRule = RowRule("it ran for less than a second, which counts as one");
const PART_OF_CPU: RowRule = RowRule("it asks for a part of a processor, which counts as a whole one");
const NO_SIZE: RowRule = RowRule("it asks for no processor; each node counts with one");

/// The range of real dates, in microseconds since 1970. Schedulers write the first or the last second of the 32-bit
/// range for an event that never happened.
const TRUE_DATES: std::ops::Range<i64> = 86_400_000_000..4_294_967_294_000_000;

/// The years 2010 to 2050 as spreadsheets count them, in millionths of a day since 1900.
const SPREADSHEET_DAYS: std::ops::Range<i64> = 40_179_000_000..54_789_000_000;

/// Returns the time from `from` to `to`, or `None` if `to` is earlier.
fn span(from: TraceTime, to: TraceTime) -> Option<Micros> {
    u64::try_from(to.micros().saturating_sub(from.micros())).ok().map(Micros)
}

fn micros(seconds: f64) -> Micros {
    Micros((seconds * 1e6).round() as u64)
}

impl JobReader<'_> {
    pub(super) fn build_draft(&mut self) -> Result<Draft, RowRefusal> {
        self.row.phase = JobPhase::of(self.row.text(State));
        for field in [State, Nodes, Step, Completions, Kind] {
            self.mark_used(field, "");
        }
        (self.system.prepare)(&mut self.row)?;
        if !self.row.text(Step).is_empty() {
            return Err(RowRule::STEP.into());
        }
        let mut draft = self.read_times()?;
        let limit = self.read_amount(Limit)?.map(|limit| micros(limit.value));
        draft.job.requested = limit.filter(|limit| limit.0 > 0);
        self.read_size(&mut draft)?;
        let [id, task, name, user, team, pool, class] =
            [Id, Task, Name, User, Team, Pool, Class].map(|field| {
                self.mark_used(field, "");
                self.row.text(field).to_owned()
            });
        draft.job.name = match (id.as_str(), task.as_str()) {
            ("", _) if name.is_empty() => Arc::from(self.row.line.to_string()),
            ("", _) => Arc::from(name.as_str()),
            (id, "") => Arc::from(id),
            (id, task) => Arc::from(format!("{id}[{task}]")),
        };
        if !id.is_empty() {
            draft.identify([&id, &task, &name, &team]);
        }
        [draft.job.user, draft.job.team, draft.job.pool, draft.job.class] =
            [user, team, pool, class].map(|name| self.drafts.name(&name));
        draft.elements = self.row.elements.max(1);
        if draft.job.needs.gpu_milli > 0 {
            self.mark_used(GpuModel, "");
            let model = gpu_model::canonical(self.gpu_model().unwrap_or_default());
            draft.job.gpu_model = self.drafts.name(&model);
            draft.job.accepts_any_gpu = !model.is_empty()
                && self.row.requests_model == Some(false)
                && !self.options.columns.chooses(GpuModel);
        }
        self.with_whole_nodes += u64::from(draft.job.whole_node);
        draft.cut_to_limit();
        Ok(draft)
    }

    /// Builds a draft that has only the times of the current row.
    fn read_times(&mut self) -> Result<Draft, RowRefusal> {
        // A table with start times but no submit times is read as if no job had waited.
        let has_both = self.has(Submit) && self.has(Start);
        let submitted =
            self.read_time(if self.has(Submit) { Submit } else { Start })?.ok_or(NOT_SUBMITTED)?;
        if submitted < TraceTime::Elapsed(0) {
            return Err(BEFORE.into());
        }
        self.drafts.see(submitted);
        if matches!(submitted, TraceTime::Date(_)) {
            let ends = if self.row.phase == JobPhase::Running { &[End][..] } else { &[] };
            for field in [Eligible, Start].iter().chain(ends) {
                self.row.change(*field, |text| (text != "0").then_some(text));
            }
        }
        let eligible = self.read_time(Eligible)?;
        let recorded = self.read_amount(Duration)?.map(|runs| micros(runs.value));
        let has_run = recorded.is_some_and(|runs| runs.0 > 0);
        let waits = !has_run && self.row.phase == JobPhase::Waiting;
        if (!has_run && self.row.phase == JobPhase::Held)
            || (waits && self.has(Eligible) && eligible.is_none())
        {
            return Err(HELD.into());
        }
        // Ignore the start time of a waiting job, which is only an estimate.
        let start = if waits { None } else { self.read_time(Start)? };
        let eligible = eligible.filter(|at| *at > submitted && start.is_none_or(|start| *at <= start));
        let ready = eligible.unwrap_or(submitted);
        let mut draft = Draft::new(self.row.line, ready, WorkloadJob::default());
        draft.job.waited = start.filter(|_| has_both).map(|start| span(ready, start).unwrap_or_default());
        if waits {
            draft.unended = Some(Unended::Waits);
        } else {
            self.run_time(&mut draft, start, recorded)?;
        }
        if eligible.is_some() {
            draft.repair(HELD_BACK);
        }
        Ok(draft)
    }

    fn run_time(
        &mut self,
        draft: &mut Draft,
        start: Option<TraceTime>,
        recorded: Option<Micros>,
    ) -> Result<(), RowRefusal> {
        let phase = self.row.phase;
        let started = start.unwrap_or(draft.submitted);
        let end = if recorded.is_none() { self.read_time(End)? } else { None };
        [Some(started), end].into_iter().flatten().for_each(|moment| self.drafts.see(moment));
        let has_starts = self.has(Start) || self.system.format != TraceFormat::Table;
        // A start time with an empty end time means that the job is still running. An empty duration does not imply
        // that.
        let is_open = phase == JobPhase::Unknown && start.is_some() && self.has(End);
        match (recorded, end) {
            (Some(runs), _) => draft.job.runs = runs,
            (None, _) if has_starts && start.is_none() && phase != JobPhase::Running => {
                return Err(NEVER_RAN.into());
            }
            (None, Some(end)) => draft.job.runs = span(started, end).ok_or(ENDS_EARLY)?,
            (None, None) if phase == JobPhase::Running || is_open => {
                draft.unended = Some(Unended::RunsSince(started));
                return Ok(());
            }
            (None, None) => return Err(NO_RUN_TIME.into()),
        }
        self.drafts.see(started.after(draft.job.runs));
        if phase == JobPhase::Running {
            draft.unended = Some(Unended::Runs);
            draft.repair(STILL_RAN);
        } else if draft.job.runs.0 == 0 {
            // `sacct` reports whole seconds, and also gives a start time to a job that was cancelled while queued. So
            // use the state to tell whether the job ran.
            let has_run = matches!(self.row.text(State), "COMPLETED" | "FAILED" | "OUT_OF_MEMORY");
            if !has_run || self.system.format != TraceFormat::Sacct {
                return Err(NEVER_RAN.into());
            }
            draft.job.runs = Micros::seconds(1);
            draft.repair(UNDER_A_SECOND);
        }
        Ok(())
    }

    fn read_size(&mut self, draft: &mut Draft) -> Result<(), RowRefusal> {
        let nodes =
            self.read_amount(Nodes)?.map(|nodes| nodes.value.ceil() as u32).filter(|nodes| *nodes > 0);
        let count = nodes.unwrap_or(1);
        let total = |amount: Option<ReadAmount>, cpus: f64| {
            amount.map_or(0.0, |amount| match amount.per {
                Per::Job => amount.value,
                Per::Node => amount.value * f64::from(count),
                Per::Cpu => amount.value * cpus,
            })
        };
        let parallel_cpus = total(self.read_amount(ParallelCpus)?, 1.0);
        let cpus =
            Some(total(self.read_amount(Cpus)?, 1.0)).filter(|cpus| *cpus > 0.0).unwrap_or(parallel_cpus);
        let mut gpus = total(self.read_amount(Gpus)?, cpus.max(1.0));
        let memory_mib = total(self.read_amount(Memory)?, cpus.max(1.0)).ceil() as u64;
        let share = self.read_amount(GpuShare)?.map_or(0.0, |share| share.value / 1000.0);
        if gpus == 1.0 && share > 0.0 {
            gpus = share.min(1.0);
        }
        let is_table = self.system.format == TraceFormat::Table;
        let mut size = Size { nodes, cpus: cpus.ceil() as u32, gpus: gpus.ceil() as u32, memory_mib };
        if cpus + gpus == 0.0 {
            let has_amounts =
                self.has(Cpus) || self.has(ParallelCpus) || self.system.format == TraceFormat::Kubernetes;
            let names_nodes = nodes.is_some() && !has_amounts;
            if names_nodes || !self.row.text(VmSize).is_empty() || self.system.format == TraceFormat::AzureMl
            {
                let needs = self.read_vm_size();
                draft.job.instances = count;
                draft.job.whole_node = needs.is_none();
                draft.job.needs = needs.unwrap_or_default();
                draft.in_file = (WorkHours::of(&draft.job), draft.job.runs);
                return Ok(());
            }
            if !is_table {
                size.cpus = count;
                draft.repair(NO_SIZE);
            }
        }
        let mut parts = size.divide(self.options.node_gpus)?;
        if parallel_cpus > 0.0 && gpus == 0.0 {
            let count = parallel_cpus.ceil() as u32;
            let needs =
                Resources { vcpu: 1, memory_mib: memory_mib.div_ceil(u64::from(count)), gpu_milli: 0 };
            parts = Instances { count, needs, rounded: false };
        }
        if gpus < 1.0 && parts.count == 1 {
            parts.needs.gpu_milli = (gpus * 1000.0).round() as u32;
        }
        if parts.rounded {
            draft.repair(ROUNDED);
        }
        if cpus.fract() > 0.0 {
            draft.repair(PART_OF_CPU);
        }
        draft.job.instances = parts.count;
        draft.job.needs = parts.needs;
        draft.in_file = (WorkHours { gpu: gpus, vcpu: cpus, node: 0.0 }, draft.job.runs);
        Ok(())
    }

    /// Returns the resources of one node of the job, or `None` unless the row or its pool names a known VM size.
    fn read_vm_size(&mut self) -> Option<Resources> {
        self.mark_used(VmSize, "");
        let name = self.find_known_size()?;
        let capacity = self.options.vm_sizes.get(&name).copied();
        self.vm_sizes.insert(name);
        capacity
    }

    fn find_known_size(&self) -> Option<String> {
        let of_pool = self.pool_sizes.get(self.row.text(Pool)).map_or("", String::as_str);
        let mut names = [of_pool, self.row.text(VmSize)].into_iter().map(str::to_lowercase);
        names.find(|name| self.options.vm_sizes.contains_key(name))
    }

    /// Returns the job's GPU model. It is taken from its own column, or else from a request such as `gpu:a100:2`, or
    /// else from the VM size.
    fn gpu_model(&self) -> Option<&str> {
        let named = self.row.text(GpuModel);
        if !named.is_empty() || self.options.columns.chooses(GpuModel) {
            return Some(named);
        }
        let requested = self
            .row
            .text(Gpus)
            .split_once("gpu:")
            .and_then(|(_, rest)| rest.split([':', ',', '=', '(']).next());
        let of_size = || self.options.gpu_models.get(&self.find_known_size()?).map(String::as_str);
        requested.filter(|model| model.contains(char::is_alphabetic)).or_else(of_size)
    }

    /// Records that the value of `field` was used, and that it was read in `unit`.
    fn mark_used(&mut self, field: JobField, unit: &'static str) {
        let Some(given) = &self.row.given[field as usize] else { return };
        let units = self.columns[given.column].units.get_or_insert_default();
        if !unit.is_empty() && !units.contains(&unit) {
            units.push(unit);
        }
    }

    fn read_amount(&mut self, field: JobField) -> Result<Option<ReadAmount>, RowRefusal> {
        let Some(given) = &self.row.given[field as usize] else { return Ok(None) };
        let column = &self.columns[given.column];
        let scale = column.meaning.map(|(.., scale)| scale).unwrap_or_default();
        let adds = matches!(field, Cpus | Gpus | Memory);
        let mut sum: Option<ReadAmount> = None;
        for text in given.texts.iter().take(if adds { usize::MAX } else { 1 }) {
            let cell = TableCell { line: self.row.line, column: &column.name, text: text.as_str().into() };
            if let Some(amount) = scale.read(field, &cell, &mut self.values)? {
                sum = Some(ReadAmount { value: amount.value + sum.map_or(0.0, |sum| sum.value), ..amount });
            }
        }
        let per = match sum.map(|sum| sum.per) {
            Some(Per::Node) => "per node",
            Some(Per::Cpu) => "per CPU",
            Some(Per::Job) if adds && self.has(Nodes) && self.system.format == TraceFormat::Table => {
                "of all nodes"
            }
            _ => "",
        };
        self.mark_used(field, sum.map_or("", |sum| sum.unit));
        self.mark_used(field, per);
        Ok(sum)
    }

    fn read_time(&mut self, field: JobField) -> Result<Option<TraceTime>, RowRefusal> {
        let Some(given) = &self.row.given[field as usize] else { return Ok(None) };
        let column = &self.columns[given.column];
        let cell =
            TableCell { line: self.row.line, column: &column.name, text: given.texts[0].as_str().into() };
        let unit = column.meaning.and_then(|(.., scale)| scale.unit);
        let read = if unit == Some(&DATES) {
            self.values.parse_calendar_time(&cell)
        } else {
            self.values.parse_time(&cell)
        };
        let (moment, unit) = match (read?, unit) {
            (Some(TraceTime::Elapsed(micros)), Some(unit)) => {
                (dates::number(micros as f64 / 1e6 * unit.2), unit.0)
            }
            (Some(TraceTime::Elapsed(micros)), None) => {
                self.has_other_moments |= !SPREADSHEET_DAYS.contains(&micros);
                self.has_part_of_day |= micros % 1_000_000 != 0;
                (Some(TraceTime::Elapsed(micros)), "seconds")
            }
            // An implausible date is a placeholder. Treat it as missing, except for the end of a job that is not
            // running, which would then appear to run on.
            (Some(TraceTime::Date(micros)), _) if !TRUE_DATES.contains(&micros) => {
                ((field == End && self.row.phase != JobPhase::Running).then_some(TraceTime::Date(0)), "")
            }
            (moment, _) => (moment, ""),
        };
        self.mark_used(field, unit);
        Ok(moment)
    }
}
