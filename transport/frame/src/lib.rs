//! Encodes and decodes length-prefixed MessagePack frames.
//!
//! A frame is a four-byte big-endian length, followed by a body that holds one MessagePack value (`rmp-serde` in its
//! compact form: structs as arrays, enums externally tagged).
//!
//! `encode` and `encode_into` turn a value into a frame. On the receiving side, a `Decoder` buffers bytes that arrive
//! in chunks of any size and yields one value for each complete frame. `read_frame` and `write_frame` do the same over
//! blocking streams. The caller sets the maximum body size, and the `shape` module validates the structure of each body
//! before it is deserialized.
//!
//! Any input produces values or an error, never a panic. Memory use depends on the bytes received, not on the lengths
//! that they claim.

use std::io::{self, Read, Write};

use serde::{Serialize, de::DeserializeOwned};

mod message;
pub mod shape;

pub use message::Message;

/// The size in bytes of the length field that precedes a frame's body.
pub const HEADER_BYTES: usize = 4;

/// The buffer capacity in bytes that is kept for reuse. A larger buffer is shrunk once it is empty.
pub const KEEP_BYTES: usize = 64 * 1024;

/// A frame could not be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The header claims a length above the limit; no memory was allocated for it.
    #[error(
        "a frame claims {claimed} bytes, but the limit is {max}: the peer does not belong to this cluster or runs a newer version"
    )]
    TooLarge { claimed: u32, max: usize },
    /// The message to send is larger than the size limit.
    #[error(
        "the message is larger than the limit of {max} bytes for a frame: split it, or use a bulk stream"
    )]
    TooLargeToSend { max: usize },
    /// The body is not exactly one MessagePack value within the limits.
    #[error("the body of a frame {0}")]
    Shape(#[from] shape::ShapeError),
    /// The body cannot be deserialized as the expected type.
    #[error("a frame does not contain the expected message: {0}")]
    Decode(#[from] rmp_serde::decode::Error),
    /// The value cannot be written as MessagePack.
    #[error("the message cannot be encoded: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
    /// The stream ended inside a frame.
    #[error("the stream ended in the middle of a frame")]
    CutOff,
    /// An earlier frame was refused, so the rest of the stream is not read.
    #[error("an earlier frame of this stream was refused")]
    Broken,
}

/// A frame could not be read from or written to a blocking stream.
#[derive(Debug, thiserror::Error)]
pub enum FrameIoError {
    /// The frame itself is invalid.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The stream failed or ended inside a frame.
    #[error("the stream failed: {0}")]
    Io(#[from] io::Error),
}

/// Encodes `value` as one frame. `max` is the largest body allowed, in bytes.
///
/// # Errors
///
/// The body would be larger than `max`, nests too deeply, or the value cannot be represented.
pub fn encode<T: Serialize + ?Sized>(value: &T, max: usize) -> Result<Vec<u8>, FrameError> {
    let mut frame = Vec::with_capacity(128);
    encode_into(&mut frame, value, max)?;
    Ok(frame)
}

/// Encodes `value` like [`encode`], but appends the frame to `buffer`, which is left unchanged if encoding fails.
///
/// # Errors
///
/// As [`encode`].
pub fn encode_into<T: Serialize + ?Sized>(
    buffer: &mut Vec<u8>,
    value: &T,
    max: usize,
) -> Result<(), FrameError> {
    let start = buffer.len();
    let written = append(buffer, value, max);
    if written.is_err() {
        buffer.truncate(start);
    }
    written
}

fn append<T: Serialize + ?Sized>(buffer: &mut Vec<u8>, value: &T, max: usize) -> Result<(), FrameError> {
    let max = max.min(u32::MAX as usize);
    let start = buffer.len();
    buffer.extend_from_slice(&[0; HEADER_BYTES]);
    let mut body = CappedWriter { buffer, left: max, overflow: false };
    let written = rmp_serde::encode::write(&mut body, value);
    if body.overflow {
        return Err(FrameError::TooLargeToSend { max });
    }
    written?;
    let (header, body) = buffer[start..].split_at_mut(HEADER_BYTES);
    // Run the receiver's check here too, because a frame that the receiver rejects would close the connection.
    shape::check(body)?;
    let len = u32::try_from(body.len()).map_err(|_| FrameError::TooLargeToSend { max })?;
    header.copy_from_slice(&len.to_be_bytes());
    Ok(())
}

/// A writer that appends at most `left` bytes to a vector.
struct CappedWriter<'a> {
    buffer: &'a mut Vec<u8>,
    left: usize,
    overflow: bool,
}

impl Write for CappedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() > self.left {
            self.overflow = true;
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.left -= bytes.len();
        self.buffer.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Decodes one body, which must hold exactly one value.
///
/// # Errors
///
/// The bytes are not one MessagePack value, nest too deeply, or do not fit `T`.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, FrameError> {
    shape::check(body)?;
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(body);
    // rmp-serde does not count enums towards its limit; the shape check has counted all levels.
    deserializer.set_max_depth(shape::MAX_DEPTH + 2);
    Ok(T::deserialize(&mut deserializer)?)
}

/// An incremental decoder for frames whose bytes arrive in chunks of any size.
///
/// After an error the decoder returns no more values, since the rest of the stream cannot be trusted.
#[derive(Debug)]
pub struct Decoder {
    buffer: Vec<u8>,
    /// Offset of the next frame in `buffer`.
    start: usize,
    max: usize,
    broken: bool,
}

impl Decoder {
    /// Creates a decoder that accepts bodies of at most `max` bytes.
    pub fn new(max: usize) -> Self {
        Self { buffer: Vec::new(), start: 0, max, broken: false }
    }

    /// Adds received bytes. Call [`Decoder::next`] until it returns `None` before adding more: the buffer then holds at
    /// most one unfinished frame and the bytes of one call.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.broken {
            return;
        }
        self.compact();
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next complete frame's value, or `None` if more bytes are needed.
    ///
    /// # Errors
    ///
    /// A length above the limit (reported as soon as the header has arrived) or a body that does not decode. After
    /// that, every call returns [`FrameError::Broken`].
    #[allow(clippy::should_implement_trait, reason = "each call chooses its own type")]
    pub fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, FrameError> {
        if self.broken {
            return Err(FrameError::Broken);
        }
        let next = self.take();
        if next.is_err() {
            self.broken = true;
            self.buffer = Vec::new();
            self.start = 0;
        }
        next
    }

    /// Returns the number of received bytes that have not been decoded yet.
    pub fn pending(&self) -> usize {
        self.buffer.len() - self.start
    }

    fn take<T: DeserializeOwned>(&mut self) -> Result<Option<T>, FrameError> {
        let Some((header, rest)) = self.buffer[self.start..].split_first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let len = parse_body_len(*header, self.max)?;
        let Some(body) = rest.get(..len) else {
            return Ok(None);
        };
        let value = decode(body)?;
        self.start += HEADER_BYTES + len;
        Ok(Some(value))
    }

    /// Removes decoded bytes from the buffer.
    fn compact(&mut self) {
        if self.start == self.buffer.len() {
            self.buffer.clear();
            self.buffer.shrink_to(KEEP_BYTES);
        } else {
            self.buffer.drain(..self.start);
        }
        self.start = 0;
    }
}

