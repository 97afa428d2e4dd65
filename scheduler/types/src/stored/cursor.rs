//! A low-level MessagePack parser. Nothing in this module depends on the type being deserialized, so it is compiled
//! only once.

use serde::de::{self, Expected, Unexpected};
use std::fmt;
use thiserror::Error;

/// The maximum nesting depth that is accepted. The limit keeps damaged data from overflowing the stack.
const DEPTH: u16 = 200;

/// An error from deserializing stored bytes, with its cause and byte offset.
#[derive(Debug, PartialEq, Eq, Error)]
#[error("{}, at byte {}", .0.what, .0.at)]
// The error is boxed because every field's reader propagates it, and a single pointer generates the least code.
pub struct Unreadable(Box<UnreadableDetail>);

#[derive(Debug, PartialEq, Eq)]
struct UnreadableDetail {
    what: String,
    at: usize,
    names_enum: bool,
}

impl de::Error for Unreadable {
    fn custom<T: fmt::Display>(what: T) -> Self {
        Unreadable(Box::new(UnreadableDetail { what: what.to_string(), at: 0, names_enum: false }))
    }
}

impl Unreadable {
    /// Sets the byte offset of an error that has none yet, such as one created by a type's own deserializer.
    #[cold]
    pub(super) fn with_position(mut self, at: usize) -> Unreadable {
        if self.0.at == 0 {
            self.0.at = at;
        }
        self
    }

    /// Appends the enum name `name` to the error message, unless the message already names an enum. Only the innermost
    /// enum is therefore named.
    #[cold]
    pub(super) fn in_enum(mut self, name: &str) -> Unreadable {
        if !self.0.names_enum {
            self.0.names_enum = true;
            self.0.what = format!("{} in {name}", self.0.what);
        }
        self
    }
}

/// The header of a MessagePack value: its type, with the content of a scalar or the length of an array or map.
pub(super) enum ValueHeader<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(&'de str),
    Bytes(&'de [u8]),
    Array(u32),
    Map(u32),
}

impl ValueHeader<'_> {
    #[cold]
    fn mismatch(self, expected: &dyn Expected, at: usize) -> Unreadable {
        let found = match self {
            ValueHeader::Nil => Unexpected::Unit,
            ValueHeader::Bool(value) => Unexpected::Bool(value),
            ValueHeader::Unsigned(value) => Unexpected::Unsigned(value),
            ValueHeader::Signed(value) => Unexpected::Signed(value),
            ValueHeader::Float(value) => Unexpected::Float(value),
            ValueHeader::Text(text) => Unexpected::Str(text),
            ValueHeader::Bytes(bytes) => Unexpected::Bytes(bytes),
            ValueHeader::Array(_) => Unexpected::Seq,
            ValueHeader::Map(_) => Unexpected::Map,
        };
        <Unreadable as de::Error>::invalid_type(found, expected).with_position(at)
    }
}

/// A read position in MessagePack bytes. A cursor is not used again after an error.
pub(super) struct ByteCursor<'de> {
    bytes: &'de [u8],
    at: usize,
    /// The number of further nesting levels that may be entered.
    depth: u16,
}

impl<'de> ByteCursor<'de> {
    #[inline]
    pub(super) fn new(bytes: &'de [u8]) -> Self {
        ByteCursor { bytes, at: 0, depth: DEPTH }
    }

    #[inline]
    pub(super) fn position(&self) -> usize {
        self.at
    }

