//! The state of a controller's copy of the cluster's data.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The data that is missing from one controller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    /// The number of missing files that another controller has.
    pub files: u64,
    /// Whether a part of the run history is missing.
    pub history: bool,
    /// The reason why files cannot be copied to the controller, if any.
    pub error: Option<String>,
}

impl Missing {
    /// Returns `true` if nothing is missing and there is no error.
    pub fn is_nothing(&self) -> bool {
        *self == Missing::default()
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.files, self.history) {
            (0, true) => write!(f, "history")?,
            (0, false) => write!(f, "an unknown number of files")?,
            (files, history) => {
                let plural = if files == 1 { "" } else { "s" };
                let more = if history { " and history" } else { "" };
                write!(f, "{files} file{plural}{more}")?;
            }
        }
        if let Some(error) = &self.error {
            write!(f, " ({error})")?;
        }
        Ok(())
    }
}
