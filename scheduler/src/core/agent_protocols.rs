//! Writes the protocol versions of agents to the log, so that a run starts only where its whole job is honoured.

use super::Core;
use crate::command::Observation;
use crate::ids::NodeId;
use crate::version;

impl Core {
    pub(super) fn on_worker_identified(&mut self, node: NodeId, protocol: u32) {
        if self.is_leading() && !self.state.is_standby() {
            self.watch.protocols.insert(node, protocol);
            self.log_agent_protocol(node, protocol);
        }
    }

    /// Logs what agents have reported under an earlier machine version. Called when the version has risen, so these
    /// observations precede every run that needs them.
    pub(super) fn log_agent_protocols(&mut self) {
        for (node, protocol) in self.watch.protocols.clone() {
            self.log_agent_protocol(node, protocol);
        }
    }

    fn log_agent_protocol(&mut self, node: NodeId, protocol: u32) {
        let is_news = self.state.node(node).is_some_and(|known| known.agent_protocol != Some(protocol));
        if is_news && self.state.version() >= version::AGENT_PROTOCOLS {
            self.observe(Observation::AgentIdentified { node, protocol });
        }
    }
}
