//! Runs a command inside a run, forwards its input and output, and obtains its exit code.

mod conversation;
mod part;
mod streams;
mod terminal;

use self::conversation::Conversation;
use self::streams::{reader, spawn_writer};
use crate::error::CliError;
use crate::output::ConsoleWriter;
use std::io::{self, Read, Write};
use tidegate_api::{ExecStart, ExecTerminal};
use tidegate_client::Client;
use tidegate_os::env_vars;
use tokio::runtime;

pub use self::part::PartOptions;
#[cfg(windows)]
pub use self::terminal::enable_escape_codes;
pub(crate) use self::terminal::terminal_size;
pub use self::terminal::{RawTerminal, is_in_background};

/// The run that a command is started in.
pub struct EnteredRun<'a> {
    pub name: &'a str,
    /// The index of an array element, or the number of an instance.
    pub element: Option<u32>,
}

/// The standard input, output and error of a command inside a run.
pub struct CommandStreams {
    pub input: Box<dyn Read + Send>,
    pub stdout: Box<dyn Write + Send>,
    pub stderr: Box<dyn Write + Send>,
    /// Whether to print the reason if the command is terminated.
    pub reports_end: bool,
}

/// How this process handles signals while a command executes inside a run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LocalSignals {
    /// Ctrl-C and changes of the terminal size are forwarded to the command.
    ForCommand,
    /// Ctrl-Z does not suspend this process, because it carries a connection for another program that must stay open.
    KeepConnection,
    Default,
}

/// Starts a command inside a run, and returns its exit code.
pub fn exec(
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
pub fn terminal_here() -> ExecTerminal {
    let name = std::env::var(env_vars::TERM).ok().filter(|name| !name.is_empty());
    ExecTerminal { name: name.unwrap_or_else(|| "xterm".to_owned()), size: terminal_size() }
}

/// Converts the exit code of the command inside the run to a result that makes this process exit with the same code.
pub fn exit_with(code: i32) -> Result<(), CliError> {
    match code {
        0 => Ok(()),
        // Exit codes have only eight bits.
        code => Err(CliError::Command(u8::try_from(code).unwrap_or(u8::MAX - 1))),
    }
}

impl CommandStreams {
    /// Returns the standard streams of this process.
    pub fn own() -> CommandStreams {
        CommandStreams {
            input: Box::new(io::stdin()),
            stdout: Box::new(ConsoleWriter::new(io::stdout())),
            stderr: Box::new(ConsoleWriter::new(io::stderr())),
            reports_end: true,
        }
    }
}
