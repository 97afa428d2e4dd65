//! Routes for what has happened: changes as they come, events, samples, and what was taken away.

pub(crate) mod changes;
pub(crate) mod events;
pub(crate) mod goodput;
pub(crate) mod interruptions;
pub(crate) mod series;
pub(crate) mod timeline;
