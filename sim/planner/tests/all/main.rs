//! Tests of the capacity planner, and of the scheduler's policies in virtual time.

mod cluster;
mod cluster_model;
mod damaged_traces;
mod fgd;
mod plan;
mod questions;
mod reservations;
mod shared_nodes;
mod soak;
mod traces;
