//! Inspects the target column of a local file, to infer the task and to catch a misspelt name before anything is
//! uploaded.
//!
//! The authoritative interpretation of the rows is that of the reader on the nodes,
//! `nodes/control/programs/python/tidegate_tables.py`.

use anyhow::Context as _;
use csv::StringRecord;
use encoding_rs::Encoding;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::Read;
use std::path::Path;
use tidegate_console::error::CliError;
use tidegate_os::text::{self, TextExtent};
use tidegate_spec::nearest;

/// The maximum number of bytes that are read from a file to infer the task.
const HEAD_BYTES: u64 = 4 << 20;
/// The number of leading rows that are searched for the header, which may come after a title.
const HEADER_ROWS: usize = 50;
/// The maximum number of distinct integers in a target column that are treated as classes. With more, they are treated
/// as amounts.
const MAX_CLASSES: usize = 20;
const MISSING: [&str; 10] = ["", "?", "-", "–", "—", "na", "n/a", "nan", "null", "none"];

/// Parses the value of `--encoding`.
pub(super) fn parse_encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("name an encoding such as windows-1252, shift_jis or utf-16le")
}

/// Returns the first values of the column `target`, or `None` if `file` is not a local delimited file.
///
/// Rejects what every trial would reject: a file without rows, and a missing column, whether it is `target` or one that
/// the options in `others` name.
pub(super) fn read_values(
    file: &Path,
    encoding: &'static Encoding,
    target: &str,
    others: &[(&str, &[String])],
) -> Result<Option<Vec<String>>, CliError> {
    let is_delimited = file
        .extension()
        .is_some_and(|ending| ["csv", "tsv", "txt"].iter().any(|known| ending.eq_ignore_ascii_case(known)));
    if !is_delimited || file.to_string_lossy().contains(':') {
        return Ok(None);
    }
    let mut head = Vec::new();
    let read = std::fs::File::open(file).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head));
    read.with_context(|| format!("cannot read {}", file.display()))?;
    let text = text::decode_as(&head, encoding, TextExtent::Head).map_err(|error| {
        CliError::Usage(format!(
            "{}: {error}, or name its encoding, as in `--encoding windows-1252` or `--encoding utf-16le`",
            file.display()
        ))
    })?;
    let refuse = |what: &str| CliError::Usage(format!("{} {what}", file.display()));
    let mut rows = table(&text, target).into_iter();
    let header = rows.next().ok_or_else(|| refuse("is empty; name a file with rows to learn from"))?;
    let position = |option: &str, column: &str| {
        header.iter().position(|name| name == column.trim()).ok_or_else(|| {
            let advice = nearest(column, header.iter())
                .map_or("name one of them".to_owned(), |near| format!("did you mean `{near}`?"));
            let known = header.iter().take(30).collect::<Vec<_>>().join(", ");
            refuse(&format!("has no column `{column}` for {option}. Its header has {known}; {advice}"))
        })
    };
    let at = position("--target", target)?;
    for (option, columns) in others {
        columns.iter().try_for_each(|column| position(option, column).map(drop))?;
    }
    let values: Vec<String> = rows.filter_map(|row| row.get(at).map(str::to_owned)).collect();
    if values.is_empty() {
        return Err(refuse("has no rows below its header; name a file with rows to learn from"));
    }
    Ok(Some(values))
}

/// Parses `text` and returns its rows, starting with the header. The header is the widest row that contains `target`,
/// or else the first row with several cells.
fn table(text: &str, target: &str) -> Vec<StringRecord> {
    let rows = |delimiter: u8, limit: usize| {
        // Remove the space before an opening quote, because the CSV parser recognizes a quote only at the very start of
        // a cell.
        let separator = char::from(delimiter);
        let text = text.replace(&format!("{separator} \""), &format!("{separator}\""));
        let mut options = csv::ReaderBuilder::new();
        options.delimiter(delimiter).has_headers(false).flexible(true).trim(csv::Trim::All);
        Vec::from_iter(options.from_reader(text.as_bytes()).into_records().flatten().take(limit))
    };
    let mut headers = Vec::new();
    for delimiter in *b",|\t;" {
        for (at, row) in rows(delimiter, HEADER_ROWS).iter().enumerate() {
            let width = row.iter().filter(|name| !name.is_empty()).count();
            let with_target = row.iter().any(|name| name == target.trim()).then_some(width);
            headers.push(((with_target, width.min(2), Reverse(at), width), delimiter, at));
        }
    }
    let best = headers.into_iter().max_by_key(|(rank, ..)| *rank);
    best.map(|(_, delimiter, at)| rows(delimiter, usize::MAX).split_off(at)).unwrap_or_default()
}

/// Infers the AutoML task from the values of the target column. Returns the task, and a description of the values that
/// justifies it.
pub(super) fn task(values: &[String]) -> (&'static str, String) {
    let is_gap = |text: &str| {
        MISSING.contains(&&*text.to_lowercase())
            || text.starts_with('#') && (text.ends_with(['!', '?', '#']) || text == "#N/A")
    };
    let values: Vec<&str> = values.iter().map(String::as_str).filter(|text| !is_gap(text)).collect();
    let is_number = |text: &&str| text.replace(['.', ','], "").parse::<f64>().is_ok();
    let is_whole =
        |text: &&str| text.replace(',', ".").parse::<f64>().is_ok_and(|number| number.fract() == 0.0);
    let different = values.iter().collect::<BTreeSet<_>>().len();
    let are_few = different <= MAX_CLASSES.min(values.len() / 4);
    let text_count = values.iter().filter(|text| !is_number(text) && !is_amount(text)).count();
    if are_few && values.iter().all(is_whole) {
        ("classification", format!("only {different} whole numbers"))
    } else if values.iter().all(is_number) || !are_few && text_count <= (values.len() / 20).max(1) {
        ("regression", "amounts".to_owned())
    } else {
        ("classification", "text".to_owned())
    }
}

/// Returns `true` if `text` is a formatted amount, such as `$1,200`, `(3.5)` or `1 200 kg`.
fn is_amount(text: &str) -> bool {
    let text =
        ["USD", "EUR", "GBP", "CHF", "R$"].iter().find_map(|name| text.strip_prefix(name)).unwrap_or(text);
    let figure = text
        .trim_start_matches(|c: char| !c.is_alphanumeric())
        .trim_end_matches(|c: char| !c.is_ascii_digit());
    !figure.is_empty()
        && figure.chars().all(|c| c.is_ascii_digit() || c.is_whitespace() || ".,'’".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_header_is_found_in_spreadsheet_dialects() {
        for file in
            ["größe\t€\r\n1\t2\r\n", "größe, \"€\"\n1, 2\n", "sep=;\nPrices, by size;\n;\ngröße;€\n1;2\n"]
        {
            assert_eq!(table(file, "€"), [vec!["größe", "€"], vec!["1", "2"]]);
        }
    }

    #[test]
    fn numeric_target_with_units_or_a_few_bad_cells_is_regression() {
        let with_errors = |cell: fn(u32) -> String| {
            task(&Vec::from_iter((100..140).map(cell).chain(["#DIV/0!".to_owned(), "ask".to_owned()]))).0
        };
        assert_eq!(with_errors(|row| format!("{row}.5")), "regression");
        assert_eq!(with_errors(|row| format!("$1 {row}")), "regression");
        assert_eq!(with_errors(|row| format!("{} stars", row % 5)), "classification");
        assert_eq!(with_errors(|row| format!("c{row}")), "classification");
    }
}
