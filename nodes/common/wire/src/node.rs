//! Messages on the control stream between a controller and a node, after the handshake. They carry the core's own
//! messages, and with them the small blobs that those refer to, which saves a request for each.

use serde::{Deserialize, Serialize};
use tidegate_types::ids::ContentId;
use tidegate_types::message::{FromWorker, Report, ToWorker};
use tidegate_types::time::Millis;

pub use tidegate_types::message::SAVES_PROTOCOL;

/// A message from a controller to a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ToNode {
    /// A message from the scheduler core.
    Say(ToWorker),
    /// The addresses of the controllers, as `ip:port`. Only machines that joined get this message: older agents on a
    /// controller's own machine do not know it, and read a file. Entries that begin with [`CONTROLLER_URL`] have the
    /// URLs for clients.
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
        /// The command line, which a shell runs.
        command: String,
    },
    /// Instructs the node to get new certificates, because the cluster's CA was renewed. Only machines that joined get
    /// this message.
    RenewCertificates,
    /// The cluster's configuration for this node. The leader sends it when the agent attaches, and after each change.
    Configure(NodeConfiguration),
    /// The minimum time without progress after which a run without an `on_stall` rule counts as stalled; 0 means never.
    /// Sent after `Configure`.
    StallAfter(Millis),
}

/// The cluster's settings for a node, which override the same keys in the agent's configuration file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeConfiguration {
    /// The table `environments`, as JSON.
    pub environments: String,
    pub conda: bool,
    pub containers: bool,
    pub log_limit_mib: Option<u64>,
    /// Only a leader of 0.6.0 sets this, to have Python packages installed although `conda` is off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub packages: bool,
}

/// The prefix of a URL in [`ToNode::Controllers`]. Agents of 0.6.0 would refuse another field, but treat an
/// entry with this prefix as a comment.
pub const CONTROLLER_URL: &str = "# url ";

/// A message from a node to a controller.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum FromNode {
    /// A message for the scheduler core.
    Say(FromWorker),
    /// `FromWorker::Ended` with the small blobs of the attempt's artifacts. The controller makes them durable before the core
    /// gets the report. Larger blobs were sent before, on bulk streams.
    Ended {
        report: Box<Report>,
        /// The blobs, with a total size of at most `INLINE_BYTES`.
        blobs: Vec<serde_bytes::ByteBuf>,
    },
    /// The names of attempts on the node, by which a restored cluster reports the runs that it does not know. Sent before
    /// each `Attach`, from [`TAKEOVER_PROTOCOL`] on.
    Names(Vec<AttemptName>),
}

/// The protocol version from which an agent names its runs, and sends the files of its saves again to a leader that lacks
/// them.
pub const TAKEOVER_PROTOCOL: u32 = 11;

/// The run to which an attempt belongs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptName {
    pub fence: tidegate_types::ids::Fence,
    pub workspace: String,
    pub run: String,
}

/// The maximum total size in bytes of the blobs in one `Ended`.
pub const INLINE_BYTES: usize = 256 << 10;

/// The handshake payload of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineHello {
    /// The node's number. It must match the node's certificate.
    pub node: u64,
    /// An identifier that differs between machines, and between two boots of a machine. Empty for a node that a
    /// provider created.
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
    fn controllers_decode_the_hello_of_both_local_nodes_and_machines() {
        let read = |payload: &[u8]| rmp_serde::from_slice::<MachineHello>(payload);
        // A local node of 0.6.0 sends only its number.
        let local = rmp_serde::to_vec(&(7,)).unwrap();
        assert_eq!(read(&local).unwrap(), MachineHello { node: 7, ..MachineHello::default() });
        let machine = MachineHello { node: 7, boot: "b".into(), host: "gpu1".into() };
        let payload = rmp_serde::to_vec(&machine).unwrap();
        assert_eq!(read(&payload).unwrap(), machine);
    }
}
