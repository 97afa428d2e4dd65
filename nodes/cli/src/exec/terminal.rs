//! Controls the terminal of this process while a remote command uses it.

use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use std::io;
use tidegate_api::TerminalSize;

/// A guard that keeps the terminal in raw mode until it is dropped, so that every key, including Ctrl-C, is passed on
/// as it is typed.
pub(crate) struct RawTerminal(Termios);

impl RawTerminal {
    pub(crate) fn begin() -> io::Result<RawTerminal> {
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

pub(crate) fn terminal_size() -> TerminalSize {
    match tcgetwinsize(rustix::stdio::stdin()) {
        Ok(size) if size.ws_row > 0 && size.ws_col > 0 => {
            TerminalSize { rows: size.ws_row, columns: size.ws_col }
        }
        Ok(_) | Err(_) => TerminalSize { rows: 24, columns: 80 },
    }
}
