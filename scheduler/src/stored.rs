//! The storage format of the state and the log. [`tidegate_types::stored`] describes it, and how stored types may change.

mod environments;
pub mod forwarded;
mod layouts;
pub(crate) mod owners;

pub(crate) use tidegate_types::stored::encoded_size;
pub use tidegate_types::stored::{Unreadable, append, read, read_first, read_named, write};

#[cfg(test)]
mod tests;
