//! Turns the bytes of a file that a person has saved into text. Nothing is guessed, and no byte is replaced.

use std::io::{self, Read};

use encoding_rs::{DecoderResult, Encoding, UTF_8};

/// The place at which bytes stop being text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not {encoding} text; save the file as UTF-8")]
pub struct InvalidText {
    pub encoding: &'static str,
    /// The line, counted from 1.
    pub line: usize,
    /// The character in that line, counted from 1.
    pub column: usize,
}

/// Decodes `bytes` as UTF-8, or as UTF-16 if their byte order mark says so. The mark is dropped.
pub fn decode(bytes: &[u8]) -> Result<String, InvalidText> {
    decode_as(bytes, UTF_8, TextExtent::Whole)
}

/// Reads all of `reader`, and decodes it like [`decode`].
pub fn read(mut reader: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes)?;
    decode(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// How much of a file is decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextExtent {
    Whole,
    /// Only its first bytes, which may end within a character.
    Head,
}

/// Decodes `bytes` like [`decode`], but in `encoding` if they have no byte order mark.
pub fn decode_as(bytes: &[u8], encoding: &'static Encoding, part: TextExtent) -> Result<String, InvalidText> {
    let mut decoder = encoding.new_decoder();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(capacity.expect("the bytes fit in memory"));
    let (result, _) =
        decoder.decode_to_string_without_replacement(bytes, &mut text, part == TextExtent::Whole);

    // No text has NUL characters, but UTF-16 without a mark would pass for UTF-8 that is full of them.
    let valid = match text.split_once('\0') {
        Some((before, _)) => before,
        None if result == DecoderResult::InputEmpty => return Ok(text),
        None => &text,
    };
    Err(InvalidText {
        encoding: decoder.encoding().name(),
        line: valid.matches('\n').count() + 1,
        column: valid.chars().rev().take_while(|c| *c != '\n').count() + 1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode_utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn a_byte_order_mark_names_the_encoding_and_is_dropped() {
        let marked = "\u{feff}größe: €\n";
        let files =
            [marked.into(), encode_utf16(marked, u16::to_le_bytes), encode_utf16(marked, u16::to_be_bytes)];
        for bytes in files {
            assert_eq!(decode(&bytes).unwrap(), "größe: €\n");
            assert_eq!(
                decode_as(&bytes, encoding_rs::WINDOWS_1252, TextExtent::Whole).unwrap(),
                "größe: €\n"
            );
        }
    }

    #[test]
    fn other_bytes_are_refused_with_their_place() {
        let find = |bytes: &[u8]| decode(bytes).map_err(|error| (error.encoding, error.line, error.column));
        assert_eq!(find(b"a\n\xc3\xb6: caf\xe9\n"), Err(("UTF-8", 2, 7)));
        assert_eq!(find(&encode_utf16("a: b", u16::to_le_bytes)), Err(("UTF-8", 1, 2)));
        assert_eq!(find(b"\xff\xfea\0\0\xd8b\0"), Err(("UTF-16LE", 1, 2)), "half of a surrogate pair");
        assert_eq!(find(b"\xff\xfe\0\0a\0\0\0"), Err(("UTF-16LE", 1, 1)), "UTF-32");
    }

    #[test]
    fn only_the_head_of_a_file_may_end_within_a_character() {
        assert_eq!(decode_as(b"caf\xc3", UTF_8, TextExtent::Head).unwrap(), "caf");
        assert!(decode(b"caf\xc3").is_err());
    }
}
