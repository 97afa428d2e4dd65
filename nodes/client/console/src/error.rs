//! Errors of commands, and their exit codes.

pub mod json;
pub mod report;

use crate::printable;
use miette::{GraphicalReportHandler, GraphicalTheme};
use std::borrow::Cow;
use std::fmt;
use std::io::{IsTerminal, Write};
use tidegate_api::Problem;
use tidegate_client::{ClientError, ConnectFailure, ContextError, RequestKind};
use tidegate_os::env_vars;
use tidegate_spec::SpecError;
use tidegate_store::BackupError;
use tidegate_types::action::in_workspace;
use tidegate_types::ids::DEFAULT_WORKSPACE;

/// The exit code of a controller whose data folder must not be used again.
pub const DAMAGED: u8 = 1;
/// The size above which the lines of a file are not shown with its error.
const MAX_SNIPPET_BYTES: usize = 4 << 10;

/// The error of a command. The variants without a message have already been reported.
#[derive(Debug)]
pub enum CliError {
    RunFailed,
    RunCanceled,
    /// Wrong arguments or options.
    Usage(String),
    /// Errors in a job or pool file.
    Spec(Vec<SpecError>),
    /// The server refused the request.
    Refused(Box<Problem>),
    /// The server refused a key whose position in a file is known. `located` is the first finding, with that position.
    RefusedAt {
        problem: Box<Problem>,
        located: SpecError,
    },
    Unreachable(String),
    /// A change was sent, and it is not known whether it was made. `run` is the name of a run that it submits.
    InDoubt {
        text: String,
        run: Option<String>,
    },
    /// The HTTPS server is not trusted. Retrying does not help.
    Untrusted(String),
    /// The time that the user has allowed for a wait has passed.
    TimedOut(String),
    /// The command was ended with Ctrl-C.
    Interrupted,
    /// The exit code of a command inside a run.
    Command(u8),
    /// The exit code of a failed simulation, or of an error that was reported while the command continued.
    Reported(u8),
    /// The connection to a command inside a run broke, so its result is not known.
    Broken(String),
    /// An error on this machine.
    Local(anyhow::Error),
    /// The data folder of a controller has lost acknowledged data and must not be used again.
    Damaged(String),
    /// This machine is no longer a member of its cluster, so its agents must not be restarted.
    LeftCluster(String),
    /// The reader of standard output has closed it.
    OutputClosed,
    /// An error with a further line about its likely cause.
    Explained(Box<CliError>, String),
}

impl CliError {
    pub fn code(&self) -> u8 {
        match self {
            CliError::RunFailed => 1,
            CliError::Explained(error, _) => error.code(),
            CliError::Damaged(_) => DAMAGED,
            CliError::Command(code) | CliError::Reported(code) => *code,
            // Use 255 like `ssh`. Shells never report this code for a command killed by a signal.
            CliError::Broken(_) => 255,
            // Exit code 1 is reserved for failed runs, so that a script cannot mistake a local error for one.
            CliError::Usage(_) | CliError::Spec(_) | CliError::Local(_) => 2,
            CliError::Refused(_) | CliError::RefusedAt { .. } => 3,
            CliError::Unreachable(_) | CliError::Untrusted(_) => 4,
            CliError::RunCanceled => 5,
            // The systemd unit `tidegate-worker.service` relies on this exit code.
            CliError::LeftCluster(_) => 6,
            CliError::InDoubt { .. } => 7,
            // The program `timeout` has the same exit code.
            CliError::TimedOut(_) => 124,
            // As in shells: 128 plus the number of the signal, SIGINT or SIGPIPE.
            CliError::Interrupted => 130,
            CliError::OutputClosed => 141,
        }
    }

    /// Returns the server's error response, or `None` if this error is not a refusal by the server.
    pub fn refusal(&self) -> Option<&Problem> {
        match self {
            CliError::Refused(problem) | CliError::RefusedAt { problem, .. } => Some(problem),
            CliError::Explained(error, _) => error.refusal(),
            _ => None,
        }
    }

    /// Returns the name of the run that may or may not have been submitted.
    pub(crate) fn run_in_doubt(&self) -> Option<&str> {
        if let CliError::InDoubt { run, .. } = self { run.as_deref() } else { None }
    }

    /// Returns `true` if the same request may succeed when retried shortly afterwards.
    pub fn is_transient(&self) -> bool {
        matches!(self, CliError::Unreachable(_) | CliError::InDoubt { .. })
            || self.refusal().is_some_and(|problem| problem.status == 503)
    }

