//! Prints results on standard output and messages on standard error.

mod console;

pub(crate) use console::ConsoleWriter;

use crate::error::CliError;
use crate::printable;
use clap::ValueEnum;
use serde::Serialize;
use std::io::{self, ErrorKind, Write};
use std::sync::Mutex;
use tidegate_client::Client;
use tidegate_os::locked;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// Tables for reading in a terminal
    #[default]
    Table,
    /// JSON, as described by /openapi.json of the server
    Json,
    /// YAML with the same keys as JSON
    Yaml,
}

impl OutputFormat {
    /// Prints `value` as JSON or YAML, or as the text that `table` returns for it. Control characters in that text are
    /// escaped.
    pub fn print<T: Serialize>(self, value: &T, table: impl FnOnce(&T) -> String) -> Result<(), CliError> {
        self.print_erased(value, Box::new(|| table(value)))
    }

    /// Does the work of `print`. It is not generic, so the two serialisers are not compiled again for each type.
    fn print_erased(
        self,
        value: &dyn erased_serde::Serialize,
        table: Box<dyn FnOnce() -> String + '_>,
    ) -> Result<(), CliError> {
        let text = match self {
            OutputFormat::Table => printable::lines(&table()).into_owned(),
            OutputFormat::Json => serde_json::to_string_pretty(value).map_err(anyhow::Error::from)?,
            OutputFormat::Yaml => serde_saphyr::to_string(&value).map_err(anyhow::Error::from)?,
        };
        print_line(text.trim_end())
    }

    /// Calls `delete` for each of `names`, continuing after a refusal, and prints the deleted names if the format is
    /// JSON or YAML. The first error determines the exit code. Hints in errors name the workspace of `client`.
    pub fn delete_each(
        self,
        names: &[String],
        client: Option<&Client>,
        mut delete: impl FnMut(&str) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        self.delete_each_resolved(names, client, |name| delete(name.as_str()).map(|()| name.clone()))
    }

    /// Deletes each of `names` like `delete_each`, but `delete` returns the name to print, such as the version that an
    /// alias resolved to.
    pub fn delete_each_resolved<T>(
        self,
        names: &[T],
        client: Option<&Client>,
        delete: impl FnMut(&T) -> Result<String, CliError>,
    ) -> Result<(), CliError> {
        let (deleted, result) = try_deleting(names, client, delete);
        self.print(&serde_json::json!({"deleted": deleted}), |_| String::new())?;
        result
    }

    /// Fails if the format is JSON or YAML, for a command that only prints plain text. `reason` explains why, and what
    /// to use instead.
    pub fn require_text(self, reason: &str) -> Result<(), CliError> {
        let name = match self {
            OutputFormat::Table => return Ok(()),
            OutputFormat::Json => "json",
            OutputFormat::Yaml => "yaml",
        };
        Err(CliError::Usage(format!("-o {name}: {reason}")))
    }
}

/// Calls `delete` for each of `names`, printing each error and continuing after a refusal or a usage error. Returns
/// what was deleted, and the result of the command.
pub fn try_deleting<'a, T, D>(
    names: &'a [T],
    client: Option<&Client>,
    mut delete: impl FnMut(&'a T) -> Result<D, CliError>,
) -> (Vec<D>, Result<(), CliError>) {
    let mut deleted = Vec::new();
    let mut code = None::<u8>;
    for name in names {
        match delete(name) {
            Ok(name) => deleted.push(name),
            Err(error) => {
                error.print_in(client.and_then(Client::workspace).as_deref());
                code = code.or(Some(error.code()));
                if !matches!(error, CliError::Refused(_) | CliError::Usage(_)) {
                    break;
                }
            }
        }
    }
    (deleted, code.map_or(Ok(()), |code| Err(CliError::Reported(code))))
}

/// Prints text and a line break on standard output; nothing if the text is empty.
pub fn print_line(text: &str) -> Result<(), CliError> {
    if text.is_empty() {
        return Ok(());
    }
    write_bytes(format!("{text}\n").as_bytes(), &mut io::stdout().lock())
}

pub fn write_bytes(bytes: &[u8], to: &mut impl Write) -> Result<(), CliError> {
    match to.write_all(bytes).and_then(|()| to.flush()) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(CliError::OutputClosed),
        Err(error) => Err(anyhow::Error::from(error).context("cannot write the output").into()),
    }
}

/// The messages that wait for [`release_notes`], or `None` if messages are printed at once.
static HELD_NOTES: Mutex<Option<Vec<String>>> = Mutex::new(None);

/// Holds back all messages until [`release_notes`], for a command whose result must be its first line.
pub fn hold_notes() {
    locked(&HELD_NOTES).get_or_insert_default();
}

/// Prints the messages that were held back, and returns whether there were any.
pub fn release_notes() -> bool {
    let held = locked(&HELD_NOTES).take().unwrap_or_default();
    held.iter().for_each(note_at_once);
    !held.is_empty()
}

/// The messages of work that may have to be done again, or `None` if there is no such work.
static DRAFT_NOTES: Mutex<Option<Vec<String>>> = Mutex::new(None);

/// Collects all messages until [`publish_draft`] or [`discard_draft`].
pub fn begin_draft() {
    *locked(&DRAFT_NOTES) = Some(Vec::new());
}

pub fn publish_draft() {
    let draft = locked(&DRAFT_NOTES).take();
    for text in draft.unwrap_or_default() {
        note(text);
    }
}

pub fn discard_draft() {
    *locked(&DRAFT_NOTES) = None;
}

/// Prints a message on standard error.
pub fn note(text: impl std::fmt::Display) {
    if let Some(draft) = &mut *locked(&DRAFT_NOTES) {
        return draft.push(text.to_string());
    }
    match &mut *locked(&HELD_NOTES) {
        Some(held) => held.push(text.to_string()),
        None => note_at_once(text),
    }
}

/// Prints a message on standard error, even while others are held back.
pub fn note_at_once(text: impl std::fmt::Display) {
    // Nothing can be done if standard error is closed.
    drop(writeln!(io::stderr(), "{}", printable::lines(&text.to_string())));
}
