//! Tests of the embedded scheduler, through its public names.

mod calls;
mod examples;
mod folders;
mod replicas;
mod sharing;
mod support;