    /// Prints the error on standard error, unless it was already reported. Adds `workspace` to the commands that the
    /// message suggests.
    pub fn print_in(&self, workspace: Option<&str>) {
        let workspace = workspace.unwrap_or(DEFAULT_WORKSPACE);
        if json::is_requested() {
            return json::print(self, workspace);
        }
        let text = printable::shorten(&in_workspace(&self.to_string(), workspace));
        if !text.is_empty() {
            // Nothing can be done if standard error is closed.
            drop(writeln!(std::io::stderr(), "{text}"));
        }
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CliError::RunFailed
            | CliError::RunCanceled
            | CliError::Interrupted
            | CliError::OutputClosed
            | CliError::Reported(_)
            | CliError::Command(_) => Ok(()),
            CliError::Usage(text)
            | CliError::Unreachable(text)
            | CliError::InDoubt { text, .. }
            | CliError::Untrusted(text)
            | CliError::TimedOut(text)
            | CliError::Damaged(text)
            | CliError::Broken(text)
            | CliError::LeftCluster(text) => {
                write!(f, "error: {}", printable::lines(text))
            }
            // Escape line breaks, because the message may quote a name. With several findings, each gets its own line
            // instead.
            CliError::Refused(problem) if problem.findings.len() < 2 => {
                write!(f, "error: {}", printable::one_line(&problem.to_string()))
            }
            CliError::Refused(problem) => write!(f, "error: {}", printable::lines(&problem.to_string())),
            CliError::RefusedAt { problem, located } => {
                let shown = Problem { detail: located.to_string(), key: None, ..Problem::clone(problem) };
                write!(f, "{}", CliError::from(shown))
            }
            CliError::Explained(error, cause) => write!(f, "{error}\n{}", printable::one_line(cause)),
            CliError::Local(error) => write!(f, "error: {}", printable::lines(&with_causes(error))),
            CliError::Spec(errors) => {
                for (at, error) in errors.iter().enumerate() {
                    let end = if at > 0 { "\n" } else { "" };
                    write!(f, "{end}error: {}{}", printable::lines(&error.to_string()), snippet(error))?;
                }
                Ok(())
            }
        }
    }
}

/// Formats `error` with its chain of causes. A cause that is already part of the text is not repeated.
fn with_causes(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if text.is_empty() {
            text = cause;
        } else if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Renders the lines of the file that `error` points to if they are known, and otherwise the error's help text.
fn snippet(error: &SpecError) -> String {
    use miette::Diagnostic;
    if error.labels().is_none() {
        return error.help().map(|help| format!("\n  {help}")).unwrap_or_default();
    }
    let plain = render_error(error, GraphicalTheme::unicode_nocolor());
    // The message has the line and the column, which say more than a line that fills the screen.
    if plain.len() > MAX_SNIPPET_BYTES {
        return String::new();
    }
    let colour = std::io::stderr().is_terminal() && std::env::var_os(env_vars::NO_COLOR).is_none();
    match printable::lines(&plain) {
        Cow::Borrowed(_) if colour => render_error(error, GraphicalTheme::unicode()),
        // Use no colour if the file has control characters, which could not be told apart from the theme's escape
        // codes.
        text => text.into_owned(),
    }
}

fn render_error(error: &SpecError, theme: GraphicalTheme) -> String {
    let mut text = String::new();
    match GraphicalReportHandler::new_themed(theme).with_width(100).render_report(&mut text, error) {
        // Skip the lines before the snippet, which repeat the message.
        Ok(()) => match text.find('╭') {
            Some(at) => format!("\n   {}", text[at..].trim_end()),
            None => String::new(),
        },
        Err(fmt::Error) => String::new(),
    }
}

impl From<SpecError> for CliError {
    fn from(error: SpecError) -> CliError {
        CliError::Spec(vec![error])
    }
}

impl From<anyhow::Error> for CliError {
    fn from(error: anyhow::Error) -> CliError {
        CliError::Local(error)
    }
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> CliError {
        match error {
            ClientError::Refused(problem) => CliError::Refused(problem),
            ClientError::Spec(error) => error.into(),
            ClientError::Unreachable { reason: ConnectFailure::InDoubt { ref kind, .. }, .. } => {
                let run = if let RequestKind::Submission(run) = kind { run.clone() } else { None };
                CliError::InDoubt { text: error.to_string(), run }
            }
            ClientError::Unreachable { .. } => CliError::Unreachable(error.to_string()),
            ClientError::Untrusted { .. } => CliError::Untrusted(error.to_string()),
            local => CliError::Local(local.into()),
        }
    }
}

impl From<ContextError> for CliError {
    fn from(error: ContextError) -> CliError {
        CliError::Local(error.into())
    }
}

impl From<Problem> for CliError {
    fn from(problem: Problem) -> CliError {
        CliError::Refused(Box::new(problem))
    }
}

impl From<BackupError> for CliError {
    fn from(error: BackupError) -> CliError {
        match error {
            BackupError::Interrupted(_) => CliError::Unreachable(error.to_string()),
            local => CliError::Local(local.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context as _;
    use tidegate_store::{FolderTree, TreeError};

    #[test]
    fn duplicate_error_cause_is_omitted() {
        let error = FolderTree::decode(b"x")
            .map(drop)
            .map_err(|source: TreeError| tidegate_store::ScanError::Tree { folder: "code".into(), source });
        let text = with_causes(&error.context("cannot send it").unwrap_err());
        assert!(text.starts_with("cannot send it: code: not a directory"), "{text}");
        assert_eq!(text.matches("not a directory").count(), 1, "{text}");
    }
}
