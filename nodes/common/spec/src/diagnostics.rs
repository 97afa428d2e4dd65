//! Errors and warnings about a specification, with suggestions for correcting it.

pub(crate) mod bare_durations;
pub(crate) mod error;
pub(crate) mod ignored;
pub(crate) mod likely_cause;
pub(crate) mod suggestion;
pub(crate) mod supported;
