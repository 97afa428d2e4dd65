//! Formats tables, times and sizes for people.

mod fit;

use crate::printable;
use comfy_table::{ContentArrangement, Table};
use fit::TableColumn;
use std::collections::BTreeMap;
use std::io;
use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_api::{ElementCounts, Timestamp};
pub use tidegate_api::{format_count as count, format_size as size};
pub use tidegate_types::duration::span;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// The maximum width of a cell. Names of runs, pools and nodes have at most 255 characters, so programs get them
/// untruncated.
const MAX_CELL: usize = 255;
/// The minimum width to which a cell is truncated on a narrow terminal. Times and generated run names fit in it.
pub const MIN_CELL: usize = 28;
/// Spaces between columns.
const GAP: usize = 2;

/// Formats a table without borders, which is easy to process with `cut` and `grep`. On a terminal the rows are fitted
/// to its width, and a pipe gets everything.
pub fn table<const N: usize>(headings: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    table_within(headings, rows, terminal_width())
}

/// Formats a table like [`table`], with a number of columns that is known only at run time.
pub fn wide_table(headings: Vec<String>, rows: impl IntoIterator<Item = Vec<String>>) -> String {
    table_within(headings, rows, terminal_width())
}

fn terminal_width() -> Option<usize> {
    terminal_size::terminal_size_of(io::stdout()).map(|(width, _)| usize::from(width.0))
}

/// Formats a table like [`table`], but omits each of the `optional` columns whose cells are all `-`.
pub fn table_without_empty<const N: usize>(
    headings: [&str; N],
    rows: Vec<[String; N]>,
    optional: &[&str],
) -> String {
    let is_shown = |at: &usize| !optional.contains(&headings[*at]) || rows.iter().any(|row| row[*at] != "-");
    let shown: Vec<usize> = (0..N).filter(is_shown).collect();
    let rows = rows.iter().map(|row| shown.iter().map(|at| row[*at].clone()).collect());
    wide_table(shown.iter().map(|at| headings[*at].to_owned()).collect(), rows)
}

fn table_within(
    headings: impl IntoIterator<Item = impl AsRef<str>>,
    rows: impl IntoIterator<Item = impl IntoIterator<Item = String>>,
    terminal: Option<usize>,
) -> String {
    let clean = |cell: &str| cut(&printable::one_line(cell), MAX_CELL);
    let headings: Vec<String> = headings.into_iter().map(|heading| clean(heading.as_ref())).collect();
    let rows: Vec<Vec<String>> =
        rows.into_iter().map(|row| row.into_iter().map(|cell| clean(&cell)).collect()).collect();
    layout(&headings, &rows, terminal)
}

fn layout(headings: &[String], rows: &[Vec<String>], terminal: Option<usize>) -> String {
    let cells = |at: usize| rows.iter().filter_map(|row| row.get(at)).map(String::as_str).collect::<Vec<_>>();
    let columns: Vec<_> =
        headings.iter().enumerate().map(|(at, heading)| TableColumn::new(heading, &cells(at))).collect();
    let widths = match terminal {
        Some(terminal) => fit::widths(&columns, terminal),
        None => columns.iter().map(|column| Some(column.width)).collect(),
    };
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    let fitted = |row: &[String]| {
        row.iter().zip(&widths).filter_map(|(cell, width)| Some(cut(cell, (*width)?))).collect::<Vec<_>>()
    };
    table.set_header(fitted(headings));
    for row in rows {
        table.add_row(fitted(row));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, GAP as u16));
    }
    let lines = table.lines().map(|line| line.trim_end().to_owned());
    let left_out =
        columns.iter().zip(&widths).filter(|(column, width)| width.is_none() && !column.is_empty).count();
    let hint =
        (left_out > 0).then(|| format!("({} hidden; add `| cat` to see all)", count(left_out, "column")));
    lines.chain(hint).collect::<Vec<_>>().join("\n")
}

/// Truncates `text` to `width` terminal columns, ending it with `…` if anything was removed.
pub fn cut(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut used = 1;
    let fits = |c: &char| {
        used += c.width().unwrap_or(0);
        used <= width
    };
    text.chars().take_while(fits).chain(['…']).collect()
}

/// Formats `labels` as comma-separated `NAME=VALUE` pairs, the form that `--require` takes.
pub fn labels(labels: &BTreeMap<String, String>) -> String {
    labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", ")
}

