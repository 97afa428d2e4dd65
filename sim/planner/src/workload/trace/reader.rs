//! Builds jobs from rows of named values. All formats share this reader, and only split their text into such rows.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use tidegate_scheduler::sorting::CompactSort;

use super::super::reading::UsedColumn;
use super::super::{RowRule, Workload};
use super::drafts::{CUT, Drafts};
use super::error::excerpt;
use super::fields::JobField;
use super::systems::{JobSystem, SplitList};
use super::table::{MAX_FIELD, plain};
use super::units::{NO_UNIT, Scale};
use super::values::{Values, is_missing};
use super::{DateOrder, TraceError, TraceFormat, TraceOptions};

mod job;
mod row;

pub(crate) use row::{JobPhase, JobRow};

/// The maximum number of column names that are remembered. The limit is needed because users choose some JSON keys,
/// such as labels.
const MAX_NAMES: usize = 4096;

/// A column or JSON key that occurs in the trace.
struct SeenColumn {
    name: String,
    /// The column's job field, its rank in the order of preference, and its unit. `None` if the column is not
    /// recognised.
    meaning: Option<(JobField, usize, Scale)>,
    list: Option<SplitList>,
    /// The units in which the column's values were read, or `None` as long as no job has used one of its values.
    units: Option<Vec<&'static str>>,
}

pub(crate) struct JobReader<'a> {
    system: &'static JobSystem,
    options: &'a TraceOptions,
    /// The recognised column names in plain form, in the order of preference. Those that the user chose come first.
    known: Vec<(String, JobField, Scale)>,
    columns: Vec<SeenColumn>,
    by_name: HashMap<String, usize>,
    /// The job fields for which the trace has a column.
    fields: BTreeSet<JobField>,
    row: JobRow,
    values: Values,
    drafts: Drafts,
    /// The VM size of each pool, if the trace describes pools.
    pub(crate) pool_sizes: BTreeMap<String, String>,
    with_whole_nodes: u64,
    /// The known VM sizes that jobs ran on.
    vm_sizes: BTreeSet<String>,
    /// Whether some timestamp was a bare number outside the range of a spreadsheet's dates.
    has_other_moments: bool,
    /// Whether some timestamp was a bare number with a fraction.
    has_part_of_day: bool,
}

