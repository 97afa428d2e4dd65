//! Tells commands that were stopped together with the whole node from commands that failed.
//!
//! A service manager that stops a unit, or a machine that shuts down, signals one process after another. A command may die
//! of that signal before the keeper receives its own. Such a command counts as stopped, not as failed.

use std::{
    thread,
    time::{Duration, Instant},
};

use super::{
    KeeperState,
    protocol::{Cause, CommandOutcome},
};

/// Signals that are sent to all processes of a unit, a session or a machine.
const SIGNALS: [i32; 3] = [libc::SIGTERM, libc::SIGHUP, libc::SIGINT];
/// How long after a command's end the keeper's own signal may arrive.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(10);

/// Why a command ended that the keeper had not told to stop.
pub(super) fn cause(keeper: &KeeperState, outcome: &CommandOutcome) -> Cause {
    let signal = match outcome {
        CommandOutcome::Signal(signal) => *signal,
        // A shell reports a child that died of signal N as exit code 128 + N.
        CommandOutcome::Code(code) => code - 128,
        CommandOutcome::Lost { .. } => return Cause::Natural,
    };
    let until = Instant::now() + SIGNAL_TIMEOUT;
    while SIGNALS.contains(&signal) && Instant::now() < until {
        if keeper.is_shutting_down() {
            return Cause::Stopped;
        }
        thread::sleep(POLL);
    }
    Cause::Natural
}
