//! The shells of a session. They are children of the session, so they outlive the connections of their terminals.
//!
//! ```text
//! tab ── as for `run exec` ─▶ `tidegate inside shell NAME` ── socket ─▶ the session ── terminal ─▶ a shell
//! ```

use std::{
    collections::VecDeque,
    fs::File,
    io,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::process::ExitStatusExt,
    },
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use rustix::process::{Signal, geteuid, kill_process_group};
use serde::{Deserialize, Serialize};
use tidegate_os::{env_vars, locked};
use tidegate_wire::{
    bulk::BlobData,
    enter::{CHUNK_BYTES, Terminal, TerminalSize},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    net::{
        UnixListener, UnixStream,
        unix::{
            OwnedWriteHalf,
            pipe::{Receiver, Sender},
        },
    },
    process::{Child, Command},
    sync::{Mutex as AsyncMutex, watch},
    time::{sleep, timeout},
};

use crate::enter::{begin_session, stdio};
use crate::serve::{read_message, write_message};

const SOCKET: &str = "tidegate-shells.sock";
const MAX_SHELLS: usize = 64;
/// The time for which output is still read after a shell has ended.
const LAST_OUTPUT: Duration = Duration::from_millis(200);
/// The amount of a shell's latest output that a terminal gets when it attaches.
const SCROLLBACK_BYTES: usize = 1 << 20;
/// The sequences around output that is shown again. The portal's terminal does not answer the queries in between,
/// because the program that made them no longer waits. Other terminals only clear their screen.
const REPLAY_START: &[u8] = b"\x1b[H\x1b[2J\x1b]8770;replay\x07";
const REPLAY_END: &[u8] = b"\x1b]8770;live\x07";
/// Ends the output of a shell that has exited by itself. Its exit code cannot say so: `exit` repeats that of the last
/// command, which may be one that a stop of the session also gives.
const EXITED: &[u8] = b"\x1b]8770;exited\x07";
const SKIPPED: &[u8] = b"\r\n[tidegate: some output was skipped, because the connection is slow]\r\n";
/// Starts the user's shell. `SHELL` may name a program that a container does not have.
pub(super) const START_SHELL: &str = r#"exec "$(command -v "$SHELL" || command -v bash || echo sh)""#;

/// A message from a terminal to the session. An upgraded program may send it to a session of an earlier release.
#[derive(Serialize, Deserialize)]
pub(super) enum ToShell {
    /// Must be the first message.
    Attach {
        name: String,
        terminal: Terminal,
    },
    Input(BlobData),
    Resize(TerminalSize),
}

#[derive(Serialize, Deserialize)]
pub(super) enum FromShell {
    Output(BlobData),
    Ended(i32),
    Refused(String),
}

#[derive(Default)]
struct Scrollback {
    bytes: VecDeque<u8>,
    /// The number of earlier bytes that were dropped.
    start: usize,
    exit_code: Option<i32>,
}

impl Scrollback {
    fn append(&mut self, chunk: &[u8]) {
        self.bytes.extend(chunk);
        let excess = self.bytes.len().saturating_sub(SCROLLBACK_BYTES);
        self.bytes.drain(..excess);
        self.start += excess;
    }

    fn end(&self) -> usize {
        self.start + self.bytes.len()
    }

    /// Returns the next bytes from `position` up to `limit`, and advances `position`.
    fn read(&self, position: &mut usize, limit: usize) -> Vec<u8> {
        if *position < self.start {
            *position = self.start;
            return SKIPPED.to_vec();
        }
        let length = limit.saturating_sub(*position).min(CHUNK_BYTES);
        let chunk = self.bytes.range(*position - self.start..).take(length).copied().collect();
        *position += length;
        chunk
    }
}

struct Shell {
    terminal: OwnedFd,
    input: AsyncMutex<Sender>,
    /// Each attached terminal has a receiver. The shell never waits for them, so a lost tab stops no program.
    output: watch::Sender<Scrollback>,
}

/// The running shells with their names, oldest first.
type Shells = Mutex<Vec<(String, Arc<Shell>)>>;

/// Returns the path of the session's socket, which is short enough for a socket while the directory stays open.
pub(super) fn locate_socket() -> io::Result<(File, String)> {
    let directory = File::open(std::env::temp_dir())?;
    let path = format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd());
    Ok((directory, path))
}

/// Accepts terminals in the background until the session ends.
pub(super) fn serve() -> io::Result<()> {
    let (_directory, path) = locate_socket()?;
    // A job's command may run one session after another.
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    tokio::spawn(accept(UnixListener::bind(path)?));
    Ok(())
}

