//! Decodes any bytes, split into chunks of any size, as frames. The first byte sets the size of the chunks. Each
//! decoded message must survive encoding and decoding.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tidegate_transport::frame::{Decoder, decode, encode};

#[path = "../../transport/tests/all/frames/message.rs"]
mod message;

use message::SampleMessage;

const MAX: usize = 1 << 20;

fuzz_target!(|bytes: &[u8]| {
    let Some((&chunk_size, bytes)) = bytes.split_first() else { return };
    let whole = decode_frames(bytes, usize::MAX);
    let chunked = decode_frames(bytes, usize::from(chunk_size) + 1);
    // Compares encoded bytes, because NaN is not equal to itself.
    assert_eq!(whole, chunked, "splitting the bytes elsewhere must not change the result");
});

/// Decodes all frames of `bytes`, which arrive in chunks of `chunk_size` bytes. Returns each message encoded again, and
/// whether decoding ended with an error.
fn decode_frames(bytes: &[u8], chunk_size: usize) -> (Vec<Vec<u8>>, bool) {
    let mut decoder = Decoder::new(MAX);
    let mut frames = Vec::new();
    for chunk in bytes.chunks(chunk_size) {
        decoder.push(chunk);
        loop {
            match decoder.next::<SampleMessage>() {
                Ok(Some(message)) => {
                    let frame = encode(&message, MAX * 2).expect("a decoded message can be encoded");
                    let again: SampleMessage =
                        decode(&frame[4..]).expect("an encoded message can be decoded");
                    assert_eq!(message, again);
                    frames.push(frame);
                }
                Ok(None) => break,
                Err(_) => return (frames, true),
            }
        }
    }
    (frames, false)
}
