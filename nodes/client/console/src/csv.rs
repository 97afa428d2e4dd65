//! Prints CSV, escaping text from users so that a spreadsheet never treats it as a formula.

use crate::error::CliError;
use crate::output::{self, OutputFormat};
use crate::printable;
use std::io::{self, IsTerminal};
use tidegate_types::csv::cell as csv_cell;

/// Prints `rows` as CSV on standard output. Successive calls continue the same table.
pub fn print_csv(format: OutputFormat, rows: impl IntoIterator<Item = Vec<String>>) -> Result<(), CliError> {
    format.require_text("--csv is another format; leave one of them out")?;
    // Do not escape numbers: a negative number starts like a spreadsheet formula, but must stay a number.
    let cell = |text: String| if text.parse::<f64>().is_ok() { text } else { csv_cell(&text) };
    let line = |row: Vec<String>| row.into_iter().map(cell).collect::<Vec<_>>().join(",") + "\n";
    let text: String = rows.into_iter().map(line).collect();
    let text = if io::stdout().is_terminal() { printable::lines(&text) } else { text.as_str().into() };
    output::write_bytes(text.as_bytes(), &mut io::stdout().lock())
}
