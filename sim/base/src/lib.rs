//! What the simulator and the capacity planner share: virtual time, and random numbers that a seed determines.

mod micros;
mod random;

pub use micros::Micros;
pub use random::{MILLION, Random};