/// Formats one aligned `name  value` line for each pair. Pairs without a value are left out.
pub fn pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, Option<String>)>) -> String {
    let pairs: Vec<(&str, String)> = pairs
        .into_iter()
        .filter_map(|(name, value)| Some((name, value.filter(|value| !value.is_empty())?)))
        .collect();
    let width = pairs.iter().map(|(name, _)| name.len()).max().unwrap_or(0) + 2;
    let line = |(name, value): &(&str, String)| {
        format!("{name:width$}{}", value.replace('\n', &format!("\n{:width$}", "")))
    };
    pairs.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Formats the time from `from` until `to`, or until now if `to` is `None`. Returns `-` if `from` is unknown.
pub fn between(from: Option<&Timestamp>, to: Option<&Timestamp>) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_micros() as u64);
    let micros = |moment: &Timestamp| moment.micros();
    match (from.and_then(micros), to.map_or(Some(now), micros)) {
        (Some(from), Some(to)) => span(to.saturating_sub(from) as f64 / 1e6),
        _ => "-".to_owned(),
    }
}

/// Formats how many elements of an array have ended, such as `3/10 (1 failed)`. Returns `-` for a run with a single
/// element.
pub fn elements(count: u32, elements: &ElementCounts) -> String {
    if count == 1 {
        return "-".to_owned();
    }
    let over = elements.completed + elements.failed + elements.canceled;
    match elements.failed {
        0 => format!("{over}/{count}"),
        failed => format!("{over}/{count} ({failed} failed)"),
    }
}

/// Formats a size in MiB, or in GiB if it is at least 1 GiB and a multiple of 512 MiB.
pub fn mib(mib: u64) -> String {
    if mib >= 1024 && mib.is_multiple_of(512) {
        format!("{} GiB", mib as f64 / 1024.0)
    } else {
        format!("{mib} MiB")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_sizes_have_units() {
        let spans = [0.25, 9.94, 10.0, 59.9, 61.0, 3660.0, 90_000.0, -1.0].map(span);
        assert_eq!(spans, ["0.2s", "9.9s", "10s", "59s", "1m01s", "1h01m", "1d01h", "0.0s"]);
        assert_eq!(
            [0, 1023, 1024, 1_500_000, 3 << 40].map(size),
            ["0 B", "1023 B", "1.0 KiB", "1.4 MiB", "3.0 TiB"]
        );
        assert_eq!([512, 1536, 14_336, 1025].map(mib), ["512 MiB", "1.5 GiB", "14 GiB", "1025 MiB"]);
        let moment = |text: &str| Timestamp(text.to_owned());
        let from = moment("2030-01-01T00:00:00.000Z");
        let to = moment("2030-01-01T00:01:30.000Z");
        assert_eq!(between(Some(&from), Some(&to)), "1m30s");
        assert_eq!(between(None, Some(&to)), "-");
    }

    #[test]
    fn cells_are_escaped_and_truncated_to_the_terminal_width() {
        let row = || ["brisk_pelican_0f3k9tq2vx".to_owned(), "x".repeat(10_000), "a\nb\x1b[2J".to_owned()];
        let shown = table_within(["NAME", "COMMAND", "POOL"], [row()], Some(80));
        let lines: Vec<&str> = shown.lines().collect();
        assert!(lines.len() == 2 && lines.iter().all(|line| line.width() <= 80), "{shown}");
        assert!(
            lines[1].starts_with("brisk_pelican_0f3k9tq2vx  xxx") && lines[1].contains("x…  "),
            "{shown}"
        );
        assert!(lines[1].ends_with("a\\nb\\u{1b}[2J"), "{shown}");
        // Without a terminal, very long cells are still truncated.
        let shown = table_within(["NAME", "COMMAND", "POOL"], [row()], None);
        assert!(shown.lines().all(|line| line.width() < 300), "{shown}");
        assert_eq!([cut("東京都", 6), cut("東京都", 5), cut("abc", 2)], ["東京都", "東京…", "a…"]);
    }

    #[test]
    fn narrow_table_hides_columns_instead_of_truncating_names() {
        let name = "n".repeat(50);
        let experiment = "e".repeat(40);
        let row =
            [name.as_str(), &experiment, "2030-01-01T00:00:00.000Z", "Running", "small"].map(str::to_owned);
        let within =
            |width| table_within(["NAME", "EXPERIMENT", "STARTED", "STATE", "POOL"], [row.clone()], width);
        let narrow = within(Some(80));
        assert!(narrow.contains(&format!("\n{name}  Running  small\n(2 columns hidden")), "{narrow}");
        assert!(within(Some(20)).contains(&name));
        assert_eq!(within(Some(200)), within(None));
    }

    #[test]
    fn tables_have_plain_columns() {
        let rows = [["a", "Running"], ["longer_name", "-"]].map(|row| row.map(str::to_owned));
        assert_eq!(
            table(["NAME", "STATE"], rows),
            "NAME         STATE\na            Running\nlonger_name  -"
        );
        let empty: [[String; 2]; 0] = [];
        assert_eq!(table(["NAME", "STATE"], empty), "NAME  STATE");
        assert_eq!(
            pairs([("a", Some("1".into())), ("long", Some("2\n3".into())), ("b", None)]),
            "a     1\nlong  2\n      3"
        );
    }
}
