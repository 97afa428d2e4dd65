//! The modes of the Windows console.

use std::io;
use std::os::windows::io::AsRawHandle;
use windows_sys::Win32::System::Console::{
    ENABLE_ECHO_INPUT, ENABLE_LINE_INPUT, ENABLE_PROCESSED_INPUT, ENABLE_VIRTUAL_TERMINAL_INPUT,
    ENABLE_VIRTUAL_TERMINAL_PROCESSING, GetConsoleMode, SetConsoleMode,
};

/// A guard that keeps the console in raw mode until it is dropped, so that every key, including Ctrl-C, is passed on
/// as it is typed.
pub struct RawTerminal(u32);

impl RawTerminal {
    pub fn begin() -> io::Result<RawTerminal> {
        let cooked = ENABLE_ECHO_INPUT | ENABLE_LINE_INPUT | ENABLE_PROCESSED_INPUT;
        change_mode(&io::stdin(), |mode| mode & !cooked | ENABLE_VIRTUAL_TERMINAL_INPUT).map(RawTerminal)
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // Restoring the mode fails only if the console is gone.
        let _gone = change_mode(&io::stdin(), |_| self.0);
    }
}

/// Makes the console interpret the escape codes for colours and the cursor, as a Unix terminal does.
pub fn enable_escape_codes() {
    // A stream that is redirected has no mode, and gets no escape codes.
    let _redirected = change_mode(&io::stdout(), |mode| mode | ENABLE_VIRTUAL_TERMINAL_PROCESSING);
    let _redirected = change_mode(&io::stderr(), |mode| mode | ENABLE_VIRTUAL_TERMINAL_PROCESSING);
}

/// Changes the mode of `stream`, and returns the previous one.
fn change_mode(stream: &impl AsRawHandle, change: impl Fn(u32) -> u32) -> io::Result<u32> {
    let (handle, mut mode) = (stream.as_raw_handle(), 0);
    // SAFETY: both calls reject a handle that is no console, and `mode` outlives them.
    let is_changed =
        unsafe { GetConsoleMode(handle, &mut mode) != 0 && SetConsoleMode(handle, change(mode)) != 0 };
    if is_changed { Ok(mode) } else { Err(io::Error::last_os_error()) }
}

/// Returns `false`, because Windows has no job control.
pub fn is_in_background() -> bool {
    false
}

/// Returns the rows and columns of the console.
pub(super) fn read_size() -> Option<(u16, u16)> {
    terminal_size::terminal_size().map(|(width, height)| (height.0, width.0))
}
