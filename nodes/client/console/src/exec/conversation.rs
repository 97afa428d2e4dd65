//! Exchanges the messages about a command inside a run with the server, until the command ends.

use super::LocalSignals;
use super::streams::CHUNK_BYTES;
use super::terminal::terminal_size;
use crate::error::CliError;
use crate::output::note;
use crate::signals::{EventListener, ProcessEvent};
use std::cell::Cell;
use std::io;
use std::time::Duration;
use tidegate_api::{ExecEvent, ExecRequest, ExecStart, Problem, STDERR_BYTE};
use tidegate_client::{ClientSocketReader, ServerMessage, SocketWriter};
use tokio::sync::{Notify, mpsc};
use tokio::time::{interval, timeout};

/// The interval between heartbeats. The server terminates the command of a client that is silent for much longer.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout for the next message from the server, which sends one at least every few seconds.
const MAX_SILENCE: Duration = Duration::from_secs(30);

pub(super) struct Conversation<'a> {
    run: &'a str,
    stdout: mpsc::Sender<Vec<u8>>,
    stderr: mpsc::Sender<Vec<u8>>,
    reports_end: bool,
    was_started: Cell<bool>,
    /// The number of bytes of input that the server can still accept.
    capacity: Cell<u64>,
    has_capacity: Notify,
}

impl Conversation<'_> {
    pub(super) fn new(
        run: &str,
        stdout: mpsc::Sender<Vec<u8>>,
        stderr: mpsc::Sender<Vec<u8>>,
        reports_end: bool,
    ) -> Conversation<'_> {
        let was_started = Cell::new(false);
        let capacity = Cell::new(0);
        Conversation { run, stdout, stderr, reports_end, was_started, capacity, has_capacity: Notify::new() }
    }

    /// Starts the command, and returns its exit code.
    pub(super) async fn run(
        self,
        mut from: ClientSocketReader,
        mut to: SocketWriter,
        start: ExecStart,
        input: mpsc::Receiver<Vec<u8>>,
        signals: LocalSignals,
    ) -> Result<i32, CliError> {
        let has_terminal = start.terminal.is_some();
        if let Err(error) = to.json(&ExecRequest::Start(start)).await {
            return Err(self.broken_error(&error));
        }
        let signals = ExecSignals::listen(signals, has_terminal).map_err(anyhow::Error::from)?;
        tokio::select! {
            ended = self.receive_output(&mut from) => ended,
            interrupted = send_input(to, input, signals, &self.capacity, &self.has_capacity) => Err(interrupted),
        }
    }

    fn broken_error(&self, why: &dyn std::fmt::Display) -> CliError {
        let run = self.run;
        if self.was_started.get() {
            CliError::Broken(format!(
                "the connection to run {run} broke: {why}; the command there was ended, and how far it got is not known"
            ))
        } else {
            CliError::Unreachable(format!("cannot start a command in run {run}: {why}"))
        }
    }

    async fn receive_output(&self, from: &mut ClientSocketReader) -> Result<i32, CliError> {
        loop {
            let message = timeout(MAX_SILENCE, from.next()).await;
            let message = message.unwrap_or_else(|_| Err(io::Error::other("the server is silent")));
            match message.map_err(|error| self.broken_error(&error))? {
                None => return Err(self.broken_error(&"the server has closed it")),
                Some(ServerMessage::Alive) => {}
                Some(ServerMessage::Binary(bytes)) => {
                    let Some((stream, text)) = bytes.split_first() else { continue };
                    let to = if *stream == STDERR_BYTE { &self.stderr } else { &self.stdout };
                    // The writer thread has failed. `exec` returns its error when it joins that thread.
                    if to.send(text.to_vec()).await.is_err() {
                        return Ok(0);
                    }
                }
                Some(ServerMessage::Text(text)) => {
                    let event = serde_json::from_slice(&text).map_err(|error| self.broken_error(&error))?;
                    if let Some(code) = self.on_event(event)? {
                        return Ok(code);
                    }
                }
            }
        }
    }

    /// Handles an event from the server. Returns the command's exit code if this is the last event.
    fn on_event(&self, event: ExecEvent) -> Result<Option<i32>, CliError> {
        match event {
            ExecEvent::Started { input_window } => {
                self.was_started.set(true);
                self.capacity.set(input_window);
                self.has_capacity.notify_one();
            }
            ExecEvent::Taken { bytes } => {
                self.capacity.set(self.capacity.get() + bytes);
                self.has_capacity.notify_one();
            }
            ExecEvent::Ended { exit_code, note: why } => {
                if let Some(why) = why.filter(|_| self.reports_end) {
                    note(format_args!("the command in run {} has ended: {why}", self.run));
                }
                return Ok(Some(exit_code));
            }
            ExecEvent::Failed { detail, was_started: true } => return Err(self.broken_error(&detail)),
            ExecEvent::Failed { detail, was_started: false } => {
                let title = "The command was not started";
                return Err(Problem::new(409, "not-entered", title, detail).into());
            }
        }
        Ok(None)
    }
}

/// Sends input, signals and heartbeats. Returns only after a second Ctrl-C.
async fn send_input(
    mut to: SocketWriter,
    mut input: mpsc::Receiver<Vec<u8>>,
    mut signals: ExecSignals,
    capacity: &Cell<u64>,
    has_capacity: &Notify,
) -> CliError {
    let mut has_input = true;
    let mut was_interrupted = false;
    let mut beat = interval(HEARTBEAT_INTERVAL);
    loop {
        let sent = tokio::select! {
            chunk = input.recv(), if has_input && capacity.get() >= CHUNK_BYTES as u64 => match chunk {
                Some(chunk) => {
                    capacity.set(capacity.get() - chunk.len() as u64);
                    to.binary(chunk).await
                }
                None => {
                    has_input = false;
                    to.json(&ExecRequest::EndOfInput {}).await
                }
            },
            () = has_capacity.notified() => Ok(()),
            () = next(&mut signals.interrupt) => {
                if std::mem::replace(&mut was_interrupted, true) {
                    return CliError::Interrupted;
                }
                to.json(&ExecRequest::Signal("INT".to_owned())).await
            }
            () = next(&mut signals.resize) => to.json(&ExecRequest::Resize(terminal_size())).await,
            () = next(&mut signals.stop) => Ok(()),
            _ = beat.tick() => to.beat().await,
        };
        if sent.is_err() {
            // Wait forever, so that `receive_output` gets to report why the connection ended.
            std::future::pending::<()>().await;
        }
    }
}

/// The signals whose default action is overridden while a command executes. Those that a terminal generates are
/// keystrokes for the command.
struct ExecSignals {
    interrupt: Option<EventListener>,
    resize: Option<EventListener>,
    stop: Option<EventListener>,
}

impl ExecSignals {
    fn listen(signals: LocalSignals, has_terminal: bool) -> io::Result<ExecSignals> {
        let listen = |wanted: bool, kind| wanted.then(|| EventListener::new(kind)).transpose();
        let for_command = signals == LocalSignals::ForCommand;
        Ok(ExecSignals {
            interrupt: listen(for_command && !has_terminal, ProcessEvent::Interrupt)?,
            resize: listen(for_command && has_terminal, ProcessEvent::Resize)?,
            stop: listen(signals == LocalSignals::KeepConnection, ProcessEvent::Suspend)?,
        })
    }
}

async fn next(signal: &mut Option<EventListener>) {
    match signal {
        Some(signal) => signal.wait().await,
        None => std::future::pending().await,
    }
}
