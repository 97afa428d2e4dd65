//! Runs a command inside a run, forwards its input and output, and obtains its exit code.

mod conversation;
mod part;
mod streams;
mod terminal;

use self::conversation::Conversation;
use self::streams::{reader, spawn_writer};
use crate::error::CliError;
use std::io::{Read, Write};
use tidegate_api::{ExecStart, ExecTerminal};
use tidegate_client::Client;
use tidegate_os::env_vars;
use tokio::runtime;

pub(crate) use self::part::PartOptions;
#[cfg(windows)]
pub(crate) use self::terminal::enable_escape_codes;
pub(crate) use self::terminal::{RawTerminal, is_in_background, terminal_size};

/// The run that a command is started in.
pub(crate) struct EnteredRun<'a> {
    pub(crate) name: &'a str,
    /// The index of an array element, or the number of an instance.
    pub(crate) element: Option<u32>,
}

/// The standard input, output and error of a command inside a run.
pub(crate) struct CommandStreams {
    pub(crate) input: Box<dyn Read + Send>,
    pub(crate) stdout: Box<dyn Write + Send>,
    pub(crate) stderr: Box<dyn Write + Send>,
    /// Whether to print the reason if the command is terminated.
    pub(crate) reports_end: bool,
}

/// How this process handles signals while a command executes inside a run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LocalSignals {
    /// Ctrl-C and changes of the terminal size are forwarded to the command.
    ForCommand,
    /// Ctrl-Z does not suspend this process, because it carries a connection for another program that must stay open.
    KeepConnection,
    Default,
}

/// Starts a command inside a run, and returns its exit code.
pub(crate) fn exec(
    client: &Client,
    run: &EnteredRun<'_>,
    start: ExecStart,
    streams: CommandStreams,
    signals: LocalSignals,
) -> Result<i32, CliError> {
    // This request selects a reachable server, and fails early if the run does not exist.
    client.run_json(run.name)?;
    let runtime = runtime::Builder::new_current_thread().enable_all().build().map_err(anyhow::Error::from)?;
    let CommandStreams { input, stdout, stderr, reports_end } = streams;
    let (stdout, out) = spawn_writer(stdout);
    let (stderr, err) = spawn_writer(stderr);
    let ended = runtime.block_on(async {
        let (from, to) = client.open_exec(run.name, run.element).await?;
        let conversation = Conversation::new(run.name, stdout, stderr, reports_end);
        conversation.run(from, to, start, reader(input), signals).await
    });
    // Do not wait for the runtime's threads, which may be blocked reading input.
    runtime.shutdown_background();
    let code = ended?;
    for writing in [out, err] {
        match writing.join() {
            Ok(written) => written?,
            Err(_) => return Err(anyhow::anyhow!("a thread that writes output has panicked").into()),
        }
    }
    Ok(code)
}

/// Returns terminal settings for a remote command that match the local terminal's type and size.
pub(crate) fn terminal_here() -> ExecTerminal {
    let name = std::env::var(env_vars::TERM).ok().filter(|name| !name.is_empty());
    ExecTerminal { name: name.unwrap_or_else(|| "xterm".to_owned()), size: terminal_size() }
}
