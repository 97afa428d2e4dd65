//! The modes of a Unix terminal.

use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr};
use std::io;

/// A guard that keeps the terminal in raw mode until it is dropped, so that every key, including Ctrl-C, is passed on
/// as it is typed.
pub struct RawTerminal(Termios);

impl RawTerminal {
    pub fn begin() -> io::Result<RawTerminal> {
        let before = tcgetattr(rustix::stdio::stdin())?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(rustix::stdio::stdin(), OptionalActions::Now, &raw)?;
        Ok(RawTerminal(before))
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // Restoring the settings fails only if the terminal is gone.
        let _gone = tcsetattr(rustix::stdio::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Returns `true` if reading the terminal would stop this process.
pub fn is_in_background() -> bool {
    tcgetpgrp(io::stdin()).is_ok_and(|group| group != rustix::process::getpgrp())
}

/// Returns the rows and columns of the terminal.
pub(super) fn read_size() -> Option<(u16, u16)> {
    rustix::termios::tcgetwinsize(io::stdin()).ok().map(|size| (size.ws_row, size.ws_col))
}
