//! Tests of the simulator.

mod determinism;
mod machines;
mod mutants;
mod seeds;
