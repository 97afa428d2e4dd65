//! The error for a command-line argument whose value cannot be parsed.

use thiserror::Error;

#[derive(Debug, PartialEq, Eq, Error)]
pub enum InvalidArgument {
    /// The value does not have the expected form, which the field describes.
    #[error("give {0}")]
    Expected(&'static str),
    #[error("`{keyword}` is not {expected}")]
    Keyword { keyword: String, expected: &'static str },
    #[error("the name of the run is missing")]
    NoRun,
}
