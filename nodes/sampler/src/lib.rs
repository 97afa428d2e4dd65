//! Chooses the values of a sweep's trials. All is a function of the search space, a seed and the earlier trials.
//!
//! Samplers work in the unit cube, with an axis for each parameter. The [`SearchSpace`] turns a place there into values.

mod normal;
mod parzen;
mod random;
mod sampler;
mod space;

pub use sampler::{Sampler, Sampling, TrialOutcome};
pub use space::{NumberScale, NumberSpread, Parameter, SearchSpace};
