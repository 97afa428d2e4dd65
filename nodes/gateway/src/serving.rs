//! Routes the requests of online endpoints to their instances.

mod exchange;
pub(crate) mod proxy;
mod samples;
