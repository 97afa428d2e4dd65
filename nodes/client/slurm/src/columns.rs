//! The tables of `squeue`, `sinfo` and `sacct`, and the three notations in which their columns are chosen.

use clap::Args;
use std::collections::BTreeMap;
use tidegate_client::ClientError;
use tidegate_console::error::CliError;
use tidegate_console::output::write_bytes;

/// Computes a cell. It may ask the server for what the row lacks so far.
pub(crate) type FieldValue<T> = fn(&T) -> Result<String, ClientError>;
/// The codes of a field for `--format`, its names for `--Format`, its heading and its value.
pub(crate) type CodedField<T> = (&'static str, &'static str, &'static str, FieldValue<T>);
/// The name, the default width and the value of a field of `sacct`.
pub(crate) type NamedField<T> = (&'static str, i16, FieldValue<T>);

/// The width of a field of `--Format` that is given none.
const LONG_FORMAT_WIDTH: i16 = -20;

pub(crate) struct SlurmColumn<T> {
    pub(crate) heading: &'static str,
    pub(crate) value: FieldValue<T>,
    /// The width in characters. Negative if the text is left-aligned, and 0 if the column is as wide as its text.
    width: i16,
    /// The literal text between this column and the next.
    after: String,
}

pub(crate) struct SlurmColumns<T> {
    before: String,
    pub(crate) columns: Vec<SlurmColumn<T>>,
    /// Whether the table has the style of `sacct`, with a rule below the headings and a mark on truncated text.
    is_ruled: bool,
}

/// Prints a row even if it is empty, because scripts count the lines.
fn print_line(line: &str) -> Result<(), CliError> {
    write_bytes(format!("{line}\n").as_bytes(), &mut std::io::stdout().lock())
}

fn refuse_field(field: &str, known: impl Iterator<Item = String>) -> CliError {
    let known = known.collect::<Vec<_>>().join(" ");
    CliError::Usage(format!("the field `{field}` has no counterpart in Tidegate, which has {known}"))
}

/// Appends the fields that only Slurm knows, which stay empty. Each is written as `NAME` or `NAME:CODE:HEADING`.
pub(crate) fn add_empty_fields<T>(fields: &[CodedField<T>], empty: &'static str) -> Vec<CodedField<T>> {
    let mut all = fields.to_vec();
    for field in empty.split_whitespace() {
        let mut parts = field.splitn(3, ':');
        let name = parts.next().unwrap_or_default();
        all.push((parts.next().unwrap_or_default(), name, parts.next().unwrap_or(name), |_| {
            Ok(String::new())
        }));
    }
    all
}

/// Returns fields without values of their own. Each is written as `NAME` or `NAME%WIDTH`.
pub(crate) fn list_named_fields<T>(names: &'static str) -> Vec<NamedField<T>> {
    let mut all: Vec<NamedField<T>> = Vec::new();
    for field in names.split_whitespace() {
        let (name, width) = field.split_once('%').unwrap_or((field, ""));
        all.push((name, width.parse().unwrap_or(10), |_| Ok(String::new())));
    }
    all
}

/// The cells of a row by their headings. A missing cell is empty.
pub(crate) type SlurmRow = BTreeMap<&'static str, String>;

// The options that all of Slurm's accounting commands share.
#[derive(Debug, Args)]
pub(crate) struct SlurmTableStyle {
    #[arg(short, long)]
    pub(crate) noheader: bool,
    #[arg(short, long)]
    parsable: bool,
    #[arg(short = 'P', long)]
    parsable2: bool,
    #[arg(long, default_value = "|")]
    delimiter: String,
}

impl SlurmTableStyle {
    pub(crate) fn choose_columns<T>(
        &self,
        fields: &[NamedField<T>],
        format: &str,
    ) -> Result<SlurmColumns<T>, CliError> {
        let delimiter = (self.parsable || self.parsable2).then_some(self.delimiter.as_str());
        SlurmColumns::parse_sacct(fields, format, delimiter, self.parsable && !self.parsable2)
    }

    pub(crate) fn print(
        &self,
        fields: &'static str,
        format: &str,
        rows: &[SlurmRow],
    ) -> Result<(), CliError> {
        self.choose_columns::<()>(&list_named_fields(fields), format)?.print_rows(rows, !self.noheader)
    }
}

/// Splits `[.][WIDTH]` off a text. The dot aligns to the right.
fn split_width(text: &str) -> Option<(i16, &str)> {
    let (sign, text) = text.strip_prefix('.').map_or((-1, text), |rest| (1, rest));
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    Some((if digits.is_empty() { 0 } else { sign * digits.parse::<i16>().ok()? }, rest))
}

impl<T> SlurmColumns<T> {
    /// Reads `--format`: a text with fields of the form `%[[.]WIDTH]CODE`.
    pub(crate) fn parse_codes(fields: &[CodedField<T>], mut format: &str) -> Result<Self, CliError> {
        let mut table = Self { before: String::new(), columns: Vec::new(), is_ruled: false };
        loop {
            let (text, rest) = format.split_once('%').unwrap_or((format, ""));
            let between = table.columns.last_mut().map_or(&mut table.before, |last| &mut last.after);
            between.push_str(text);
            if rest.is_empty() {
                return Ok(table);
            }
            if let Some(rest) = rest.strip_prefix('%') {
                between.push('%');
                format = rest;
                continue;
            }
            let found = split_width(rest).and_then(|(width, rest)| {
                let code = rest.chars().next()?;
                Some((width, fields.iter().find(|(codes, ..)| codes.contains(code))?, &rest[1..]))
            });
            let Some((width, &(_, _, heading, value), rest)) = found else {
                let end = rest.find(|c: char| c.is_ascii_alphabetic()).map_or(rest.len(), |at| at + 1);
                let known =
                    fields.iter().flat_map(|(codes, ..)| codes.chars()).map(|code| format!("%{code}"));
                return Err(refuse_field(&format!("%{}", &rest[..end]), known));
            };
            table.columns.push(SlurmColumn { heading, value, width, after: String::new() });
            format = rest;
        }
    }

    /// Reads `--Format`: a list of `NAME[:[.][WIDTH][SUFFIX]]`.
    pub(crate) fn parse_names(fields: &[CodedField<T>], format: &str) -> Result<Self, CliError> {
        let read = |part: &str| {
            let (name, (width, after)) = match part.split_once(':') {
                Some((name, rest)) => (name, split_width(rest)?),
                None => (part, (LONG_FORMAT_WIDTH, "")),
            };
            let has_name =
                |names: &str| names.split_whitespace().any(|known| known.eq_ignore_ascii_case(name));
            let &(_, _, heading, value) = fields.iter().find(|(_, names, ..)| has_name(names))?;
            Some(SlurmColumn { heading, value, width, after: after.to_owned() })
        };
        let known = || fields.iter().flat_map(|(_, names, ..)| names.split_whitespace()).map(str::to_owned);
        let columns =
            format.split_terminator(',').map(|part| read(part).ok_or_else(|| refuse_field(part, known())));
        Ok(Self { before: String::new(), columns: columns.collect::<Result<_, _>>()?, is_ruled: false })
    }

    /// Reads the `--format` of `sacct`: a list of `NAME[%[-]WIDTH]`, in which the start of a name is enough. With a delimiter,
    /// texts are neither padded nor cut.
    fn parse_sacct(
        fields: &[NamedField<T>],
        format: &str,
        delimiter: Option<&str>,
        ends_with_delimiter: bool,
    ) -> Result<Self, CliError> {
        let read = |part: &str| {
            let (name, width) = part.split_once('%').unwrap_or((part, ""));
            let find =
                |fits: &dyn Fn(&str) -> bool| fields.iter().find(|(known, ..)| fits(&known.to_lowercase()));
            let name = name.to_lowercase();
            let &(heading, default_width, value) =
                find(&|known| known == name).or_else(|| find(&|known| known.starts_with(&name)))?;
            let width = if width.is_empty() { default_width } else { width.parse().ok()? };
            let (width, after) = delimiter.map_or((width, " "), |delimiter| (0, delimiter));
            Some(SlurmColumn { heading, value, width, after: after.to_owned() })
        };
        let known = || fields.iter().map(|(name, ..)| (*name).to_owned());
        let parts = format.split([',', ' ']).filter(|part| !part.is_empty());
        let columns = parts.map(|part| read(part).ok_or_else(|| refuse_field(part, known())));
        let mut columns = columns.collect::<Result<Vec<_>, _>>()?;
        if let Some(last) = columns.last_mut().filter(|_| !ends_with_delimiter) {
            last.after.clear();
        }
        Ok(Self { before: String::new(), columns, is_ruled: delimiter.is_none() })
    }

    pub(crate) fn print(&self, rows: &[T], has_headings: bool) -> Result<(), CliError> {
        if has_headings {
            print_line(&self.format_line(&|column| Ok(column.heading.to_owned()))?)?;
        }
        if has_headings && self.is_ruled {
            print_line(&self.format_line(&|column| Ok("-".repeat(column.width.unsigned_abs().into())))?)?;
        }
        rows.iter().try_for_each(|row| print_line(&self.format_line(&|column| (column.value)(row))?))
    }

    /// Prints rows whose cells are already known.
    pub(crate) fn print_rows(&self, rows: &[SlurmRow], has_headings: bool) -> Result<(), CliError> {
        self.print(&[], has_headings)?;
        rows.iter().try_for_each(|row| {
            print_line(&self.format_line(&|column| Ok(row.get(column.heading).cloned().unwrap_or_default()))?)
        })
    }

    fn format_line(&self, text_of: &CellText<'_, T>) -> Result<String, ClientError> {
        let mut line = self.before.clone();
        for column in &self.columns {
            let text = text_of(column)?;
            let width = usize::from(column.width.unsigned_abs());
            line += &match column.width {
                0 => text,
                // Formats are written for Slurm's shorter IDs, and a cut ID would name another job.
                _ if column.heading == "JOBID"
                    && text.len() > width
                    && text.starts_with(|c: char| c.is_ascii_digit()) =>
                {
                    text
                }
                _ if self.is_ruled && text.chars().count() > width => format!("{text:.0$}+", width - 1),
                ..0 => format!("{text:<width$.width$}"),
                _ => format!("{text:>width$.width$}"),
            };
            line += &column.after;
        }
        Ok(line)
    }
}

type CellText<'a, T> = dyn Fn(&SlurmColumn<T>) -> Result<String, ClientError> + 'a;

#[cfg(test)]
mod tests {
    use super::*;

    const FIELDS: &[CodedField<()>] =
        &[("i", "JobID", "JOBID", |()| Ok("1".to_owned())), ("j", "Name", "NAME", |()| Ok("run".to_owned()))];

    /// The expected lines are those of Slurm 22.05.
    #[test]
    fn slurm_format_strings_parse_field_widths_and_separators() {
        let format = |table: Result<SlurmColumns<()>, CliError>| {
            table.unwrap().format_line(&|column| (column.value)(&())).unwrap()
        };
        assert_eq!(
            format(SlurmColumns::parse_codes(FIELDS, r#""%i" %% %5j|%.5j|%.2j%"#)),
            r#""1" % run  |  run|ru"#
        );
        let line = format(SlurmColumns::parse_names(FIELDS, "jobid,name:.8,name:2|,name:"));
        assert_eq!(line, "1                        runru|run");
    }
}
