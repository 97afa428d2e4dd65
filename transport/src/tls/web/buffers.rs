//! The buffers of an HTTP client's connection, whose memory is only touched as far as messages reach.
//!
//! The HTTP library's own buffers are filled with zeros at first use. That is 64 page faults for each layer of a connection,
//! which a short command would pay to exchange a few kilobytes.

use std::fmt;
use ureq::config::Config;
use ureq::unversioned::transport::Buffers;

/// The least free space that the library expects after the input, to copy a request's body through it.
const MIN_SCRATCH_BYTES: usize = 10 << 10;

/// The input and output buffers of one connection.
pub struct ConnectionBuffers {
    input: Vec<u8>,
    /// The unconsumed input is `input[consumed..filled]`.
    consumed: usize,
    filled: usize,
    /// Whether the last attempt to parse the input has consumed any of it.
    has_progressed: bool,
    output: Vec<u8>,
}

impl ConnectionBuffers {
    /// Creates buffers of the sizes in `config`.
    pub fn new(config: &Config) -> ConnectionBuffers {
        // The allocator gets zeroed memory from the system, without writing to it.
        let input = vec![0; config.input_buffer_size()];
        let output = vec![0; config.output_buffer_size()];
        ConnectionBuffers { input, consumed: 0, filled: 0, has_progressed: false, output }
    }

    /// Moves the unconsumed input to the start, if there is none or the buffer is more than half full.
    fn make_room(&mut self) {
        if self.consumed > 0 && (self.consumed == self.filled || self.filled > self.input.len() / 2) {
            self.input.copy_within(self.consumed..self.filled, 0);
            self.filled -= self.consumed;
            self.consumed = 0;
        }
    }
}

impl Buffers for ConnectionBuffers {
    fn output(&mut self) -> &mut [u8] {
        &mut self.output
    }

    fn input(&self) -> &[u8] {
        &self.input[self.consumed..self.filled]
    }

    fn input_append_buf(&mut self) -> &mut [u8] {
        self.make_room();
        &mut self.input[self.filled..]
    }

    fn input_appended(&mut self, amount: usize) {
        self.filled += amount;
    }

    fn input_consume(&mut self, amount: usize) {
        self.has_progressed = amount > 0;
        self.consumed += amount;
    }

    fn tmp_and_output(&mut self) -> (&mut [u8], &mut [u8]) {
        self.make_room();
        self.input.resize(self.input.len().max(self.filled + MIN_SCRATCH_BYTES), 0);
        (&mut self.input[self.filled..], &mut self.output)
    }

    fn can_use_input(&self) -> bool {
        self.has_progressed && self.consumed < self.filled
    }
}

/// The contents are left out, because they include tokens.
impl fmt::Debug for ConnectionBuffers {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ConnectionBuffers").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ureq::unversioned::transport::LazyBuffers;

    #[test]
    fn the_buffers_behave_like_those_of_the_library() {
        const SIZE: usize = 32 << 10;
        let config = Config::builder().input_buffer_size(SIZE).output_buffer_size(SIZE).build();
        let mut ours = ConnectionBuffers::new(&config);
        let mut theirs = LazyBuffers::new(SIZE, SIZE);
        for step in 0..2000_usize {
            let room = ours.input_append_buf().len();
            assert_eq!(room, theirs.input_append_buf().len(), "step {step}");
            let appended = (step * step * 31 % 9001).min(room);
            let consumed = (step % 5 * 2311).min(ours.input().len() + appended);
            for buffers in [&mut ours as &mut dyn Buffers, &mut theirs] {
                buffers.input_append_buf()[..appended].fill(step.to_le_bytes()[0]);
                buffers.input_appended(appended);
                buffers.input_consume(consumed);
            }
            assert_eq!(ours.input(), theirs.input(), "step {step}");
            assert_eq!(ours.can_use_input(), theirs.can_use_input(), "step {step}");
        }

        let room = ours.input_append_buf().len();
        ours.input_appended(room);
        let (scratch, output) = ours.tmp_and_output();
        assert!(scratch.len() >= MIN_SCRATCH_BYTES);
        assert_eq!(output.len(), SIZE);
    }
}
