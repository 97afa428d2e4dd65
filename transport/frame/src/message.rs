//! Messages whose encoder and decoder are compiled once.

use crate::FrameError;

/// A message of a bulk stream. Implement it with [`impl_message`](crate::impl_message).
///
/// Generic code is compiled again in every crate that calls it, and several crates send the same messages. These methods
/// are not generic, so only the crate that defines a message compiles its encoder and its decoder.
pub trait Message: Sized {
    /// Encodes the message as one frame.
    ///
    /// # Errors
    ///
    /// As [`encode`](crate::encode).
    fn encode_frame(&self, max: usize) -> Result<Vec<u8>, FrameError>;

    /// Decodes the body of one frame.
    ///
    /// # Errors
    ///
    /// As [`decode`](crate::decode).
    fn decode_body(body: &[u8]) -> Result<Self, FrameError>;
}

/// Implements [`Message`] for types that implement serde's `Serialize` and `Deserialize`.
#[macro_export]
macro_rules! impl_message {
    ($($message:ty),+ $(,)?) => {$(
        impl $crate::Message for $message {
            #[inline(never)]
            fn encode_frame(&self, max: usize) -> Result<Vec<u8>, $crate::FrameError> {
                $crate::encode(self, max)
            }

            #[inline(never)]
            fn decode_body(body: &[u8]) -> Result<Self, $crate::FrameError> {
                $crate::decode(body)
            }
        }
    )+};
}

impl_message!(());
