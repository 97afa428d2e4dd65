//! Virtual time and seeded random numbers, shared by the simulator and the capacity planner.
//!
//! `Micros` is a moment or a duration of virtual time. `Random` is a generator whose output depends only on its seed,
//! and is the same on every machine. A simulation derives an independent generator for each of its parts with
//! `Random::stream`, so that the draws of one part do not shift those of another. Probabilities are integers, in parts
//! per `MILLION`.

mod micros;
mod random;

pub use micros::Micros;
pub use random::{MILLION, Random};