impl<'a> JobReader<'a> {
    pub(crate) fn new(system: &'static JobSystem, options: &'a TraceOptions, separator: u8) -> JobReader<'a> {
        let chosen = options.columns.chosen().map(|(name, field, scale)| (plain(name), field, scale));
        let defaults = system.names().filter(|(_, field, _)| !options.columns.chooses(*field));
        let order = (system.format == TraceFormat::Sge).then_some(DateOrder::MonthFirst);
        let mut values = Values::new(options.dates.or(order), separator);
        values.saved = options.saved;
        values.decimal_memory = system.format == TraceFormat::Kubernetes;
        JobReader {
            system,
            options,
            known: chosen.chain(defaults).collect(),
            columns: Vec::new(),
            by_name: HashMap::new(),
            fields: BTreeSet::new(),
            row: JobRow::default(),
            values,
            drafts: Drafts::new(system.name, options),
            pool_sizes: BTreeMap::new(),
            with_whole_nodes: 0,
            vm_sizes: BTreeSet::new(),
            has_other_moments: false,
            has_part_of_day: false,
        }
    }

    pub(crate) fn format(&self) -> TraceFormat {
        self.system.format
    }

    pub(crate) fn has(&self, field: JobField) -> bool {
        self.fields.contains(&field)
    }

    /// Returns the number of job fields and list columns that were recognised.
    pub(crate) fn understood(&self) -> usize {
        self.fields.len() + self.columns.iter().filter(|column| column.list.is_some()).count()
    }

    /// Returns `true` if some column gives the size of jobs.
    pub(crate) fn has_sizes(&self) -> bool {
        use JobField::{Cpus, Gpus, Nodes, ParallelCpus, VmSize};
        [Cpus, Gpus, Nodes, ParallelCpus, VmSize].into_iter().any(|field| self.has(field))
    }

    /// Registers the column `name`. Returns the column's index if its values are needed, and otherwise `None`.
    pub(crate) fn register_column(&mut self, name: &str) -> Option<usize> {
        let at = match self.by_name.get(name) {
            Some(at) => *at,
            None => self.add_column(name)?,
        };
        (self.columns[at].meaning.is_some() || self.columns[at].list.is_some()).then_some(at)
    }

    fn add_column(&mut self, name: &str) -> Option<usize> {
        let bare = plain(name);
        let known = || self.known.iter().enumerate();
        let exact = known().find(|(_, (known, ..))| *known == bare);
        let with_unit = || {
            known().filter(|_| self.system.format == TraceFormat::Table).find_map(
                |(rank, (known, field, _))| {
                    Some((*field, rank, Scale::parse(*field, bare.strip_prefix(known.as_str())?)?))
                },
            )
        };
        let meaning = exact.map(|(rank, (_, field, scale))| (*field, rank, *scale)).or_else(with_unit);
        let list = self.system.lists.iter().find(|(list, _)| *list == bare).map(|(_, split)| *split);
        let capacity = if meaning.is_some() || list.is_some() { 2 * MAX_NAMES } else { MAX_NAMES };
        if self.columns.len() >= capacity || name.len() > MAX_FIELD {
            return None;
        }
        self.fields.extend(meaning.map(|(field, ..)| field));
        self.by_name.insert(name.to_owned(), self.columns.len());
        self.columns.push(SeenColumn { name: excerpt(name), meaning, list, units: None });
        Some(self.columns.len() - 1)
    }

    /// Adds the value `text` of column `name` to the current row, which is at `line`.
    pub(crate) fn put(&mut self, line: u64, name: &str, text: &str) -> Result<(), TraceError> {
        // Slurm lists GPUs both in total and by type, or only by type. Map all types to one column name, so that their
        // counts are summed.
        let Some((list, model)) = name.split_once("gres/gpu:") else {
            return self.put_named(line, name, text);
        };
        self.put_named(line, &format!("{list}gres/gpu:TYPE"), text)?;
        self.put_named(line, &format!("{list}gres/gpu:MODEL"), model)
    }

    fn put_named(&mut self, line: u64, name: &str, text: &str) -> Result<(), TraceError> {
        self.register_column(name).map_or(Ok(()), |column| self.put_at(line, column, text))
    }

    pub(crate) fn put_at(&mut self, line: u64, at: usize, text: &str) -> Result<(), TraceError> {
        let column = &self.columns[at];
        let text = text.trim();
        let error =
            |problem| TraceError { column: Some(column.name.clone()), ..TraceError::at(line, problem) };
        let has_prefix = |prefix: &&str| {
            column.name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
        };
        if ["ReqTRES.", "tres.requested."].iter().any(has_prefix) {
            *self.row.requests_model.get_or_insert(false) |=
                matches!(column.meaning, Some((JobField::GpuModel, ..)));
        }
        match (column.meaning, column.list) {
            _ if is_missing(text) => {}
            (Some(_), _) if text.len() > MAX_FIELD => {
                return Err(error(format!("the value is longer than {MAX_FIELD} bytes")));
            }
            (Some((field, rank, _)), _) => self.row.put(field, rank, at, text),
            (None, Some(_)) if self.system.format == TraceFormat::Sacct && text.ends_with('+') => {
                return Err(error(format!(
                    "sacct has cut off `{}`, so the size of the job is unknown; make the list with `{}`",
                    excerpt(text),
                    self.system.command
                )));
            }
            (None, Some(split)) => {
                let list = column.name.clone();
                for (name, value) in split(text) {
                    self.put(line, &format!("{list}.{name}"), &value)?;
                }
            }
            (None, None) => {}
        }
        Ok(())
    }

    /// Ends the current row, and builds a job from the values that were added to it.
    pub(crate) fn end_row(&mut self, line: u64) -> Result<(), TraceError> {
        self.row.line = line;
        let draft = self.build_draft();
        self.row = JobRow::default();
        self.drafts.add(line, draft)
    }

    pub(crate) fn leave_out(&mut self, line: u64, reason: RowRule) -> Result<(), TraceError> {
        self.drafts.add(line, Err(reason.into()))
    }

    /// Checks the columns and returns the finished workload. `line` is the number of the header line, for error
    /// messages.
    pub(crate) fn finish(mut self, line: u64) -> Result<Workload, TraceError> {
        if let Some(problem) = self.describe_missing() {
            return Err(TraceError::at(line, problem));
        }
        if self.has_part_of_day && !self.has_other_moments {
            let problem = "the times look like a spreadsheet's numbers of days, such as 46155.4; format the cells as dates and \
                           save again. If they are seconds, say so for each column: `--columns submit=COLUMN:s`";
            return Err(TraceError::at(line, problem));
        }
        self.values.check()?;
        self.drafts.notes = self.notes();
        let used = self.used_columns();
        let ignored = self.ignored_columns();
        let mut workload = self.drafts.finish()?;
        let cut = workload.rows.repaired.get(&CUT).map_or(0, |rows| rows.count);
        if cut * 2 > workload.jobs.len() as u64 {
            let advice = "Most jobs ran longer than their limit. If its unit is wrong, write for example \
                          `--columns time_limit=COLUMN:min`; `--columns time_limit=` reads no limit.";
            workload.notes.push(advice.to_owned());
        }
        workload.reading.columns_used = used;
        workload.reading.columns_ignored = ignored;
        workload.reading.vm_sizes = self.vm_sizes;
        Ok(workload)
    }

    /// Returns a message that names a missing column and how to supply it, or `None` if no column is missing.
    fn describe_missing(&self) -> Option<String> {
        use JobField::{Cpus, Duration, End, Start, Submit};
        let names = excerpt(&self.columns.iter().map(|column| &*column.name).collect::<Vec<_>>().join(", "));
        let is_seen = |name: &str| self.by_name.keys().any(|seen| plain(seen) == plain(name));
        if let Some((name, ..)) = self.options.columns.chosen().find(|(name, ..)| !is_seen(name)) {
            return Some(format!(
                "there is no column `{}`. The columns are: {names}. Units are written like `took:min` or `ram:GiB/node`",
                excerpt(name)
            ));
        }
        let is_table = self.system.format == TraceFormat::Table;
        let has_default_size = matches!(self.system.format, TraceFormat::AzureMl | TraceFormat::Kubernetes);
        let lasts = self.has(Duration) || (self.has(End) && (is_table || self.has(Start)));
        let mut needs = [
            (self.has_sizes() || has_default_size, Cpus, "how large the jobs are", "cpus` or `gpus"),
            (lasts, Duration, "how long the jobs ran", "duration"),
            (self.has(Submit) || self.has(Start), Submit, "when the jobs were submitted", "submit_time"),
        ];
        if !is_table {
            needs.reverse();
        }
        let (_, field, what, name) = needs.into_iter().find(|(has, ..)| !has && !self.columns.is_empty())?;
        if is_table {
            let label = field.label();
            return Some(format!(
                "no column says {what}; name it `{name}`. The columns are: {names}. `--columns {label}=COLUMN` chooses one"
            ));
        }
        let of = |field| self.system.columns.iter().find(|(known, _)| *known == field);
        let defaults =
            of(field).or(of(End)).and_then(|(_, names)| names.split([' ', ':']).next()).unwrap_or(name);
        Some(format!(
            "{} has no column `{defaults}`; make it with `{}`",
            self.system.name, self.system.command
        ))
    }

    fn notes(&self) -> Vec<String> {
        use JobField::{Cpus, Gpus, ParallelCpus, Submit};
        let mut notes = Vec::new();
        let zone = "The trace names no time zone; its dates were read as UTC.";
        match self.system.format {
            _ if !self.values.no_zone => {}
            // Azure ML's date fields are in UTC, as their names state.
            TraceFormat::AzureMl => {}
            TraceFormat::Sacct => {
                notes.push(format!("{zone} `SLURM_TIME_FORMAT=%FT%T%z sacct ...` prints the zone."));
            }
            _ => notes.push(zone.to_owned()),
        }
        let general = [
            (
                self.values.no_year,
                "The dates have no year; each is the last such day before the file was saved.",
            ),
            (
                !self.has(Submit),
                "The trace does not say when jobs were submitted; each counts as submitted when it started.",
            ),
            (
                self.has(Gpus) && !self.has(Cpus) && !self.has(ParallelCpus),
                "The trace does not say how many processors a job has; each GPU counts with one.",
            ),
        ];
        let general = general.into_iter().filter_map(|(holds, note)| holds.then_some(note));
        notes.extend(general.chain(self.system.note).map(str::to_owned));
        if self.with_whole_nodes > 0 {
            let computes = if self.system.format == TraceFormat::AzureMl {
                " The output of `az ml compute list` at the top of the file says it too."
            } else {
                ""
            };
            notes.push(format!(
                "{} jobs had whole nodes of an unknown size, so any size holds them. Name the true one with `--size`, or \
                 in the pools of a scenario file.{computes}",
                self.with_whole_nodes
            ));
        }
        let has_no_unit = |column: &&SeenColumn| column.units.iter().flatten().any(|unit| *unit == NO_UNIT);
        notes.extend(self.columns.iter().filter(has_no_unit).map(|SeenColumn { name, .. }| {
            format!("Numbers in `{name}` have no unit and are not used; write for example `--columns memory={name}:GiB`.")
        }));
        notes
    }

    fn used_columns(&self) -> Vec<UsedColumn> {
        let used =
            self.columns.iter().filter_map(|column| Some((column.meaning?, column.units.clone()?, column)));
        let mut used: Vec<_> = used.collect();
        used.compact_sort_by_key(|((field, rank, _), ..)| (*field, *rank));
        used.into_iter()
            .map(|((field, ..), units, column)| UsedColumn {
                column: column.name.clone(),
                field: field.label(),
                units,
            })
            .collect()
    }

    /// Returns the names of the unused columns. A JSON key is listed without its nested keys, unless one of those is
    /// used.
    fn ignored_columns(&self) -> Vec<String> {
        fn root(column: &SeenColumn) -> &str {
            column.name.split('.').next().unwrap_or_default()
        }
        let used: BTreeSet<&str> =
            self.columns.iter().filter(|column| column.units.is_some()).map(root).collect();
        let mut named = BTreeSet::new();
        let unused = self.columns.iter().filter(|column| column.units.is_none());
        unused
            .filter(|column| column.list.is_none() || !used.contains(root(column)))
            .map(|column| {
                let is_whole = self.system.format == TraceFormat::Table || used.contains(root(column));
                if is_whole { column.name.as_str() } else { root(column) }
            })
            .filter(|name| !name.is_empty() && named.insert(*name))
            .map(str::to_owned)
            .collect()
    }
}
