//! The messages that nodes and controllers exchange, and the types that name stored content.
//!
//! - [`node`]: control messages between a controller and a node.
//! - [`bulk`]: requests for blobs and logs, one per stream.
//! - [`enter`]: commands that people start inside running attempts.
//! - [`serve`]: requests to the instances of deployments.
//! - [`peer`]: requests of one controller to another.
//! - [`history`]: the position up to which run history was copied.
//! - [`artifacts`]: the logs and outputs that an attempt stored.
//! - [`note`]: the kinds of the notes in a report.
//! - [`usage`]: what a node and its attempts use.
//! - [`stacks`]: where the Python processes of an attempt are.
//!
//! These are plain values. The transport encodes them as MessagePack, so field order and variant names are part
//! of the protocol.

pub mod artifacts;
pub mod bulk;
mod content_address;
mod digest;
pub mod enter;
pub mod gpu_faults;
pub mod history;
pub mod log_copy;
pub mod node;
pub mod note;
mod payload;
pub mod peer;
pub mod serve;
pub mod stacks;
pub mod usage;

pub use content_address::{ContentAddress, InvalidContentAddress};
pub use digest::{Digest, NotADigest};
