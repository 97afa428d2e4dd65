//! Writes the output of a run. A Windows console refuses what is not UTF-8, so it gets a replacement character there.
//! Pipes, files and other terminals get the exact bytes.

use std::io::{self, IsTerminal, Write};

const REPLACEMENT: &[u8] = "\u{fffd}".as_bytes();

pub(crate) struct ConsoleWriter {
    target: Box<dyn Write + Send>,
    /// The start of a character that the next write may complete, or `None` if the target takes all bytes.
    pending: Option<Vec<u8>>,
}

impl ConsoleWriter {
    pub(crate) fn new(target: impl Write + IsTerminal + Send + 'static) -> Self {
        let pending = (cfg!(windows) && target.is_terminal()).then(Vec::new);
        Self { target: Box::new(target), pending }
    }
}

/// Removes all from `bytes` but an incomplete character at their end, and returns it as valid UTF-8.
fn take_text(bytes: &mut Vec<u8>) -> Vec<u8> {
    let last = bytes.utf8_chunks().last().map_or(&[][..], |chunk| chunk.invalid());
    let is_incomplete = str::from_utf8(last).is_err_and(|error| error.error_len().is_none());
    let end = bytes.len() - if is_incomplete { last.len() } else { 0 };
    let text = String::from_utf8_lossy(&bytes[..end]).into_owned();
    bytes.drain(..end);
    text.into_bytes()
}

impl Write for ConsoleWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(pending) = &mut self.pending else { return self.target.write(bytes) };
        pending.extend_from_slice(bytes);
        self.target.write_all(&take_text(pending))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.target.flush()
    }
}

impl Drop for ConsoleWriter {
    fn drop(&mut self) {
        if self.pending.as_ref().is_some_and(|pending| !pending.is_empty()) {
            // Nothing can be done if the console is closed.
            drop(self.target.write_all(REPLACEMENT));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    fn write_in_chunks(bytes: &[u8], size: usize, pending: Option<Vec<u8>>) -> Vec<u8> {
        let (mut reader, writer) = io::pipe().unwrap();
        let mut console = ConsoleWriter { target: Box::new(writer), pending };
        for chunk in bytes.chunks(size) {
            console.write_all(chunk).unwrap();
        }
        drop(console);
        let mut written = Vec::new();
        reader.read_to_end(&mut written).unwrap();
        written
    }

    #[test]
    fn a_console_gets_valid_text_however_it_is_split_and_a_pipe_gets_the_bytes() {
        let bytes = ["größe 🙂 ".as_bytes(), b"caf\xe9 \xff\xf0\x9f end\xe2\x82"].concat();
        for size in 1..=bytes.len() {
            let shown = write_in_chunks(&bytes, size, Some(Vec::new()));
            assert_eq!(shown, String::from_utf8_lossy(&bytes).as_bytes(), "{size}");
            assert_eq!(write_in_chunks(&bytes, size, None), bytes);
        }
    }
}
