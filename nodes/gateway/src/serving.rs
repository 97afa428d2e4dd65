//! Online endpoints. Every controller routes their requests to instances, and the leader starts and stops those.

pub(crate) mod collector;
mod exchange;
pub(crate) mod instance;
pub(crate) mod lead;
pub(crate) mod meters;
pub(crate) mod proxy;
pub(crate) mod samples;
pub(crate) mod stored;
pub(crate) mod table;
