//! `tidegate run exec` starts a command inside a run.

use clap::Args;
use std::io::{self, IsTerminal};
use tidegate_api::ExecStart;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::exec::{
    CommandStreams, LocalSignals, PartOptions, RawTerminal, exec, exit_with, terminal_here,
};
use tidegate_console::output::OutputFormat;

#[derive(Debug, Args)]
pub(crate) struct RunExecArgs {
    /// Name of the run
    pub(super) name: String,
    #[command(flatten)]
    part: PartOptions,
    /// Allocate a terminal for the command
    #[arg(short, long)]
    tty: bool,
    /// Ignored, for users of `docker exec -it`: input is always passed on
    #[arg(short, hide = true)]
    interactive: bool,
    /// Program and arguments; put `--` before them if the first one begins with `-` [default: a shell]
    #[arg(trailing_var_arg = true, value_name = "COMMAND")]
    command: Vec<String>,
}

impl RunExecArgs {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        format.require_text("the output of the command is printed as it is; leave this option out")?;
        let at_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
        if self.tty && !io::stdin().is_terminal() {
            return Err(CliError::Usage("-t needs a terminal as standard input; leave it out".to_owned()));
        }
        let has_terminal = self.tty || (self.command.is_empty() && at_terminal);
        let terminal = has_terminal.then(terminal_here);
        let start = ExecStart { command: self.command, tidegate: false, terminal };
        let run = self.part.of(client, &self.name)?;
        let raw = has_terminal.then(RawTerminal::begin).transpose().map_err(anyhow::Error::from)?;
        let ended = exec(client, &run, start, CommandStreams::own(), LocalSignals::ForCommand);
        // Restore the terminal from raw mode before an error is printed.
        drop(raw);
        exit_with(ended?)
    }
}
