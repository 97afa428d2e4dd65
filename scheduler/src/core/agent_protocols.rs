//! Writes to the log what agents are capable of, so that a run starts only where its whole job is honoured, and where it
//! gets nothing of other users.

use super::Core;
use crate::build_tools::BuildTools;
use crate::command::{Command, Observation};
use crate::ids::NodeId;
use crate::isolation::{ISOLATION_PROTOCOL, Isolation};
use crate::version;

impl Core {
    pub(super) fn on_worker_identified(&mut self, node: NodeId, protocol: u32) {
        let is_news = self.state.node(node).is_some_and(|known| known.agent_protocol != Some(protocol));
        if is_news && !self.state.is_standby() {
            self.observe(Observation::AgentIdentified { node, protocol });
        }

        // An agent that was downgraded cannot withdraw its report.
        if protocol < ISOLATION_PROTOCOL && self.is_leading() {
            self.on_isolation(node, Isolation::Confined);
        }
    }

    /// Logs a node's isolation if it has changed. Agents repeat their report after each health check, so it reaches the
    /// log once all controllers can read it.
    pub(super) fn on_isolation(&mut self, node: NodeId, isolation: Isolation) {
        let is_news = self.state.node(node).is_some() && self.state.reported_isolation(node) != isolation;
        if is_news && self.state.version() >= version::ISOLATION {
            self.enqueue_once(Command::Observed(Observation::IsolationReported { node, isolation }));
        }
    }

    /// Logs the tools that a node lacks, if they have changed. Local nodes need no record, since the server that admits a
    /// run sees their tools itself.
    pub(super) fn on_missing_tools(&mut self, node: NodeId, missing: BuildTools) {
        let is_news = self.state.node(node).is_some_and(|known| known.missing_tools != Some(missing));
        let is_remote = self.state.machines().node(node).is_some();
        if is_news && is_remote && self.state.version() >= version::BUILD_TOOLS {
            self.enqueue_once(Command::Observed(Observation::ToolsReported { node, missing }));
        }
    }
}
