//! How values are stored: MessagePack, with a struct's fields by position and an enum's variants by name.
//!
//! Every later release must read what is stored, so types change by these rules:
//!
//! - A new field comes last in its struct or variant, with `#[serde(default)]`. A missing field gets its default, and
//!   unknown fields are skipped.
//! - Until the [machine version](crate::version) rises, a new field stays empty and is not written: see `layouts.rs`.
//! - A field is never removed, moved or given another type.
//! - A variant keeps its stored name. If it is renamed in the code, it gets `#[serde(rename = "...")]`.
//! - An unknown variant is refused by name and nothing is changed, because its effect is unknown.
//!
//! Names of fields would cost much: a queued run takes 123 bytes of a snapshot, but 335 with names, and nearly twice the
//! time to read.

mod cursor;
mod environments;
pub mod forwarded;
mod layouts;
pub(crate) mod owners;
mod read;

pub use cursor::Unreadable;

use read::ValueReader;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Encodes a value for storage.
pub fn write<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    append(value, &mut bytes);
    bytes
}

/// Appends an encoded value to `bytes`.
pub fn append<T: Serialize>(value: &T, bytes: &mut Vec<u8>) {
    // Writing to memory fails only for values that MessagePack cannot hold. Stored types have none.
    rmp_serde::encode::write(bytes, value).expect("a stored type can be written");
}

/// How many bytes a value takes in storage. A writer that only counts would double the code of every encoder.
pub(crate) fn encoded_size<T: Serialize>(value: &T, scratch: &mut Vec<u8>) -> usize {
    scratch.clear();
    append(value, scratch);
    scratch.len()
}

/// Reads a value that any release has stored.
///
/// # Errors
/// The bytes are damaged, or hold a variant that this release does not know.
pub fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Unreadable> {
    T::deserialize(&mut ValueReader::<false>::new(bytes))
}

/// Like [`read`], but a struct may also be stored with the names of its fields, as in run history. This takes several times
/// the code for each type.
///
/// # Errors
/// As for [`read`].
pub fn read_named<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Unreadable> {
    T::deserialize(&mut ValueReader::<true>::new(bytes))
}

/// Reads one value, and returns the bytes after it.
///
/// # Errors
/// As for [`read`].
pub fn read_first<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), Unreadable> {
    let mut reader = ValueReader::<false>::new(bytes);
    let value = T::deserialize(&mut reader)?;
    Ok((value, reader.rest()))
}

#[cfg(test)]
mod tests;