async fn accept(listener: UnixListener) {
    let shells = Arc::new(Shells::default());
    loop {
        match listener.accept().await {
            // Ignore the task's result: an error means only that the terminal has disconnected.
            Ok((socket, _)) => drop(tokio::spawn(serve_terminal(shells.clone(), socket))),
            Err(error) => {
                eprintln!("tidegate: the session cannot accept a terminal: {error}");
                sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

async fn serve_terminal(shells: Arc<Shells>, socket: UnixStream) -> io::Result<()> {
    if socket.peer_cred()?.uid() != geteuid().as_raw() {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let (from_terminal, mut to_terminal) = socket.into_split();
    let mut from_terminal = BufReader::new(from_terminal);
    let ToShell::Attach { name, terminal } = read_message(&mut from_terminal).await? else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    let shell = match find_or_start(&shells, name, &terminal) {
        Ok(shell) => shell,
        Err(error) => return write_message(&mut to_terminal, &FromShell::Refused(error.to_string())).await,
    };
    let output = shell.output.subscribe();
    shell.redraw(terminal.size)?;

    let typing = async {
        loop {
            match read_message(&mut from_terminal).await? {
                // The write fails only if the shell has ended, which the terminal is about to learn.
                ToShell::Input(bytes) => drop(shell.input.lock().await.write_all(&bytes.0).await),
                ToShell::Resize(size) => stdio::resize(&shell.terminal, size)?,
                ToShell::Attach { .. } => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
    };
    tokio::select! {
        sent = send_output(output, &mut to_terminal) => sent,
        typed = typing => typed,
    }
}

/// Returns the shell called `name`. A new name takes over a shell whose terminals have all gone, so that a closed tab
/// leaves nothing out of reach.
fn find_or_start(shells: &Shells, name: String, terminal: &Terminal) -> io::Result<Arc<Shell>> {
    let mut shells = locked(shells);
    shells.retain(|(_, shell)| shell.output.borrow().exit_code.is_none());
    let known = shells.iter().position(|(known, _)| *known == name);
    let detached = shells.iter().position(|(_, shell)| shell.output.receiver_count() == 0);
    if let Some(index) = known.or(detached) {
        shells[index].0 = name;
        return Ok(shells[index].1.clone());
    }
    if shells.len() >= MAX_SHELLS {
        return Err(io::Error::other(format!("it has {MAX_SHELLS} shells; leave one with `exit`")));
    }
    let shell = Shell::start(terminal)?;
    shells.push((name, shell.clone()));
    Ok(shell)
}

async fn send_bytes(to: &mut OwnedWriteHalf, bytes: Vec<u8>) -> io::Result<()> {
    write_message(to, &FromShell::Output(BlobData(bytes))).await
}

/// Sends the scrollback, then all further output, and last the exit code.
async fn send_output(mut output: watch::Receiver<Scrollback>, to: &mut OwnedWriteHalf) -> io::Result<()> {
    let mut position = output.borrow().start;
    let replay_end = output.borrow().end();
    if position < replay_end {
        send_bytes(to, REPLAY_START.to_vec()).await?;
        while position < replay_end {
            let chunk = output.borrow().read(&mut position, replay_end);
            send_bytes(to, chunk).await?;
        }
        send_bytes(to, REPLAY_END.to_vec()).await?;
    }
    loop {
        let (chunk, exit_code) = {
            let scrollback = output.borrow_and_update();
            (scrollback.read(&mut position, scrollback.end()), scrollback.exit_code)
        };
        if !chunk.is_empty() {
            send_bytes(to, chunk).await?;
        } else if let Some(code) = exit_code {
            return write_message(to, &FromShell::Ended(code)).await;
        } else {
            output.changed().await.map_err(io::Error::other)?;
        }
    }
}

/// Keeps the output of `shell`, and last its exit code.
async fn record(mut shell: Child, mut from_shell: Receiver, output: watch::Sender<Scrollback>) {
    let mut reading = pin!(async {
        let mut buffer = vec![0; CHUNK_BYTES];
        // A terminal reports its end as an error.
        while let Ok(length @ 1..) = from_shell.read(&mut buffer).await {
            output.send_modify(|scrollback| scrollback.append(&buffer[..length]));
        }
    });
    let status = tokio::select! {
        () = &mut reading => shell.wait().await,
        status = shell.wait() => {
            // Programs in the background may keep the terminal open for ever.
            let _still_open = timeout(LAST_OUTPUT, reading).await;
            status
        }
    };

    let (code, signal) = status.map_or((None, None), |status| (status.code(), status.signal()));
    output.send_modify(|scrollback| {
        if code.is_some() {
            scrollback.append(EXITED);
        }
        scrollback.exit_code = Some(code.or(signal.map(|signal| 128 + signal)).unwrap_or(1));
    });
}

impl Shell {
    fn start(terminal: &Terminal) -> io::Result<Arc<Shell>> {
        let (mut ours, [stdin, stdout, stderr]) = stdio::make(Some(terminal.size))?;
        let (Some(master), Some((_, from_shell))) = (ours.terminal, ours.outputs.pop()) else {
            return Err(io::Error::other("the shell has no terminal"));
        };
        let input = AsyncMutex::new(Sender::from_owned_fd_unchecked(master.try_clone()?)?);

        let mut command = Command::new("/bin/sh");
        command.args(["-c", START_SHELL]).env(env_vars::TERM, &terminal.name);
        command.stdin(stdin).stdout(stdout).stderr(stderr);
        // SAFETY: the closure makes only system calls.
        unsafe { command.pre_exec(|| begin_session(true)) };
        let child = command.spawn()?;

        let output = watch::Sender::new(Scrollback::default());
        tokio::spawn(record(child, from_shell, output.clone()));
        Ok(Arc::new(Shell { terminal: master, input, output }))
    }

    /// Resizes the terminal, and asks its program to draw the screen again even if the size is the same.
    fn redraw(&self, size: TerminalSize) -> io::Result<()> {
        stdio::resize(&self.terminal, size)?;
        // Both calls fail only if no program is in the foreground, so nothing needs to be drawn.
        if let Ok(group) = rustix::termios::tcgetpgrp(&self.terminal) {
            let _ended = kill_process_group(group, Signal::WINCH);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_terminal_is_told_of_the_gap_and_gets_the_latest_output() {
        let all: Vec<u8> = (0..SCROLLBACK_BYTES + 1000).map(|index| (index % 251) as u8).collect();
        let mut scrollback = Scrollback::default();
        for chunk in all.chunks(999) {
            scrollback.append(chunk);
        }
        let mut position = 10;
        let mut shown = Vec::new();
        while position < scrollback.end() {
            shown.extend(scrollback.read(&mut position, scrollback.end()));
        }
        assert!(shown == [SKIPPED, &all[1000..]].concat());
    }
}
