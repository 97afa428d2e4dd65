//! Typed calls about pools, nodes, sizes and quota.

use crate::client::Client;
use crate::error::ClientError;
use crate::request::{present, segment};
use serde_json::{Value, json};
use tidegate_api::{
    DrainReason, Eviction, GpuState, GpuView, NodeDrain, NodeView, Page, PoolShareView, PoolView, PutPreview,
    QuotaPut, QuotaView, RunQuotaPut, RunQuotaView, SizeView, TopItem,
};

/// A filter for listing nodes. The fields are the query parameters of `GET /nodes`.
#[derive(Debug, Clone, Default)]
pub struct NodeSelection {
    pub pool: Option<String>,
    pub machine: Option<String>,
    pub limit: Option<usize>,
    pub cursor: Option<String>,
}

impl Client {
    pub fn pools(&self) -> Result<Page<PoolView>, ClientError> {
        // Without a workspace, the list covers all of them.
        if self.workspace().is_some()
            && let Some(pools) = self.find_known(|settings| Some(settings.pools.clone()))
        {
            return Ok(Page::whole(pools));
        }
        self.get("/pools", &[])
    }

    pub fn pool(&self, name: &str) -> Result<PoolView, ClientError> {
        if let Some(pool) =
            self.find_known(|settings| settings.pools.iter().find(|pool| pool.name == name).cloned())
        {
            return Ok(pool);
        }
        self.get(&format!("/pools/{}", segment(name)), &[])
    }

    /// Creates or changes a pool. The body has the keys of a pool file.
    pub fn apply_pool(&self, name: &str, body: &Value) -> Result<PoolView, ClientError> {
        self.put(&format!("/pools/{}", segment(name)), &[], body)
    }

    /// Returns what [`Client::apply_pool`] would do, without changing anything.
    pub fn dry_run_pool(&self, name: &str, body: &Value) -> Result<PutPreview, ClientError> {
        self.post(&format!("/pools/{}/dry-run", segment(name)), &[], body)
    }

    pub fn drain_pool(&self, name: &str, body: &DrainReason) -> Result<PoolView, ClientError> {
        self.post(&format!("/pools/{}/drain", segment(name)), &[], body)
    }

    pub fn resume_pool(&self, name: &str) -> Result<PoolView, ClientError> {
        self.post(&format!("/pools/{}/resume", segment(name)), &[], &json!({}))
    }

    /// Succeeds if every machine of a pool sees the new file `marker`, and the caller's runs can write beside it.
    pub fn check_pool_directory(&self, name: &str, marker: &str) -> Result<(), ClientError> {
        self.command_with(
            &format!("/pools/{}/directory-check", segment(name)),
            &[("marker", marker.to_owned())],
            &json!({}),
        )
    }

    pub fn node(&self, name: &str) -> Result<NodeView, ClientError> {
        self.get(&format!("/nodes/{}", segment(name)), &[])
    }

    pub fn drain_node(&self, name: &str, body: &DrainReason) -> Result<NodeView, ClientError> {
        self.post(&format!("/nodes/{}/drain", segment(name)), &[], body)
    }

    /// Drains a node like [`Client::drain_node`], with a deadline for the node's runs if `body` has one.
    pub fn drain_node_within(&self, name: &str, body: &NodeDrain) -> Result<NodeView, ClientError> {
        self.post(&format!("/nodes/{}/drain", segment(name)), &[], body)
    }

    pub fn resume_node(&self, name: &str) -> Result<NodeView, ClientError> {
        self.post(&format!("/nodes/{}/resume", segment(name)), &[], &json!({}))
    }

    /// Lists one page of GPUs. `node` is the name of a node or of a machine.
    pub fn list_gpus(
        &self,
        pool: Option<String>,
        node: Option<String>,
        state: Option<GpuState>,
        cursor: Option<String>,
    ) -> Result<Page<GpuView>, ClientError> {
        let state = state.map(|state| state.to_string());
        self.get("/gpus", &present([("pool", pool), ("node", node), ("state", state), ("cursor", cursor)]))
    }

    /// Stops starting new runs on one GPU of a node.
    pub fn drain_gpu(&self, node: &str, device: u8, body: &DrainReason) -> Result<GpuView, ClientError> {
        self.post(&format!("/nodes/{}/gpus/{device}/drain", segment(node)), &[], body)
    }

    /// Ends the drain of one GPU of a node.
    pub fn resume_gpu(&self, node: &str, device: u8) -> Result<GpuView, ClientError> {
        self.post(&format!("/nodes/{}/gpus/{device}/resume", segment(node)), &[], &json!({}))
    }

    pub fn revoke_node(&self, name: &str) -> Result<NodeView, ClientError> {
        self.post(&format!("/nodes/{}/revoke", segment(name)), &[], &json!({}))
    }

    /// Forgets the VM of a node that is leaving, without its cloud's confirmation.
    pub fn forget_node(&self, name: &str) -> Result<NodeView, ClientError> {
        self.post(&format!("/nodes/{}/forget", segment(name)), &[], &json!({}))
    }

    pub fn evict_node(&self, name: &str, body: &Eviction) -> Result<NodeView, ClientError> {
        self.post(&format!("/nodes/{}/evict", segment(name)), &[], body)
    }

    pub fn quotas(&self) -> Result<Page<QuotaView>, ClientError> {
        self.get("/quotas", &[])
    }

    pub fn set_quota(&self, body: &QuotaPut) -> Result<QuotaView, ClientError> {
        self.put("/quotas", &[], body)
    }

    /// Lists the quotas on the resources that runs hold.
    pub fn run_quotas(&self) -> Result<Page<RunQuotaView>, ClientError> {
        if let Some(quotas) = self.find_submission().and_then(|(_, facts)| facts.quotas.clone()) {
            return Ok(Page::whole(quotas));
        }
        self.get("/run-quotas", &[])
    }

    pub fn set_run_quota(&self, body: &RunQuotaPut) -> Result<RunQuotaView, ClientError> {
        self.put("/run-quotas", &[], body)
    }

    /// Lists who holds which resources in `pool`, or in every pool if it is `None`.
    pub fn shares(&self, pool: Option<String>) -> Result<Page<PoolShareView>, ClientError> {
        self.get("/shares", &present([("pool", pool)]))
    }

    /// Deletes a pool. With `force`, the pool's runs are cancelled.
    pub fn delete_pool(&self, name: &str, force: bool) -> Result<(), ClientError> {
        self.delete(&format!("/pools/{}", segment(name)), &[("force", force.to_string())])
    }

    pub fn nodes(&self, which: NodeSelection) -> Result<Page<NodeView>, ClientError> {
        let NodeSelection { pool, machine, limit, cursor } = which;
        let limit = limit.map(|limit| limit.to_string());
        self.get(
            "/nodes",
            &present([("limit", limit), ("pool", pool), ("machine", machine), ("cursor", cursor)]),
        )
    }

    /// Lists the elements of runs that are currently on nodes, with their resource usage.
    pub fn top(
        &self,
        run: Option<String>,
        pool: Option<String>,
        limit: usize,
        cursor: Option<String>,
    ) -> Result<Page<TopItem>, ClientError> {
        let limit = Some(limit.to_string());
        self.get("/top", &present([("run", run), ("pool", pool), ("limit", limit), ("cursor", cursor)]))
    }

    pub fn sizes(&self, family: Option<String>) -> Result<Page<SizeView>, ClientError> {
        self.get("/sizes", &present([("family", family)]))
    }
}
