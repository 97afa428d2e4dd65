//! Prints the logs of a run.

use crate::error::CliError;
use crate::failures::{part_name, processes_per_instance};
use crate::output;
use tidegate_client::{Client, LendingGuard, LogAttempts, RunOutputStream};
use tidegate_spec::ArrayIndices;

pub mod packages;
mod printer;
mod rank_filter;
use printer::LogPrinter;

/// The run, element and attempts whose log is printed.
#[derive(Debug, Clone, Copy)]
pub struct LogTarget<'a> {
    pub name: &'a str,
    /// The number of an element or an instance. `None` means 0.
    pub element: Option<u32>,
    /// The rank whose lines are printed, if the log is that of an instance with several ranks. `None` prints all lines.
    pub rank: Option<u32>,
    pub attempts: LogAttempts,
    /// The number of last lines to print from the output that already exists. `None` prints all of it.
    pub tail: Option<usize>,
    /// The prefix of each line: the index of an element, or the name of a step.
    pub label: Option<&'a str>,
}

/// Returns `target` narrowed to the log that contains the output of `rank`.
pub fn resolve_rank_log<'a>(
    client: &Client,
    target: LogTarget<'a>,
    rank: u32,
) -> Result<LogTarget<'a>, CliError> {
    let (instance, processes) = find_rank_instance(client, target.name, rank)?;
    Ok(LogTarget { element: Some(instance), rank: (processes > 1).then_some(rank), ..target })
}

/// Returns the instance that runs `rank`, and the number of processes per instance.
pub(crate) fn find_rank_instance(client: &Client, name: &str, rank: u32) -> Result<(u32, u32), CliError> {
    let run = client.run(name, None)?;
    let processes = processes_per_instance(&run);
    let instances = if run.gang.is_some() { run.max_count() } else { 1 };
    let all = processes.saturating_mul(instances);
    // For backward compatibility, the rank may select an element of an array that has one process per element.
    if rank >= all && (processes > 1 || run.max_count() == 1) {
        return Err(CliError::Usage(format!(
            "run {name} has no rank {rank}: its ranks are 0 to {}",
            all - 1
        )));
    }
    Ok((rank / processes, processes))
}

/// Prints one output stream of a run to the same stream of this process. If the connection breaks while following, it
/// continues at the same position, on this or another server.
pub fn print_log(
    client: &Client,
    target: LogTarget<'_>,
    stream: RunOutputStream,
    follow: bool,
) -> Result<(), CliError> {
    let _lending = lend_while_following(client, target, follow);
    LogPrinter::new(client, target, stream).print(follow)
}

/// Starts lending, as for any wait for a run, if the log is being followed. Returns `None` for a step, which has a
/// label, because the wait for its pipeline already lends.
fn lend_while_following(client: &Client, target: LogTarget<'_>, follow: bool) -> Option<LendingGuard> {
    if follow && target.label.is_none() { client.lend_while_waiting(target.name) } else { None }
}

/// Prints both output streams of a run. On a terminal, existing output is interleaved in the order in which the run
/// printed it.
pub fn print_both(client: &Client, target: LogTarget<'_>, follow: bool) -> Result<(), CliError> {
    // The only pipeline step that is an array, and so has other logs, is the `shards` step of a parallel job.
    if target.label.is_some_and(|step| step.rsplit('-').next() == Some("shards")) {
        note_other_logs(client, target)?;
    }
    let _lending = lend_while_following(client, target, follow);
    let [mut stdout, mut stderr] = [RunOutputStream::Stdout, RunOutputStream::Stderr]
        .map(|stream| LogPrinter::new(client, target, stream));
    printer::print_in_order([&mut stdout, &mut stderr], follow)?;
    if !follow {
        stdout.print(false)?;
        return stderr.print(false);
    }
    std::thread::scope(|scope| {
        let stderr = scope.spawn(|| stderr.print(true));
        let stdout = stdout.print(true);
        let stderr = stderr.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        stdout.and(stderr)
    })
}

/// Notes on standard error that there are other elements or earlier attempts, or that the log may be incomplete.
pub fn note_other_logs(client: &Client, target: LogTarget<'_>) -> Result<(), CliError> {
    let run = match client.run(target.name, target.element) {
        // Skip the note on a transient error. Printing the log has its own retries.
        Err(failure) if failure.is_transient() => return Ok(()),
        run => run?,
    };
    let count = run.summary.count;
    let logs = format!("tidegate run logs {}{}", target.name, client.workspace_option());
    // Omit this note for a command that has just submitted the run, which explains the wait itself.
    if run.summary.state == tidegate_api::RunState::Queued
        && run.attempts.is_empty()
        && target.attempts != LogAttempts::All
    {
        let name = target.name;
        let workspace = client.workspace_option();
        output::note(format_args!(
            "run {name} is still queued; `tidegate explain {name}{workspace}` says why"
        ));
    }
    if target.element.is_none() && count > 1 {
        let option = part_name(&run);
        let one = if run.gang.is_some() { "instance" } else { "element" };
        let first = ArrayIndices::of_job(&run.job).index(0);
        let which = if first == 0 { "0".to_owned() } else { format!("{first}, the first") };
        output::note(format_args!(
            "this is {one} {which} of {count}; use `{logs} --{option} N` for another one, or --all"
        ));
    }
    if run.element >= count && run.summary.state != tidegate_api::RunState::Queued {
        let last = run.attempts.last().map(|last| format!("was last part of attempt {}", last.attempt));
        let last = last.unwrap_or_else(|| "has not been part of any attempt".to_owned());
        output::note(format_args!("instance {} of this elastic run {last}", run.element));
    }
    if let [_, .., last] = run.attempts.as_slice()
        && target.attempts == LogAttempts::Latest
    {
        let last = last.attempt;
        let part = match (target.rank, target.element.filter(|_| run.max_count() > 1)) {
            (Some(rank), _) => format!(" --rank {rank}"),
            (None, Some(element)) => {
                format!(" --{} {}", part_name(&run), ArrayIndices::of_job(&run.job).index(element))
            }
            (None, None) => String::new(),
        };
        output::note(format_args!(
            "this is attempt {last}; use `{logs}{part} --attempt N` for an earlier one"
        ));
    }
    let shown = match target.attempts {
        LogAttempts::Only(number) => run.attempts.iter().find(|attempt| attempt.attempt == number),
        LogAttempts::Latest | LogAttempts::All => run.attempts.last(),
    };
    if let Some(shown) = shown.filter(|attempt| attempt.log_may_lack_end) {
        output::note(format_args!(
            "the log of attempt {} may lack its end: it is what had reached the controllers from node {}",
            shown.attempt, shown.node
        ));
    }
    Ok(())
}

/// Returns the offset in `text` at which the last `lines` lines start. An unterminated last line counts as a line.
fn tail_start(text: &[u8], lines: usize) -> usize {
    let body = text.strip_suffix(b"\n").unwrap_or(text);
    let mut breaks = body.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n').map(|(at, _)| at + 1);
    match lines.checked_sub(1) {
        Some(earlier) => breaks.nth(earlier).unwrap_or(0),
        None => text.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_tail_starts_at_a_line_boundary() {
        let tail = |text: &'static str, lines| &text[tail_start(text.as_bytes(), lines)..];
        assert_eq!([tail("a\nb\nc\n", 2), tail("a\nb\nc", 2), tail("a\nb", 5)], ["b\nc\n", "b\nc", "a\nb"]);
        assert_eq!([tail("a\n\n", 1), tail("", 1), tail("a\nb\n", 0)], ["\n", "", ""]);
    }
}
