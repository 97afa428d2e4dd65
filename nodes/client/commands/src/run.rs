//! `tidegate run` manages runs.

mod cancel;
mod compare;
mod control;
mod copy;
pub(crate) mod download;
pub(crate) mod exec;
pub(crate) mod explain;
mod files;
mod goodput;
mod instances;
mod keep;
pub(crate) mod list;
mod logs;
mod metrics;
mod open;
mod retry;
mod saves;
pub(crate) mod show;
mod stacks;
pub(crate) mod tracked;
mod tree;
mod trials;
mod try_pattern;
mod wait;

use self::cancel::RunCancelArgs;
use self::compare::RunCompareArgs;
use self::control::{RunMoveArgs, RunNamesArgs, RunSetArgs};
use self::copy::RunCopyArgs;
use self::download::RunDownloadArgs;
use self::exec::RunExecArgs;
use self::explain::RunExplainArgs;
use self::files::{RunCatArgs, RunLsArgs};
use self::keep::RunKeepArgs;
use self::list::RunListArgs;
use self::logs::RunLogsArgs;
use self::metrics::RunMetricsArgs;
use self::open::RunOpenArgs;
use self::retry::RunRetryArgs;
use self::saves::RunSavesArgs;
use self::show::RunShowArgs;
use self::stacks::RunStacksArgs;
use self::trials::{RunBestArgs, RunTrialsArgs};
use self::wait::RunWaitArgs;
use clap::Subcommand;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;
use tidegate_console::run_names::{NameUse, resolve_name, resolve_name_with_save, resolve_tracked_name};
use tidegate_submit::RunContinueArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum RunCommand {
    /// List runs, newest first
    #[command(alias = "ps")]
    List(RunListArgs),
    /// Show the details of a run
    #[command(alias = "inspect")]
    Show(RunShowArgs),
    /// Compare the settings, results, duration and cost of runs
    Compare(RunCompareArgs),
    /// Show the metrics of runs as charts, or export every point
    Metrics(RunMetricsArgs),
    /// List the trials of a sweep or AutoML run, best first
    Trials(RunTrialsArgs),
    /// Show the best trial of a sweep, and download its outputs
    Best(RunBestArgs),
    /// Print the output of a run
    Logs(RunLogsArgs),
    /// Print the Python stacks of all ranks, to find where a run hangs
    Stacks(RunStacksArgs),
    /// List the kept saves of a run's checkpoint directory
    #[command(alias = "checkpoints")]
    Saves(RunSavesArgs),
    /// List the files of a run or of one of its saves
    Ls(RunLsArgs),
    /// Print files of a run or of one of its saves
    Cat(RunCatArgs),
    /// Start a command or a shell inside a running run
    Exec(RunExecArgs),
    /// Copy files to or from an active run
    Cp(RunCopyArgs),
    /// Open Jupyter, TensorBoard, VS Code or a port of a running run
    Open(RunOpenArgs),
    /// Cancel runs by name, or all that match a filter
    #[command(alias = "kill")]
    Cancel(RunCancelArgs),
    /// Requeue runs or array elements that failed or were cancelled
    Retry(RunRetryArgs),
    /// Continue a run from a save as a new run, with other resources or arguments
    Continue(Box<RunContinueArgs>),
    /// Keep runs in the queue until they are released
    Hold(RunNamesArgs),
    /// Release held runs
    Release(RunNamesArgs),
    /// Change the priority, time limit or other settings of a run
    Set(RunSetArgs),
    /// Explain why a run is waiting, and what would let it start
    Explain(RunExplainArgs),
    /// Download the outputs of a run
    Download(RunDownloadArgs),
    /// Wait until runs end, and exit with their result
    Wait(RunWaitArgs),
    /// Keep a run, its logs and its outputs beyond the retention period
    Keep(RunKeepArgs),
    /// Move the tracked results of runs to another experiment
    Move(RunMoveArgs),
    /// Delete ended runs now, with their logs, outputs and metrics
    Delete(RunNamesArgs),
}

