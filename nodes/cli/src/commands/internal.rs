//! Hidden commands, which nodes start.

#[cfg(feature = "server")]
pub(crate) mod check_cuda;
#[cfg(feature = "server")]
pub(crate) mod contained;
pub(crate) mod find_credentials;
#[cfg(feature = "server")]
pub(crate) mod inside;
#[cfg(feature = "server")]
pub(crate) mod keeper;
#[cfg(feature = "server")]
pub(crate) mod ranks;
#[cfg(feature = "server")]
pub(crate) mod transfer;
