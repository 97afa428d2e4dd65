//! Carries typed messages between the nodes and controllers of a cluster, as `rmp-serde` frames over QUIC with mutual
//! TLS. The crate does not interpret the messages.
//!
//! The cluster's certificate authority, `ClusterCa`, issues an `Identity` to each process. The process uses the
//! identity to bind an `Endpoint`, which accepts and dials peers over one UDP socket. A `Dialer` reconnects to a peer
//! whenever the connection is lost.
//!
//! After the TLS handshake, both sides exchange a `Hello` to agree on a protocol version, and each gets a `Link`. A
//! link has two ordered message streams in each direction, one for consensus and one for control messages, with bounded
//! send queues. Large data uses bulk streams, one for each request, so that a slow transfer does not block messages.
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
//!
//! The crate also has two helpers for HTTP: `tls::web` provides the certificates and handshakes of HTTPS, and
//! `host_list` restricts which hosts a user-supplied URL may reach.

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
