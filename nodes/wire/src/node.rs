//! Messages on the control stream between a controller and a node, after the handshake. They carry the core's own
//! messages, and with them the small blobs that those refer to, which saves a request for each.

use serde::{Deserialize, Serialize};
use tidegate_scheduler::ids::ContentId;
use tidegate_scheduler::message::{FromWorker, Report, ToWorker};
use tidegate_scheduler::time::Millis;

/// A message from a controller to a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ToNode {
    /// A message of the core.
    Say(ToWorker),
    /// Where the controllers are, as `ip:port`. Only machines that joined get this: older agents on a controller's own machine
    /// do not know the message, and read a file. Entries that begin with [`CONTROLLER_URL`] have the URLs for clients.
    Controllers { addresses: Vec<String> },
    /// A job specification. It is sent once for each connection, before the first `Start` that names it.
    Body {
        id: ContentId,
        /// The command job as JSON.
        #[serde(with = "serde_bytes")]
        body: Vec<u8>,
    },
    /// The setup command of the pool, which each of its nodes executes once. Sent on each connection before anything else.
    SetUp {
        /// A line for the shell.
        command: String,
    },
    /// The cluster's CA was renewed: get new certificates. Only machines that joined get this.
    RenewCertificates,
    /// The cluster's configuration for this node. The leader sends it when the agent attaches, and after each change.
    Configure(NodeConfiguration),
    /// How long a run without an `on_stall` rule must at least make no progress to be stalled; 0 means never. Sent after
    /// `Configure`.
    StallAfter(Millis),
}

/// What takes the place of the same keys in an agent's file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeConfiguration {
    /// The table `environments`, as JSON.
    pub environments: String,
    pub conda: bool,
    pub containers: bool,
    pub log_limit_mib: Option<u64>,
    /// Without `conda`, the node still builds the environments that need only `uv`, if it has that program.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub packages: bool,
}

/// From this protocol version of a link on, its agent reads [`NodeConfiguration::packages`].
pub const PACKAGES_PROTOCOL: u32 = 7;

/// From this protocol version of a link on, its agent reads [`ToNode::Configure`].
pub const CONFIGURE_PROTOCOL: u32 = 6;

/// From this protocol version of a link on, its agent reads `Assignment::settings`, `ToWorker::TimeLimit` and `Valid`.
pub const ATTEMPT_SETTINGS_PROTOCOL: u32 = 6;

/// From this protocol version of a link on, its agent reads jobs with data in datastores.
pub const DATASTORES_PROTOCOL: u32 = 6;

/// From this protocol version on, an agent reads `Assignment::resume`, and keeps checkpoints in datastores.
pub const CHECKPOINTS_PROTOCOL: u32 = 7;

/// From this protocol version of a link on, both ends read the messages about stalls.
pub const STALLS_PROTOCOL: u32 = 7;

/// From this protocol version of a link on, both ends read `FromWorker::Gpus`, `Assignment::gpu_policy` and
/// `GpuReading::device`.
pub const GPU_RECORDS_PROTOCOL: u32 = 8;

/// Precedes a URL in [`ToNode::Controllers`]. Agents of earlier releases would refuse another field, but take this for a comment.
pub const CONTROLLER_URL: &str = "# url ";

/// A message from a node to a controller.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum FromNode {
    /// A message for the core.
    Say(FromWorker),
    /// `FromWorker::Ended` with the small blobs of the attempt's artifacts. The controller makes them durable before the core
    /// gets the report. Larger blobs were sent before, on bulk streams.
    Ended {
        report: Box<Report>,
        /// The blobs, with at most `INLINE_BYTES` together.
        blobs: Vec<serde_bytes::ByteBuf>,
    },
}

/// The most bytes of blobs in one `Ended`.
pub const INLINE_BYTES: usize = 256 << 10;

/// The payload of the handshake of a node that a provider made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHello {
    /// The node's number. It must match the node's certificate.
    pub node: u64,
}

/// The payload of the handshake of a machine that joined. Controllers read both payloads as this type; those of 0037fe1
/// refuse a payload with more than the number, but no machine joins them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineHello {
    /// The node's number. It must match the node's certificate.
    pub node: u64,
    /// Differs between machines, and between two starts of a machine. Empty for a node that a provider made.
    #[serde(default)]
    pub boot: String,
    /// The name of the host, for messages.
    #[serde(default)]
    pub host: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controllers_read_both_payloads() {
        let read = |payload: &[u8]| rmp_serde::from_slice::<MachineHello>(payload);
        let local = rmp_serde::to_vec(&NodeHello { node: 7 }).unwrap();
        assert_eq!(read(&local).unwrap(), MachineHello { node: 7, ..MachineHello::default() });
        let machine = MachineHello { node: 7, boot: "b".into(), host: "gpu1".into() };
        let payload = rmp_serde::to_vec(&machine).unwrap();
        assert_eq!(read(&payload).unwrap(), machine);
        assert!(rmp_serde::from_slice::<NodeHello>(&payload).is_err(), "0037fe1 reads this type");
    }
}
