//! Why the value of an argument cannot be read.

use thiserror::Error;

#[derive(Debug, PartialEq, Eq, Error)]
pub(crate) enum InvalidArgument {
    /// The value has another form than this one.
    #[error("give {0}")]
    Expected(&'static str),
    #[error("`{keyword}` is not {expected}")]
    Keyword { keyword: String, expected: &'static str },
    #[error("the name of the run is missing")]
    NoRun,
}
