//! The job fields that a column can hold, and the user's mapping from columns to fields.

use std::str::FromStr;

use super::error::excerpt;
use super::systems::TABLE;
use super::table::plain;
use super::units::Scale;

/// A property of a job that a trace can record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum JobField {
    Id,
    /// The number of an element of an array.
    Task,
    Name,
    Submit,
    Eligible,
    Start,
    End,
    Duration,
    Limit,
    State,
    Nodes,
    /// Processors of a parallel job, which may be on any nodes.
    ParallelCpus,
    Cpus,
    Gpus,
    /// Thousandths of the one GPU that a job has.
    GpuShare,
    GpuModel,
    Memory,
    VmSize,
    User,
    Team,
    Pool,
    Class,
    /// The step ID, which only rows that are part of another job have.
    Step,
    /// The total number of pods that a Kubernetes Job runs.
    Completions,
    /// The type of the job or record, as the originating system names it.
    Kind,
}

impl JobField {
    pub(crate) const COUNT: usize = JobField::Kind as usize + 1;

    /// Returns the field's name in `--columns` and in the report.
    pub(crate) fn label(self) -> &'static str {
        const LABELS: &str = "id task name submit eligible start end duration time_limit state nodes processors cpus \
                              gpus gpu_milli gpu_model memory vm_size user team pool class step completions kind";
        LABELS.split(' ').nth(self as usize).unwrap_or_default()
    }

    /// Returns the field that a table column called `name` holds, or `None` if the name is unknown.
    fn from_name(name: &str) -> Option<JobField> {
        let name = plain(name);
        let found = TABLE.names().find(|(known, ..)| *known == name);
        found.map(|(_, field, _)| field).or((name == "limit").then_some(JobField::Limit))
    }
}

/// The user's mapping from the columns of a trace to job fields, such as `submit=when,duration=took:min`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnNames {
    /// The names of all columns, for a table that has no header line. Empty if none were given.
    pub(crate) header: Vec<String>,
    /// The column, with an optional unit, that was chosen for some fields. A field with an empty column is not read.
    chosen: Vec<(JobField, String)>,
}

/// The error returned when the left side of `FIELD=COLUMN` is not a job field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{name}` is no field of a job; write FIELD=COLUMN or FIELD=COLUMN:UNIT, with one of the fields {}",
    TABLE.columns.iter().map(|(field, _)| field.label()).collect::<Vec<_>>().join(", ")
)]
pub struct UnknownJobField {
    name: String,
}

impl ColumnNames {
    /// Parses the mapping from `entries`. Each entry is `FIELD=COLUMN`, `FIELD=COLUMN:UNIT`, or the name of the next
    /// column of a table without a header.
    pub fn of<'a>(entries: impl IntoIterator<Item = &'a str>) -> Result<ColumnNames, UnknownJobField> {
        let mut names = ColumnNames::default();
        for entry in entries {
            match entry.split_once('=') {
                Some((field, column)) => {
                    let field =
                        JobField::from_name(field).ok_or_else(|| UnknownJobField { name: excerpt(field) })?;
                    names.chosen.push((field, column.trim().to_owned()));
                }
                // `sacct -o` accepts a `%WIDTH` suffix after each column name.
                None => names.header.push(entry.split('%').next().unwrap_or(entry).trim().to_owned()),
            }
        }
        Ok(names)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.header.is_empty() && self.chosen.is_empty()
    }

    pub(crate) fn chooses(&self, field: JobField) -> bool {
        self.chosen.iter().any(|(chosen, _)| *chosen == field)
    }

    /// Returns the chosen columns with their fields and units. If no unit was given, a column has the unit in which its
    /// name ends.
    pub(crate) fn chosen(&self) -> impl Iterator<Item = (&str, JobField, Scale)> {
        self.chosen.iter().filter(|(_, column)| !column.is_empty()).map(|(field, column)| {
            let given =
                column.rsplit_once(':').and_then(|(name, unit)| Some((name, Scale::parse(*field, unit)?)));
            let (name, scale) = given.unwrap_or_else(|| {
                let unit = column.rsplit_once(['_', ' ', '(', '[']).map(|(_, unit)| unit);
                (column.as_str(), unit.and_then(|unit| Scale::parse(*field, unit)).unwrap_or_default())
            });
            (name, *field, scale)
        })
    }
}

impl FromStr for ColumnNames {
    type Err = UnknownJobField;

    fn from_str(text: &str) -> Result<ColumnNames, UnknownJobField> {
        ColumnNames::of(text.split(','))
    }
}