impl RunCommand {
    /// Returns the run names among the command's arguments, and whether the command reads or changes those runs.
    fn names_mut(&mut self) -> (&mut [String], NameUse) {
        match self {
            RunCommand::Ls(_)
            | RunCommand::Cat(_)
            | RunCommand::Cp(_)
            | RunCommand::Retry(_)
            | RunCommand::Continue(_)
            | RunCommand::Wait(_) => (&mut [], NameUse::Read),
            RunCommand::List(list) => (list.job(), NameUse::Read),
            RunCommand::Compare(RunCompareArgs { names, .. })
            | RunCommand::Metrics(RunMetricsArgs { names, .. }) => (names, NameUse::Read),
            RunCommand::Show(RunShowArgs { name, .. })
            | RunCommand::Trials(RunTrialsArgs { name })
            | RunCommand::Best(RunBestArgs { name, .. })
            | RunCommand::Logs(RunLogsArgs { name, .. })
            | RunCommand::Saves(RunSavesArgs { name, .. })
            | RunCommand::Stacks(RunStacksArgs { name, .. })
            | RunCommand::Explain(RunExplainArgs { name, .. })
            | RunCommand::Download(RunDownloadArgs { name, .. }) => {
                (std::slice::from_mut(name), NameUse::Read)
            }
            RunCommand::Exec(RunExecArgs { name, .. })
            | RunCommand::Open(RunOpenArgs { name, .. })
            | RunCommand::Set(RunSetArgs { name, .. })
            | RunCommand::Keep(RunKeepArgs { name, .. }) => (std::slice::from_mut(name), NameUse::Change),
            RunCommand::Cancel(RunCancelArgs { names, .. })
            | RunCommand::Hold(RunNamesArgs { names })
            | RunCommand::Release(RunNamesArgs { names })
            | RunCommand::Move(RunMoveArgs { runs: RunNamesArgs { names }, .. })
            | RunCommand::Delete(RunNamesArgs { names }) => (names, NameUse::Change),
        }
    }

    pub(crate) fn run(mut self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if let RunCommand::Download(download) = &mut self {
            tidegate_console::follow::report_silent_server(client);
            if download.name.contains('@')
                && let Some(save) = resolve_name_with_save(client, &mut download.name)?
            {
                download.choose_save(save)?;
            }
        }
        let takes_tracked = matches!(
            self,
            Self::Show(_)
                | Self::Download(_)
                | Self::Compare(_)
                | Self::Metrics(_)
                | Self::Move(_)
                | Self::Delete(_)
        );
        let resolve = if takes_tracked { resolve_tracked_name } else { resolve_name };
        let (names, purpose) = self.names_mut();
        names.iter_mut().try_for_each(|name| resolve(client, name, purpose))?;
        match self {
            RunCommand::List(list) => list.run(format, client),
            RunCommand::Show(show) => show.run(format, client),
            RunCommand::Compare(compare) => compare.run(format, client),
            RunCommand::Metrics(metrics) => metrics.run(format, client),
            RunCommand::Trials(trials) => trials.run(format, client),
            RunCommand::Best(best) => best.run(format, client),
            RunCommand::Move(runs) => runs.run(format, client),
            RunCommand::Logs(logs) => logs.run(format, client),
            RunCommand::Saves(saves) => saves.run(format, client),
            RunCommand::Stacks(stacks) => stacks.run(format, client),
            RunCommand::Ls(ls) => ls.run(format, client),
            RunCommand::Cat(cat) => cat.run(format, client),
            RunCommand::Exec(exec) => exec.run(format, client),
            RunCommand::Cp(copy) => copy.run(format, client),
            RunCommand::Open(open) => open.run(format, client),
            RunCommand::Cancel(cancel) => cancel.run(format, client),
            RunCommand::Retry(retry) => retry.run(format, client),
            RunCommand::Continue(args) => args.run(format, client),
            RunCommand::Hold(runs) => runs.hold(format, client),
            RunCommand::Release(runs) => runs.release(format, client),
            RunCommand::Set(set) => set.run(format, client),
            RunCommand::Explain(explain) => explain.run(format, client),
            RunCommand::Download(download) => download.run(format, client),
            RunCommand::Wait(wait) => wait.run(format, client),
            RunCommand::Keep(keep) => keep.run(format, client),
            RunCommand::Delete(runs) => runs.delete(format, client),
        }
    }
}
