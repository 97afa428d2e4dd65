//! Carries typed messages between the nodes and controllers of a cluster: QUIC with mutual TLS, framed `rmp-serde`. It
//! does not interpret the messages.
//!
//! ```text
//!  ClusterCa ── issue ──▶ Identity          tls      certificate that proves who a process is
//!                            │
//!  Endpoint::bind ◀──────────┘              endpoint one UDP socket
//!     │ accept / connect (Dialer: repeated) dial     reconnects
//!     ▼
//!  version handshake                        hello
//!     ▼
//!  Link ── send / recv by MessageClass      link     messages, ordered, bounded
//!       └─ open_bulk / accept_bulk          bulk     large data, one stream per request
//! ```

pub mod bulk;
pub mod close;
pub mod config;
pub mod dial;
pub mod endpoint;
pub mod error;
pub mod hello;
pub mod host_list;
pub mod link;
pub mod tls;

pub use tidegate_frame as frame;
