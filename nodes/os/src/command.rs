//! Asks another program, with limits of time and size.

use std::{
    io::{self, Read},
    os::unix::process::CommandExt,
    process::{Child, Command, ExitStatus, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process_group};

/// Largest part of an answer that is read.
const ANSWER_MAX_BYTES: u64 = 64 << 10;
const POLL: Duration = Duration::from_millis(5);

/// What a command has answered.
pub struct CommandAnswer {
    pub succeeded: bool,
    /// Its standard output; absent if it is no text.
    pub text: Option<String>,
}

/// Executes a command that must end within the time limit.
pub fn ask(command: &mut Command, limit: Duration) -> io::Result<CommandAnswer> {
    let deadline = Instant::now() + limit;
    let command = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.process_group(0).spawn()?;
    let output = child.stdout.take();
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let mut text = String::new();
        let read = output.map(|output| output.take(ANSWER_MAX_BYTES).read_to_string(&mut text));
        // The receiver is gone if the time limit has passed.
        drop(sender.send(read.is_some_and(|read| read.is_ok()).then_some(text)));
    });
    let text = receiver.recv_timeout(limit);
    match wait_until(&mut child, deadline)? {
        Some(status) => Ok(CommandAnswer { succeeded: status.success(), text: text.ok().flatten() }),
        None => {
            // It may have ended in this moment.
            let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
            // A process that hangs in the driver does not end when it is killed, so only a thread waits for it.
            thread::spawn(move || child.wait());
            Err(io::Error::new(io::ErrorKind::TimedOut, format!("it took more than {} s", limit.as_secs())))
        }
    }
}

fn wait_until(child: &mut Child, deadline: Instant) -> io::Result<Option<ExitStatus>> {
    loop {
        let status = child.try_wait()?;
        if status.is_some() || Instant::now() >= deadline {
            return Ok(status);
        }
        thread::sleep(POLL);
    }
}
