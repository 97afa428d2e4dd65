//! `tidegate run stacks` prints the stack traces of a run's Python processes.

use anyhow::anyhow;
use clap::Args;
use tidegate_api::{RunDetails, RunSummary, StackGroup};
use tidegate_client::Client;
use tidegate_console::array_index::resolve_element;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::printable::one_line;
use tidegate_console::table::between;
use tidegate_spec::ArrayIndices;
use tidegate_types::action::in_workspace;

#[derive(Debug, Args)]
pub(crate) struct RunStacksArgs {
    /// Name of the run
    pub(super) name: String,
    /// Only show this array element or instance
    #[arg(long, value_name = "N", alias = "instance")]
    element: Option<u32>,
    /// Show the stacks that were saved when this attempt stalled
    #[arg(long, value_name = "N")]
    attempt: Option<u32>,
    /// Also show other threads, launchers and data loaders
    #[arg(long)]
    all: bool,
}

impl RunStacksArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let stacks = client.run_stacks(
            &self.name,
            resolve_element(client, &self.name, self.element)?,
            self.attempt,
        )?;
        let problems: Vec<_> = stacks.problems.iter().map(|problem| one_line(problem)).collect();
        if stacks.groups.is_empty() {
            return Err(anyhow!("there are no stacks of run {}: {}", self.name, problems.join("\n")).into());
        }
        if let Some(taken) = stacks.taken_at.as_ref().filter(|_| stacks.of_stall) {
            note(format_args!(
                "these stacks were taken when attempt {} stalled, at {}",
                stacks.attempt, taken.0
            ));
        }
        if let Some(process) = stacks.groups[0].processes.first().filter(|_| self.element.is_none()) {
            let details = client.run(&self.name, None)?;
            if let Some(index) = array_index(&details, process.element) {
                note(format_args!("this is element {index}; --element chooses another"));
            }
        }
        format.print(&stacks, |stacks| {
            let with_helpers = self.all || stacks.groups.iter().all(|group| group.helper);
            let shown = stacks.groups.iter().filter(|group| with_helpers || !group.helper);
            let mut paragraphs: Vec<String> = shown.map(|group| paragraph(group, self.all)).collect();
            if paragraphs.len() < stacks.groups.len() {
                paragraphs
                    .push("--all also shows helper processes, such as launchers and data loaders".to_owned());
            }
            paragraphs.join("\n\n")
        })?;
        problems.iter().for_each(|problem| note(format_args!("warning: {problem}")));
        Ok(())
    }
}

/// Returns the user-facing index of `element`, or `None` if the run is not an array.
fn array_index(details: &RunDetails, element: u32) -> Option<u32> {
    (details.summary.count > 1 && details.gang.is_none())
        .then(|| ArrayIndices::of_job(&details.job).index(element))
}

fn paragraph(group: &StackGroup, all_threads: bool) -> String {
    let mut lines = vec![group.title.clone()];
    let shown = if all_threads { group.threads.len() } else { 1 };
    for (position, thread) in group.threads.iter().enumerate().take(shown) {
        if position > 0 {
            lines.push(format!("  thread {}", thread.name));
        }
        lines.extend(
            thread
                .frames
                .iter()
                .map(|frame| format!("    {} ({}:{})", frame.function, frame.file, frame.line)),
        );
    }
    lines.iter().map(|line| one_line(line)).collect::<Vec<_>>().join("\n")
}

/// Returns a sentence that states how long `run` has been stalled and how to find out where, or `None` if the run is
/// not stalled.
pub(super) fn stall_sentence(run: &RunSummary) -> Option<String> {
    describe_stall(run, None)
}

/// Describes the run's current stall, or else the last stall of the element being shown.
pub(super) fn stall_line(details: &RunDetails) -> Option<String> {
    let index = stalled_element(&details.summary).and_then(|element| array_index(details, element));
    describe_stall(&details.summary, index).or_else(|| past_stall(details))
}

/// Returns the element of the array `run` that has been stalled longest, if any.
pub(super) fn stalled_element(run: &RunSummary) -> Option<u32> {
    run.stall.as_ref().filter(|stall| stall.run == run.name)?.element
}

fn describe_stall(run: &RunSummary, index: Option<u32>) -> Option<String> {
    let stall = run.stall.as_ref()?;
    let part = match index {
        Some(index) => format!("element {index} of "),
        None if stall.element.is_some() => "an element of ".to_owned(),
        None => String::new(),
    };
    let time = between(Some(&stall.since), None);
    let text = format!(
        "{part}run {0} has made no progress for {time}; `tidegate run stacks {0}` shows where it is",
        stall.run
    );
    Some(in_workspace(&text, &run.workspace))
}

/// Returns a hint on how to show the stacks of the last attempt that stalled and has ended, if there is one.
fn past_stall(details: &RunDetails) -> Option<String> {
    let run = &details.summary;
    let attempt = details.attempts.iter().rfind(|attempt| attempt.has_stacks)?.attempt;
    let element =
        array_index(details, details.element).map(|index| format!(" --element {index}")).unwrap_or_default();
    let text = format!(
        "in attempt {attempt}; `tidegate run stacks {}{element} --attempt {attempt}` shows where",
        run.name
    );
    Some(in_workspace(&text, &run.workspace))
}
