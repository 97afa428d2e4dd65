//! Prints results on standard output and messages on standard error.

use crate::error::CliError;
use crate::printable;
use clap::ValueEnum;
use serde::Serialize;
use std::io::{self, ErrorKind, Write};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Tables for people
    #[default]
    Table,
    /// JSON, as described by /openapi.json of the server
    Json,
    /// YAML with the same keys as JSON
    Yaml,
}

impl OutputFormat {
    /// Prints a value as JSON or YAML, or the text that `table` makes of it. Control characters in the text become codes.
    pub(crate) fn print<T: Serialize>(
        self,
        value: &T,
        table: impl FnOnce(&T) -> String,
    ) -> Result<(), CliError> {
        let text = match self {
            OutputFormat::Table => printable::lines(&table(value)).into_owned(),
            OutputFormat::Json => serde_json::to_string_pretty(value).map_err(anyhow::Error::from)?,
            OutputFormat::Yaml => serde_saphyr::to_string(value).map_err(anyhow::Error::from)?,
        };
        line(text.trim_end())
    }

    /// Prints the result of a `delete` for programs. People have had a message for each name.
    pub(crate) fn print_deleted(self, names: &[String]) -> Result<(), CliError> {
        self.print(&serde_json::json!({"deleted": names}), |_| String::new())
    }

    /// Stops at the first name that cannot be deleted, and then prints no result.
    pub(crate) fn delete_each(
        self,
        names: &[String],
        delete: impl FnMut(&str) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        names.iter().map(String::as_str).try_for_each(delete)?;
        self.print_deleted(names)
    }

    /// Refuses JSON and YAML for a command that only prints plain text. `reason` says why, and what to use instead.
    pub(crate) fn require_text(self, reason: &str) -> Result<(), CliError> {
        let name = match self {
            OutputFormat::Table => return Ok(()),
            OutputFormat::Json => "json",
            OutputFormat::Yaml => "yaml",
        };
        Err(CliError::Usage(format!("-o {name}: {reason}")))
    }
}

/// Prints text and a line break on standard output; nothing if the text is empty.
pub(crate) fn line(text: &str) -> Result<(), CliError> {
    if text.is_empty() {
        return Ok(());
    }
    bytes(format!("{text}\n").as_bytes(), &mut io::stdout().lock())
}

pub(crate) fn bytes(bytes: &[u8], to: &mut impl Write) -> Result<(), CliError> {
    match to.write_all(bytes).and_then(|()| to.flush()) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(CliError::OutputClosed),
        Err(error) => Err(anyhow::Error::from(error).context("cannot write the output").into()),
    }
}

/// Prints a message on standard error.
pub(crate) fn note(text: impl std::fmt::Display) {
    // Nothing can be done if standard error is closed.
    drop(writeln!(io::stderr(), "{}", printable::lines(&text.to_string())));
}
