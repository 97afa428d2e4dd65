//! Hidden commands, which nodes start.

pub(crate) mod check_cuda;
pub(crate) mod contained;
pub(crate) mod inside;
pub(crate) mod keeper;
pub(crate) mod ranks;
pub(crate) mod transfer;
