//! Prints the logs of a run.

use crate::background_reader::{SILENCE_LIMIT, read_in_background};
use crate::client::{Client, segment};
use crate::error::CliError;
use crate::failures::{part_name, processes_per_instance};
use crate::follow::{RETRY_PAUSE, is_transient, report_retries, retry_timeout};
use crate::output;
use std::borrow::Cow;
use std::io::{self, Read, Write};
use std::sync::mpsc::RecvTimeoutError;
use std::time::Instant;
use tidegate_api::RunDetails;
use ureq::BodyReader;

mod rank_filter;
use rank_filter::RankFilter;

/// A log is given up after this many connections without data.
const MAX_EMPTY_CONNECTIONS: u32 = 10;
/// How many bytes are read before those ahead of the last lines are dropped.
const TAIL_BUFFER: usize = 16 << 20;

/// One of the two output streams of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunOutputStream {
    Stdout,
    Stderr,
}

impl RunOutputStream {
    fn name(self) -> &'static str {
        match self {
            RunOutputStream::Stdout => "stdout",
            RunOutputStream::Stderr => "stderr",
        }
    }
}

/// The run, element and attempts whose log is printed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogTarget<'a> {
    pub(crate) name: &'a str,
    /// Index in an array, or number of an instance; 0 if absent.
    pub(crate) element: Option<u32>,
    /// Only the lines of this rank, in the log of an instance with several.
    pub(crate) rank: Option<u32>,
    pub(crate) attempts: LogAttempts,
    /// Only the last lines of what is there at first.
    pub(crate) tail: Option<usize>,
}

/// The attempts of an element whose output is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogAttempts {
    /// The latest attempt, and later ones while the log is followed.
    Latest,
    /// All attempts. Used for a run that was just submitted, since its first attempts may have ended already.
    All,
    Only(u32),
}

/// The log that has the output of a rank.
pub(crate) fn of_rank<'a>(
    client: &Client,
    target: LogTarget<'a>,
    rank: u32,
) -> Result<LogTarget<'a>, CliError> {
    let (instance, processes) = instance_of_rank(client, target.name, rank)?;
    Ok(LogTarget { element: Some(instance), rank: (processes > 1).then_some(rank), ..target })
}

/// The instance with a rank, and how many processes each instance has.
pub(crate) fn instance_of_rank(client: &Client, name: &str, rank: u32) -> Result<(u32, u32), CliError> {
    let run: RunDetails = client.get(&format!("/runs/{}", segment(name)), &[])?;
    let processes = processes_per_instance(&run);
    let instances = if run.gang.is_some() { run.summary.count } else { 1 };
    let all = processes.saturating_mul(instances);
    // An array with one process an element has used this option for elements.
    if rank >= all && (processes > 1 || run.summary.count == 1) {
        return Err(CliError::Usage(format!(
            "run {name} has no rank {rank}: its ranks are 0 to {}",
            all - 1
        )));
    }
    Ok((rank / processes, processes))
}

/// Prints one output stream of a run to the same stream of this process. If the connection breaks while following, it
/// continues at the same position, on this or another server.
pub(crate) fn print_log(
    client: &Client,
    target: LogTarget<'_>,
    stream: RunOutputStream,
    follow: bool,
) -> Result<(), CliError> {
    let only = target.rank.map(RankFilter::new);
    let mut log =
        LogPrinter { client, target, stream, follow, only, attempts: None, printed: 0, empty_connections: 0 };
    // The server does not know which of the last lines are those of a rank.
    if let Some(lines) = target.tail.filter(|_| follow || target.rank.is_some()) {
        log.print_tail(lines)?;
        if !follow {
            return Ok(());
        }
    }
    loop {
        match log.print() {
            Err(failure)
                if follow && log.empty_connections < MAX_EMPTY_CONNECTIONS && is_transient(&failure) =>
            {
                log.reconnect(failure)?
            }
            ended => return ended,
        }
    }
}

