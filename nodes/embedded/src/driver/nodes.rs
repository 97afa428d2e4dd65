//! Provisions the nodes that the core requests, from their source or at once, and releases them.

use super::EmbeddedDriver;
use crate::error::{SchedulerError, error_text};
use crate::pool::{AnySource, WantedNode};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::message::FromWorker;
use tidegate_scheduler::{Input, ProviderEvent};
use tokio::task::JoinSet;

#[derive(Default)]
pub(crate) struct SourcedNodes {
    /// The node source of each pool, keyed by the pool's name in lower case, as the core compares it.
    pub(crate) sources: BTreeMap<String, Arc<dyn AnySource>>,
    /// The single task of each node, which ends when its `JoinSet` is dropped.
    pub(super) tasks: BTreeMap<NodeId, JoinSet<()>>,
}

/// Where the nodes of a pool come from.
enum NodeOrigin {
    Program,
    Source(Arc<dyn AnySource>),
    /// The pool was stored with a source, which this program does not provide.
    Missing,
}

fn attach(node: NodeId) -> Input {
    Input::Worker { node, message: FromWorker::Attach { incarnation: 1, attempts: Vec::new() } }
}

impl EmbeddedDriver {
    fn origin(&self, id: NodeId) -> Option<(WantedNode, NodeOrigin)> {
        let state = self.core.state();
        let pool = &state.pool(state.node(id)?.pool)?.settings;
        let origin = match self.nodes.sources.get(&pool.name.to_ascii_lowercase()) {
            _ if pool.provider.is_empty() => NodeOrigin::Program,
            Some(source) => NodeOrigin::Source(source.clone()),
            None => NodeOrigin::Missing,
        };
        Some((WantedNode { id, pool: pool.name.clone(), capacity: pool.size.capacity }, origin))
    }

    pub(super) fn provision(&mut self, node: NodeId) {
        let Some((wanted, origin)) = self.origin(node) else { return };
        let is_coming = self.core.state().node(node).is_some_and(|node| node.is_coming());
        let inbox = self.inbox.clone();
        let failed = move |reason| Input::Provider { node, event: ProviderEvent::Failed { reason } };
        match origin {
            NodeOrigin::Program if is_coming => inbox.step(attach(node)),
            NodeOrigin::Missing if is_coming => {
                inbox.step(failed("this program has no source for the pool".into()))
            }
            NodeOrigin::Program | NodeOrigin::Missing => {}
            NodeOrigin::Source(source) => drop(self.nodes.tasks.entry(node).or_default().spawn(async move {
                if is_coming {
                    inbox.step(Input::Provider { node, event: ProviderEvent::Booting });
                    let address = match source.clone().create_any(wanted.clone()).await {
                        Ok(address) => address,
                        Err(error) => return inbox.step(failed(error_text(&error))),
                    };
                    inbox.step(Input::Worker { node, message: FromWorker::Reachable { address } });
                    inbox.step(attach(node));
                }
                inbox.step(failed(source.lost_any(wanted).await));
            })),
        }
    }

    /// Resumes `node` if the core has set it aside and it is only a share of this program.
    ///
    /// The core sets aside a node on which calls fail. A share of the program cannot be the cause of those failures,
    /// and setting it aside would lower the limit.
    pub(super) fn keep_in_use(&mut self, node: NodeId) {
        if self.core.state().set_aside_until(node).is_some()
            && matches!(self.origin(node), Some((_, NodeOrigin::Program)))
        {
            self.order(ClientCommand::ResumeNode { node });
        }
    }

    pub(super) fn release(&mut self, node: NodeId) {
        let inbox = self.inbox.clone();
        let gone = move || {
            inbox.run(move |driver| {
                driver.nodes.tasks.remove(&node);
                driver.step(Input::Provider { node, event: ProviderEvent::Gone });
            });
        };
        match self.origin(node) {
            Some((wanted, NodeOrigin::Source(source))) => {
                let mut earlier = self.nodes.tasks.remove(&node).unwrap_or_default();
                self.nodes.tasks.entry(node).or_default().spawn(async move {
                    earlier.shutdown().await;
                    let mut failures = 0;
                    while let Err(error) = source.clone().delete_any(wanted.clone()).await {
                        tracing::warn!(%node, error = error_text(&error), "a node cannot be deleted; trying again");
                        tokio::time::sleep(Duration::from_millis(agreed::pause(failures).0)).await;
                        failures += 1;
                    }
                    gone();
                });
            }
            // Keep the node until its source is available. A node without an address was never ready, so it is dropped
            // below.
            Some((wanted, NodeOrigin::Missing))
                if self.core.state().node(node).is_some_and(|node| !node.address.is_empty()) =>
            {
                tracing::warn!(%node, pool = wanted.pool, "a node is kept until a program has the source of its pool");
            }
            Some((_, NodeOrigin::Program | NodeOrigin::Missing)) | None => gone(),
        }
    }

    /// Stops the nodes' tasks, and deletes the machines from node sources if the scheduler has no folder. Without a
    /// folder, no later start would know those machines.
    pub(super) async fn delete_unremembered_nodes(mut self) -> Result<(), SchedulerError> {
        for (_, mut task) in std::mem::take(&mut self.nodes.tasks) {
            task.shutdown().await;
        }
        let mut deletions = JoinSet::new();
        for (id, _) in self.core.state().nodes().filter(|_| self.folder.is_none()) {
            if let Some((wanted, NodeOrigin::Source(source))) = self.origin(id) {
                deletions.spawn(async move {
                    let deleted = source.delete_any(wanted).await;
                    deleted.map_err(|error| SchedulerError::NodeLeft { node: id, reason: error_text(&error) })
                });
            }
        }
        deletions.join_all().await.into_iter().collect()
    }
}
