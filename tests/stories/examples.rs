//! Checks the job and pool files in `examples/`: each begins with a command to try it and is valid, and together they
//! use every supported key.

pub(crate) mod files;
pub(crate) mod keys;
pub(crate) mod refused;