    #[inline]
    pub(super) fn rest(&self) -> &'de [u8] {
        &self.bytes[self.at..]
    }

    #[cold]
    pub(super) fn error(&self, what: &str) -> Unreadable {
        <Unreadable as de::Error>::custom(what).with_position(self.at)
    }

    /// Consumes the next byte if it equals `marker`. Returns `true` if the byte was consumed.
    #[inline]
    pub(super) fn take_marker(&mut self, marker: u8) -> bool {
        let is_next = self.peek() == Some(marker);
        if is_next {
            self.at += 1;
        }
        is_next
    }

    #[inline]
    pub(super) fn is_at_map(&self) -> bool {
        matches!(self.peek(), Some(0x80..=0x8f | 0xde | 0xdf))
    }

    /// Reads the header of an array, and returns its length.
    #[inline]
    pub(super) fn read_array_len(&mut self, expected: &dyn Expected) -> Result<u32, Unreadable> {
        let begin = self.at;
        match self.read_header()? {
            ValueHeader::Array(length) => Ok(length),
            other => Err(other.mismatch(expected, begin)),
        }
    }

    /// Reads the header of a map, and returns its length.
    #[inline]
    pub(super) fn map(&mut self, expected: &dyn Expected) -> Result<u32, Unreadable> {
        let begin = self.at;
        match self.read_header()? {
            ValueHeader::Map(length) => Ok(length),
            other => Err(other.mismatch(expected, begin)),
        }
    }

    /// Reads the name of a variant or a field.
    #[inline]
    pub(super) fn name(&mut self, expected: &dyn Expected) -> Result<&'de str, Unreadable> {
        let begin = self.at;
        match self.read_header()? {
            ValueHeader::Text(name) => Ok(name),
            other => Err(other.mismatch(expected, begin)),
        }
    }

    /// Enters one level of nesting, or fails if the depth limit has been reached.
    #[inline]
    pub(super) fn enter(&mut self) -> Result<(), Unreadable> {
        if self.depth == 0 {
            return Err(self.error("the values are nested too deeply"));
        }
        self.depth -= 1;
        Ok(())
    }

    #[inline]
    pub(super) fn leave(&mut self) {
        self.depth += 1;
    }

    /// Skips the next `count` values, including everything nested in them.
    pub(super) fn skip(&mut self, count: u32) -> Result<(), Unreadable> {
        let mut left = u64::from(count);
        while left > 0 {
            let inside = match self.read_header()? {
                ValueHeader::Array(length) => u64::from(length),
                ValueHeader::Map(length) => 2 * u64::from(length),
                _ => 0,
            };
            left = (left - 1).saturating_add(inside);
        }
        Ok(())
    }

    #[inline]
    fn text(&mut self, length: usize) -> Result<&'de str, Unreadable> {
        str::from_utf8(self.take(length)?).map_err(|_| self.error("a text is not UTF-8"))
    }

    #[inline]
    fn take(&mut self, count: usize) -> Result<&'de [u8], Unreadable> {
        match self.rest().split_at_checked(count) {
            Some((taken, _)) => {
                self.at += count;
                Ok(taken)
            }
            None => Err(self.error("the bytes end early")),
        }
    }

    #[inline]
    fn read_bytes<const N: usize>(&mut self) -> Result<[u8; N], Unreadable> {
        let mut number = [0; N];
        number.copy_from_slice(self.take(N)?);
        Ok(number)
    }

    #[inline]
    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    #[inline]
    fn read_length(&mut self, wide: u8) -> Result<u32, Unreadable> {
        Ok(match wide {
            0 => u8::from_be_bytes(self.read_bytes()?).into(),
            1 => u16::from_be_bytes(self.read_bytes()?).into(),
            _ => u32::from_be_bytes(self.read_bytes()?),
        })
    }

    #[inline]
    pub(super) fn read_header(&mut self) -> Result<ValueHeader<'de>, Unreadable> {
        let [marker] = self.read_bytes()?;
        Ok(match marker {
            0x00..=0x7f => ValueHeader::Unsigned(marker.into()),
            0x80..=0x8f => ValueHeader::Map((marker & 0x0f).into()),
            0x90..=0x9f => ValueHeader::Array((marker & 0x0f).into()),
            0xa0..=0xbf => ValueHeader::Text(self.text((marker & 0x1f).into())?),
            0xc0 => ValueHeader::Nil,
            0xc2 | 0xc3 => ValueHeader::Bool(marker == 0xc3),
            0xc4..=0xc6 => {
                let length = self.read_length(marker - 0xc4)?;
                ValueHeader::Bytes(self.take(length as usize)?)
            }
            0xca => ValueHeader::Float(f32::from_be_bytes(self.read_bytes()?).into()),
            0xcb => ValueHeader::Float(f64::from_be_bytes(self.read_bytes()?)),
            0xcc => ValueHeader::Unsigned(u8::from_be_bytes(self.read_bytes()?).into()),
            0xcd => ValueHeader::Unsigned(u16::from_be_bytes(self.read_bytes()?).into()),
            0xce => ValueHeader::Unsigned(u32::from_be_bytes(self.read_bytes()?).into()),
            0xcf => ValueHeader::Unsigned(u64::from_be_bytes(self.read_bytes()?)),
            0xd0 => ValueHeader::Signed(i8::from_be_bytes(self.read_bytes()?).into()),
            0xd1 => ValueHeader::Signed(i16::from_be_bytes(self.read_bytes()?).into()),
            0xd2 => ValueHeader::Signed(i32::from_be_bytes(self.read_bytes()?).into()),
            0xd3 => ValueHeader::Signed(i64::from_be_bytes(self.read_bytes()?)),
            0xd9..=0xdb => {
                let length = self.read_length(marker - 0xd9)?;
                ValueHeader::Text(self.text(length as usize)?)
            }
            0xdc | 0xdd => ValueHeader::Array(self.read_length(marker - 0xdb)?),
            0xde | 0xdf => ValueHeader::Map(self.read_length(marker - 0xdd)?),
            0xe0..=0xff => ValueHeader::Signed(i64::from(marker as i8)),
            0xc1 | 0xc7..=0xc9 | 0xd4..=0xd8 => {
                return Err(self.error(&format!("byte {marker:#04x} begins no value")));
            }
        })
    }
}