pub(crate) fn print_both(client: &Client, target: LogTarget<'_>, follow: bool) -> Result<(), CliError> {
    if !follow {
        print_log(client, target, RunOutputStream::Stdout, false)?;
        return print_log(client, target, RunOutputStream::Stderr, false);
    }
    std::thread::scope(|scope| {
        let stderr = scope.spawn(|| print_log(client, target, RunOutputStream::Stderr, true));
        let stdout = print_log(client, target, RunOutputStream::Stdout, true);
        let stderr = stderr.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        stdout.and(stderr)
    })
}

/// Notes on standard error that there are other elements or earlier attempts, or that the log may be incomplete.
pub(crate) fn note_other_logs(client: &Client, target: LogTarget<'_>) -> Result<(), CliError> {
    let query: Vec<_> = target.element.map(|element| ("element", element.to_string())).into_iter().collect();
    let run: RunDetails = match client.get(&format!("/runs/{}", segment(target.name)), &query) {
        // Printing the log will retry.
        Err(failure) if is_transient(&failure) => return Ok(()),
        run => run?,
    };
    let (count, logs) =
        (run.summary.count, format!("tidegate run logs {}{}", target.name, client.workspace_option()));
    if target.element.is_none() && count > 1 {
        let option = part_name(&run);
        let one = if run.gang.is_some() { "instance" } else { "element" };
        output::note(format_args!("this is {one} 0 of {count}; use `{logs} --{option} N` for another one"));
    }
    if let [_, .., last] = run.attempts.as_slice()
        && target.attempts == LogAttempts::Latest
    {
        let last = last.attempt;
        output::note(format_args!("this is attempt {last}; use `{logs} --attempt N` for an earlier one"));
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

/// Copies one output stream of a run to this process.
struct LogPrinter<'a> {
    client: &'a Client,
    target: LogTarget<'a>,
    stream: RunOutputStream,
    follow: bool,
    only: Option<RankFilter>,
    /// The number of attempts at the last connection.
    attempts: Option<usize>,
    /// Bytes printed so far.
    printed: u64,
    /// Connections since the last data.
    empty_connections: u32,
}

impl LogPrinter<'_> {
    fn print(&mut self) -> Result<(), CliError> {
        if self.follow && self.attempts.is_none() {
            self.attempts = Some(self.count_attempts()?);
        }
        let (log, server) = self.connect(self.follow)?;
        let mut to = self.output();
        let pieces = read_in_background(log);
        loop {
            match pieces.recv_timeout(SILENCE_LIMIT) {
                Ok(Ok(piece)) if piece.is_empty() => return Ok(()),
                Ok(Ok(piece)) => {
                    self.printed += piece.len() as u64;
                    output::bytes(&self.wanted(&piece), &mut to)?;
                    self.empty_connections = 0;
                }
                Ok(Err(error)) => return Err(self.interrupted(&error.to_string())),
                Err(RecvTimeoutError::Timeout) => {
                    if self.client.has_several() && !self.client.is_ready(server) {
                        return Err(self.interrupted("the server has stopped answering"));
                    }
                }
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(self.interrupted("the thread that reads it has ended"));
                }
            }
        }
    }

    /// Prints the last lines of what is there, before the log is followed. The whole log is read for that: only its length
    /// tells where to continue after a broken connection.
    fn print_tail(&mut self, lines: usize) -> Result<(), CliError> {
        self.attempts = Some(self.count_attempts()?);
        let (mut log, _) = self.connect(false)?;
        let (mut last, mut piece, mut most) = (Vec::new(), [0; 1 << 16], TAIL_BUFFER);
        loop {
            let read = log.read(&mut piece).map_err(|error| self.interrupted(&error.to_string()))?;
            if read == 0 {
                break;
            }
            self.printed += read as u64;
            last.extend_from_slice(&self.wanted(&piece[..read]));
            // Cut now and then, so that a long log needs little memory and time.
            if last.len() > most {
                last.drain(..tail_start(&last, lines));
                most = TAIL_BUFFER.max(2 * last.len());
            }
        }
        output::bytes(&last[tail_start(&last, lines)..], &mut self.output())
    }

    fn wanted<'a>(&mut self, piece: &'a [u8]) -> Cow<'a, [u8]> {
        match &mut self.only {
            Some(only) => only.pass(piece).into(),
            None => piece.into(),
        }
    }

    fn output(&self) -> Box<dyn Write> {
        match self.stream {
            RunOutputStream::Stdout => Box::new(io::stdout()),
            RunOutputStream::Stderr => Box::new(io::stderr()),
        }
    }

    /// Requests the log from the present position on. Returns it, and the index of the server that sends it.
    fn connect(&self, follow: bool) -> Result<(BodyReader<'static>, usize), CliError> {
        let mut query = vec![
            ("stream", self.stream.name().to_owned()),
            ("follow", follow.to_string()),
            ("offset", self.printed.to_string()),
        ];
        query.extend(self.target.element.map(|element| ("element", element.to_string())));
        let tail = self.target.tail.filter(|_| !self.follow && self.only.is_none());
        query.extend(tail.map(|lines| ("tail", lines.to_string())));
        match self.target.attempts {
            LogAttempts::Latest => {}
            LogAttempts::All => query.push(("all_attempts", "true".to_owned())),
            LogAttempts::Only(attempt) => query.push(("attempt", attempt.to_string())),
        }
        self.client.get_stream(&format!("/runs/{}/logs", segment(self.target.name)), &query)
    }

    fn interrupted(&self, why: &str) -> CliError {
        let name = self.target.name;
        CliError::Unreachable(format!(
            "the connection to the log of {name} was lost: {why}. The run is not affected; read its log again with \
             `tidegate run logs {name}`"
        ))
    }

    fn count_attempts(&self) -> Result<usize, CliError> {
        let query: Vec<_> =
            self.target.element.map(|element| ("element", element.to_string())).into_iter().collect();
        let details: RunDetails = self.client.get(&format!("/runs/{}", segment(self.target.name)), &query)?;
        Ok(details.attempts.len())
    }

    /// Waits until a server answers. A new attempt is printed from its start, unless all attempts are printed: then
    /// the position counts over all of them.
    fn reconnect(&mut self, failure: CliError) -> Result<(), CliError> {
        let since = Instant::now();
        self.empty_connections += 1;
        if !self.client.had_contact() && matches!(self.stream, RunOutputStream::Stdout) {
            report_retries(self.client, &failure);
        }
        loop {
            std::thread::sleep(RETRY_PAUSE);
            match self.count_attempts() {
                Ok(attempts) => {
                    let same = self.target.attempts == LogAttempts::All
                        || self.attempts.is_none_or(|before| is_same_attempt(before, attempts));
                    if !same {
                        self.printed = 0;
                        self.only = self.target.rank.map(RankFilter::new);
                    }
                    self.attempts = Some(attempts);
                    return Ok(());
                }
                Err(again) if is_transient(&again) && since.elapsed() < retry_timeout(self.client) => {}
                Err(again) if is_transient(&again) => return Err(failure),
                Err(again) => return Err(again),
            }
        }
    }
}

