//! Tests of the simulator.

mod determinism;
mod goodput;
mod machines;
mod mutants;
mod seeds;
