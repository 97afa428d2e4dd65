//! Routes the requests of online endpoints to their instances.

mod access;
mod answer;
mod cors;
mod exchange;
mod headers;
mod multipart;
mod openai;
pub(crate) mod proxy;
mod samples;
