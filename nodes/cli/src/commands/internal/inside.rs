//! `tidegate inside` contains the helper commands that a node starts inside a run on behalf of the users who enter the
//! run.

use anyhow::Context as _;
use clap::Subcommand;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use tidegate_client::new_key;
use tidegate_commands::tensorboard::send_events;
use tidegate_console::copy::{pack, unpack};
use tidegate_console::error::CliError;
use tidegate_console::file_list::{DirectoryDepth, list_in_run, locate_in_run};
use tidegate_launch::enter;

#[derive(Debug, Subcommand)]
pub(crate) enum InsideCommand {
    /// Enter a run and start the command that the node's agent requests
    Enter,
    /// Serve SSH on standard input and output
    Ssh,
    /// Serve SFTP on standard input and output
    Sftp,
    /// Write a file or folder to standard output
    Pack { path: PathBuf },
    /// Write the entries of a folder to standard output, as JSON
    List {
        path: String,
        /// Also list its subfolders
        #[arg(long)]
        recursive: bool,
    },
    /// Write the content of a file to standard output
    Read { path: PathBuf },
    /// Read a file or folder from standard input
    Unpack { target: PathBuf, name: PathBuf },
    /// Write the images, histograms and graphs of TensorBoard's event files to standard output, as they appear
    Events,
    /// Start a model server, and forward its endpoint's requests to it
    Serve {
        /// Server command [default: the image's entry point]
        #[arg(last = true)]
        command: Vec<String>,
    },
    /// Keep a run alive as an interactive session, whose files are in its checkpoint directory
    Session {
        /// Start JupyterLab, for the run's owner to open in the portal
        #[arg(long)]
        jupyter: bool,
        /// End the session when nobody has used it for this long, such as `1h`
        #[arg(long, value_name = "SPAN", value_parser = tidegate_console::duration::parse_duration_arg)]
        idle_timeout: Option<std::time::Duration>,
    },
    /// Attach this terminal to a shell of the session, which keeps running when the terminal closes
    Shell {
        /// The name under which to find the shell again. A new name gets a shell that nobody is attached to, or a new one
        #[arg(default_value = "default")]
        name: String,
    },
    /// Start a service, given as JSON, and write its address to standard output
    Service { service: String },
    /// Connect standard input and output to a port
    Connect { port: u16 },
}

impl InsideCommand {
    pub(crate) fn run(self) -> Result<(), CliError> {
        let done = match &self {
            InsideCommand::Enter => enter::enter().context("cannot enter the run"),
            InsideCommand::Serve { command } => {
                tidegate_launch::serve::supervise(command.clone()).map_err(Into::into)
            }
            InsideCommand::Session { jupyter, idle_timeout } => {
                tidegate_launch::serve::run_session(*jupyter, *idle_timeout).map_err(Into::into)
            }
            InsideCommand::Shell { name } => match tidegate_launch::serve::attach_shell(name) {
                Ok(0) => Ok(()),
                Ok(code) => return Err(CliError::Command(code)),
                Err(error) => Err(error).context("cannot attach to a shell of the session"),
            },
            InsideCommand::Ssh => enter::ssh::serve().context("the SSH connection broke"),
            InsideCommand::Sftp => enter::sftp::serve().context("the SFTP connection broke"),
            InsideCommand::Events => send_events(io::stdout().lock()).context("cannot send the event files"),
            InsideCommand::Service { service } => start_service(service),
            InsideCommand::Connect { port } => enter::service::connect(*port).map_err(Into::into),
            InsideCommand::Pack { path } => pack(&locate_in_run(path), io::stdout().lock())
                .with_context(|| format!("cannot read {}", path.display())),
            InsideCommand::List { path, recursive } => send_list(path, *recursive),
            InsideCommand::Read { path } => send_content(path),
            InsideCommand::Unpack { target, name } => unpack(io::stdin().lock(), target, name)
                .with_context(|| format!("cannot write {}", target.display())),
        };
        Ok(done?)
    }
}

fn send_list(path: &str, is_recursive: bool) -> anyhow::Result<()> {
    let depth = if is_recursive { DirectoryDepth::Recursive } else { DirectoryDepth::OneLevel };
    Ok(io::stdout().write_all(&serde_json::to_vec(&list_in_run(path, depth)?)?)?)
}

fn send_content(path: &Path) -> anyhow::Result<()> {
    let place = locate_in_run(path);
    let found = place.metadata()?;
    anyhow::ensure!(found.is_file(), "{} is no regular file", path.display());
    // A log may grow as fast as it is sent.
    io::copy(&mut File::open(place)?.take(found.len()), &mut io::stdout().lock())?;
    Ok(())
}

fn start_service(service: &str) -> anyhow::Result<()> {
    let service =
        serde_json::from_str(service).context("the node's agent does not know this service; upgrade it")?;
    let report = |address: &_| writeln!(io::stdout(), "{}", serde_json::to_string(address)?);
    Ok(enter::service::serve(&service, &new_key(), report)?)
}
