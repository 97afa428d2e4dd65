//! Ends a command that prints for a long time when nothing reads its output any more, as in `... | head -1`.

use crate::error::CliError;

use std::io;
use tidegate_client::RunOutputStream;

/// Spawns a thread that exits the process when the reader of `stream` closes it, even if there is nothing to print.
pub fn exit_with_reader(stream: RunOutputStream) {
    std::thread::spawn(move || {
        let closed = match stream {
            RunOutputStream::Stdout => wait_until_closed(&io::stdout()),
            RunOutputStream::Stderr => wait_until_closed(&io::stderr()),
        };
        if closed {
            std::process::exit(i32::from(CliError::OutputClosed.code()));
        }
    });
}

/// Makes the process exit when the reader of either stdout or stderr closes it. This is for a command that prints its
/// progress on one stream and its result on the other.
pub fn exit_with_either_reader() {
    exit_with_reader(RunOutputStream::Stdout);
    exit_with_reader(RunOutputStream::Stderr);
}

/// Blocks until the reader closes `stream`, and then returns `true`. Returns `false` if that cannot be detected.
#[cfg(target_os = "linux")]
fn wait_until_closed(stream: &impl std::os::fd::AsFd) -> bool {
    use rustix::event::{PollFd, PollFlags, poll};
    use rustix::io::Errno;
    loop {
        // With an empty event mask, `poll` reports only errors and hangups.
        let mut watched = [PollFd::new(stream, PollFlags::empty())];
        match poll(&mut watched, None) {
            Ok(_) => return watched[0].revents().intersects(PollFlags::ERR | PollFlags::HUP),
            Err(Errno::INTR) => {}
            Err(_) => return false,
        }
    }
}

/// Other systems report a closed pipe only at the next write.
#[cfg(not(target_os = "linux"))]
fn wait_until_closed<S>(_stream: &S) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_pipe_is_detected_without_writing() {
        let (reader, writer) = io::pipe().unwrap();
        let watch = std::thread::spawn(move || wait_until_closed(&writer));
        drop(reader);
        assert!(watch.join().unwrap());
    }
}