/// Where the last `lines` lines begin. An unfinished last line counts.
fn tail_start(text: &[u8], lines: usize) -> usize {
    let body = text.strip_suffix(b"\n").unwrap_or(text);
    let mut breaks = body.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n').map(|(at, _)| at + 1);
    match lines.checked_sub(1) {
        Some(earlier) => breaks.nth(earlier).unwrap_or(0),
        None => text.len(),
    }
}

/// Whether the printed attempt is still the latest. `before` and `now` are numbers of attempts; 0 means that the
/// first one has not started yet.
fn is_same_attempt(before: usize, now: usize) -> bool {
    before.max(1) == now.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_begins_at_a_line() {
        let tail = |text: &'static str, lines| &text[tail_start(text.as_bytes(), lines)..];
        assert_eq!([tail("a\nb\nc\n", 2), tail("a\nb\nc", 2), tail("a\nb", 5)], ["b\nc\n", "b\nc", "a\nb"]);
        assert_eq!([tail("a\n\n", 1), tail("", 1), tail("a\nb\n", 0)], ["\n", "", ""]);
    }

    #[test]
    fn the_shown_attempt_is_recognised_by_the_count() {
        for (before, now, same) in
            [(0, 0, true), (0, 1, true), (1, 1, true), (1, 2, false), (3, 3, true), (0, 2, false)]
        {
            assert_eq!(is_same_attempt(before, now), same, "{before} {now}");
        }
    }
}