/// Parses the body length from a frame's header, and fails if the length exceeds `max`.
pub fn parse_body_len(header: [u8; HEADER_BYTES], max: usize) -> Result<usize, FrameError> {
    let claimed = u32::from_be_bytes(header);
    match usize::try_from(claimed) {
        Ok(len) if len <= max => Ok(len),
        _ => Err(FrameError::TooLarge { claimed, max }),
    }
}

/// Reads one frame, blocking. Returns `None` if the input ends between frames. Each frame takes two reads, so use a
/// [`std::io::BufReader`] for many frames.
///
/// # Errors
///
/// As [`Decoder::next`], or the input fails or ends inside a frame.
pub fn read_frame<T: DeserializeOwned>(mut input: impl Read, max: usize) -> Result<Option<T>, FrameIoError> {
    let mut header = [0; HEADER_BYTES];
    let mut got = 0;
    while got < HEADER_BYTES {
        match input.read(&mut header[got..]) {
            Ok(0) if got == 0 => return Ok(None),
            Ok(0) => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            Ok(n) => got += n,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
    }
    let len = parse_body_len(header, max)?;
    // Allocate as bytes arrive instead of trusting the claimed length.
    let mut body = Vec::with_capacity(len.min(KEEP_BYTES));
    input.take(len as u64).read_to_end(&mut body)?;
    if body.len() < len {
        return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
    }
    Ok(Some(decode(&body)?))
}

/// Writes one frame in a single blocking write, then flushes.
///
/// # Errors
///
/// As [`encode`], or the output fails.
pub fn write_frame<T: Serialize + ?Sized>(
    mut output: impl Write,
    value: &T,
    max: usize,
) -> Result<(), FrameIoError> {
    output.write_all(&encode(value, max)?)?;
    output.flush()?;
    Ok(())
}
