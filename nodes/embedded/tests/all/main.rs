//! Tests of the embedded scheduler, through its public names.

mod calls;
mod examples;
mod folders;
mod replicas;
mod retries;
mod sharing;
mod support;
mod waiting;
