//! `tidegate tensorboard` starts the real TensorBoard on a temporary folder, and keeps writing what runs log into it.

mod other_events;
mod scalars;

pub use other_events::send_events;

use self::{other_events::OtherEvents, scalars::ScalarWriter};
use anyhow::{Context as _, anyhow};
use clap::Args;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Component, Path, PathBuf};
use std::thread;
use std::time::Duration;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::run_names::{NameUse, resolve_tracked_name};
use tidegate_console::signals::{EventListener, ProcessEvent};
use tidegate_os::search_path::find_program;
use tidegate_store::event_files::version_record;

const POLL_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub(crate) struct TensorBoardArgs {
    /// Names of runs, or IDs of MLflow runs
    #[arg(value_name = "RUN", required = true)]
    runs: Vec<String>,
    /// Port of TensorBoard [default: the first free one from 6006]
    #[arg(long)]
    port: Option<u16>,
    /// Extra options for TensorBoard
    #[arg(last = true, value_name = "OPTION")]
    options: Vec<String>,
}

impl TensorBoardArgs {
    pub(crate) fn run(mut self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        format.require_text("TensorBoard prints its own messages; leave this option out")?;
        let program = find_program(&["tensorboard"]).ok_or_else(|| {
            CliError::Usage(
                "the program `tensorboard` is not in PATH; install it with `pip install tensorboard`"
                    .to_owned(),
            )
        })?;
        let client = global.client()?;
        self.runs.iter_mut().try_for_each(|name| resolve_tracked_name(&client, name, NameUse::Read))?;
        self.runs.sort();
        self.runs.dedup();
        let temporary = tidegate_os::permissions::create_temporary_directory("tidegate-tensorboard-")
            .context("cannot make a temporary folder")?;
        let folder = temporary.path().to_owned();
        let shown = self.follow(&client, &folder).and_then(|()| Ok(self.show(&program, &folder)?));
        if let Err(error) = temporary.close() {
            note(format_args!("cannot delete {}: {error}", folder.display()));
        }
        shown
    }

    /// Writes the metrics that the runs have logged so far, and spawns threads that write later ones.
    fn follow(&self, client: &Client, folder: &Path) -> Result<(), CliError> {
        let mut writers = Vec::new();
        for name in &self.runs {
            note(format_args!("reading the metrics of {name}"));
            let mut writer = ScalarWriter::new(client, name, folder)?;
            writer.update()?;
            writers.push(writer);
        }
        for mut writer in writers {
            let name = writer.name.clone();
            if writer.is_job {
                let mut events = OtherEvents::new(client, &name, folder);
                let name = name.clone();
                thread::spawn(move || {
                    repeat(&format!("images and histograms of {name}"), || events.update())
                });
            }
            thread::spawn(move || repeat(&format!("metrics of {name}"), || writer.update()));
        }
        Ok(())
    }

    fn show(&self, program: &Path, folder: &Path) -> anyhow::Result<()> {
        let mut command = tokio::process::Command::new(program);
        // By default, TensorBoard keeps 1,000 points per chart, including in exports. Its help says that 0 keeps all
        // points, but 0 shows none.
        command.args(["--samples_per_plugin", "scalars=100000000", "--logdir"]).arg(folder);
        command.args(self.port.map(|port| format!("--port={port}"))).args(&self.options);
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let mut interrupt = EventListener::new(ProcessEvent::Interrupt)?;
            let mut terminate = EventListener::new(ProcessEvent::Terminate)?;
            let mut hangup = EventListener::new(ProcessEvent::Hangup)?;
            let mut board = command.spawn().with_context(|| format!("cannot start {}", program.display()))?;
            tokio::select! {
                biased;
                () = interrupt.wait() => {}
                () = terminate.wait() => {}
                () = hangup.wait() => {}
                status = board.wait() => {
                    let status = status?;
                    return if status.success() { Ok(()) } else { Err(anyhow!("TensorBoard has ended with {status}")) };
                }
            }
            Ok(board.kill().await?)
        })
    }
}

/// Calls `update` periodically until it returns `true`. Prints only the first error of each series of failures.
fn repeat(what: &str, mut update: impl FnMut() -> Result<bool, CliError>) {
    let mut is_failing = false;
    loop {
        let updated = update();
        match &updated {
            Ok(true) => return,
            Err(error) if !is_failing => note(format_args!("cannot read the {what} now: {error}")),
            Ok(false) | Err(_) => {}
        }
        is_failing = updated.is_err();
        thread::sleep(POLL_INTERVAL);
    }
}

/// Appends `records` to the event file of the TensorBoard run `name`. The path cannot escape `folder`, whatever `name`
/// is.
fn append(folder: &Path, name: &Path, records: &[u8]) -> io::Result<()> {
    let parts = name.components().filter(|part| matches!(part, Component::Normal(_)));
    let mut place = PathBuf::from(folder);
    for part in parts {
        place.push(part);
        match fs::create_dir(&place) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    let mut file =
        OpenOptions::new().append(true).create(true).open(place.join("events.out.tfevents.0.tidegate"))?;
    let version = if file.metadata()?.len() == 0 { version_record() } else { Vec::new() };
    // Use a single write, since two threads may append to the file.
    file.write_all(&[&version, records].concat())
}
