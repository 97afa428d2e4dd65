//! Controls the terminal of this process while a remote command uses it.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use tidegate_api::TerminalSize;
#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;

pub(crate) fn terminal_size() -> TerminalSize {
    let (rows, columns) = read_size().filter(|(rows, columns)| *rows > 0 && *columns > 0).unwrap_or((24, 80));
    TerminalSize { rows, columns }
}
