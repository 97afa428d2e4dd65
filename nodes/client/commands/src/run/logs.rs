//! `tidegate run logs` prints logs.

use clap::{Args, ValueEnum};
use tidegate_api::ChildView;
use tidegate_client::{Client, LogAttempts, RunOutputStream};
use tidegate_console::array_index::resolve_element;
use tidegate_console::error::CliError;
use tidegate_console::follow::steps;
use tidegate_console::interrupt;
use tidegate_console::log::{self, LogTarget};
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::reader_watch::exit_with_reader;
use tidegate_spec::ArrayIndices;

#[derive(Debug, Args)]
pub(crate) struct RunLogsArgs {
    /// Name of the run
    pub(super) name: String,
    /// Keep printing new output until the run ends
    #[arg(short, long, alias = "stream")]
    follow: bool,
    /// Index of the array element or instance [default: the first]
    #[arg(long, value_name = "N", alias = "instance")]
    element: Option<u32>,
    /// Print the logs of all elements or instances, one after the other
    #[arg(short, long, alias = "all-elements", conflicts_with_all = ["element", "rank", "attempt"])]
    all: bool,
    /// Begin each line with the index of its element
    #[arg(long, requires = "all")]
    prefix: bool,
    /// Only print the output of the process with this rank
    #[arg(long, value_name = "N", conflicts_with = "element")]
    rank: Option<u32>,
    /// Number of an attempt, as in `tidegate run show` [default: the latest]
    #[arg(long, value_name = "N", conflicts_with = "follow")]
    attempt: Option<u32>,
    /// Only print the last lines of each output stream
    #[arg(long, value_name = "N", short_alias = 'n')]
    tail: Option<usize>,
    /// Only print this output stream
    #[arg(long, value_enum, value_name = "STREAM")]
    only: Option<StreamArg>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum StreamArg {
    /// The standard output
    Stdout,
    /// The standard error
    Stderr,
}

impl RunLogsArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        format.require_text(
            "a log is printed as the run has written it; leave this option out, or use `tidegate run show` for JSON",
        )?;
        if self.follow {
            let printed = if self.only == Some(StreamArg::Stderr) {
                RunOutputStream::Stderr
            } else {
                RunOutputStream::Stdout
            };
            exit_with_reader(printed);
            interrupt::detach_with(format!(
                "the run continues; use `tidegate run logs -f {}{}` to follow it again",
                self.name,
                client.workspace_option()
            ))?;
        }
        let attempts = self.attempt.map_or(LogAttempts::Latest, LogAttempts::Only);
        let target = LogTarget {
            name: &self.name,
            element: resolve_element(client, &self.name, self.element)?,
            rank: None,
            attempts,
            tail: self.tail,
            label: None,
        };
        if steps::is_pipeline(client, &self.name) {
            return self.print_steps(client, target);
        }
        if self.all {
            return self.print_all(client, target);
        }
        let target = self.rank.map_or(Ok(target), |rank| log::resolve_rank_log(client, target, rank))?;
        log::note_other_logs(client, target)?;
        self.print(client, target)
    }

    fn print_all(&self, client: &Client, target: LogTarget<'_>) -> Result<(), CliError> {
        let run = client.run(&self.name, None)?;
        let count = run.summary.count;
        let may_wait = self.follow && !run.summary.state.is_over();
        let elements = if may_wait || count == 1 || run.gang.is_some() {
            (0..count).collect()
        } else {
            client.attempted_elements(&self.name)?
        };
        if elements.len() < count as usize {
            note(format_args!(
                "{} of {count} elements have started, and the others have no log",
                elements.len()
            ));
        }

        let indices = ArrayIndices::of_job(&run.job);
        elements.into_iter().try_for_each(|element| {
            let label = self.prefix.then(|| indices.index(element).to_string());
            self.print(client, LogTarget { element: Some(element), label: label.as_deref(), ..target })
        })
    }

    /// Prints the logs of a pipeline's steps, since a pipeline has no log of its own.
    fn print_steps(&self, client: &Client, target: LogTarget<'_>) -> Result<(), CliError> {
        if self.attempt.or(self.rank).or(self.element).is_some() {
            let name = &self.name;
            return Err(CliError::Usage(format!(
                "run {name} has no log of its own; for an attempt, a rank or an element, name a run that `tidegate run show {name}` lists"
            )));
        }
        let print = |child: &ChildView, label: &str| {
            child
                .name
                .iter()
                .try_for_each(|name| self.print(client, LogTarget { name, label: Some(label), ..target }))
        };
        if self.follow {
            return steps::wait(client, &self.name, Some(&print)).map(drop);
        }
        let tree = client.run_tree(&self.name)?;
        let has_log = |child: &&ChildView| child.pool.is_some() || child.reused_from.is_some();
        tree.iter().filter(has_log).try_for_each(|child| print(child, steps::label(child)))
    }

    fn print(&self, client: &Client, target: LogTarget<'_>) -> Result<(), CliError> {
        match self.only {
            None => log::print_both(client, target, self.follow),
            Some(StreamArg::Stdout) => log::print_log(client, target, RunOutputStream::Stdout, self.follow),
            Some(StreamArg::Stderr) => log::print_log(client, target, RunOutputStream::Stderr, self.follow),
        }
    }
}
