//! Types of the pool and VM size routes.

use serde::{Deserialize, Serialize};
use serde_json::json;
use utoipa::{IntoParams, ToSchema};

/// A pool: nodes of one VM size and tier that grow and shrink together.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PoolView {
    /// The pool's name.
    pub name: String,
    /// `true` if runs that name no pool go to this one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_default: bool,
    /// The workspace that owns the pool.
    pub workspace: String,
    /// The provider of the pool's nodes: `local`, `static` for machines that join, or the name of the account from
    /// which they are rented.
    #[serde(default)]
    pub provider: String,
    /// The team whose quota the pool's nodes use. Absent if they use the quota of the whole workspace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// The order in which runs start: `people` or `fair` (by fair share), or `strict` (by priority and submission).
    pub order: String,
    /// Which later runs may start before a run that does not fit yet: `easy`, `conservative`, `predicted` or `none`.
    #[serde(default)]
    pub backfill: String,
    /// Which runs may be stopped for a more entitled one: `none`, `bands` (lower priority bands) or `shares` (also
    /// teams above their share).
    #[serde(default)]
    pub preemption: String,
    /// Seconds for which a run is safe from preemption after its placement.
    #[serde(default)]
    pub min_run_time: f64,
    /// Number of ready nodes to keep in addition to the busy ones.
    #[serde(default)]
    pub headroom: u32,
    /// Pools that take over waiting runs when this pool cannot get nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fallbacks: Vec<String>,
    /// Region of the pool's VMs.
    pub location: String,
    /// VM size of the pool's nodes.
    pub size: String,
    /// VM family, by which quota is counted.
    pub family: String,
    /// The tier of the pool's nodes: `dedicated` or `low_priority`.
    pub tier: String,
    /// The number of vCPU per node. If `machine_sizes` is present, this is the maximum over all nodes.
    pub vcpu: u32,
    /// The memory per node in MiB. If `machine_sizes` is present, this is the maximum over all nodes.
    pub memory_mib: u64,
    /// The number of GPUs per node. If `machine_sizes` is present, this is the maximum over all nodes.
    pub gpus: f64,
    /// The sizes of the pool's machines, the smallest first. Present only if each machine is one node with all its
    /// resources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine_sizes: Option<Vec<MachineSizeView>>,
    /// The pool never shrinks below this number of nodes.
    pub min_instances: u32,
    /// The pool never grows above this number of nodes.
    pub max_instances: u32,
    /// Seconds after which an idle node is released.
    pub idle_time_before_scale_down: f64,
    /// Number of nodes by state.
    pub nodes: NodeCounts,
    /// Number of runs that are queued or running in the pool.
    pub open_runs: u64,
    /// Number of queued elements.
    pub queued_elements: u64,
    /// Number of nodes that the provider has ever evicted from this pool.
    #[serde(default)]
    pub evictions: u64,
    /// Recent average of the seconds that a node takes to boot. Absent if none has booted yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_seconds: Option<f64>,
    /// `true` while the pool is being deleted: it takes no runs and disappears when its nodes are released.
    pub deleting: bool,
    /// Number of consecutive failures to create a node.
    pub boot_failures: u32,
    /// The provider's message for the last failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
    /// Why the pool is drained; may be empty. Absent while runs may start in the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drained: Option<String>,
    /// The price, image and spending of the pool. Present only for a pool of rented VMs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rental: Option<crate::provider::RentalView>,
    /// The rules that name a machine, team or user that does not exist. Present only in the answer to a `PUT`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Settings for the pool's provider, as they were given, the rules `on_stall` and `on_idle_gpus`, `fallback_after`,
    /// `defaults`, `limits`, `classes`, `yield_after`, `defragment`, `isolate_gpus` and `gpu_variable`.
    /// Durations are in seconds.
    #[serde(default, skip_serializing_if = "serde_json::Value::is_null")]
    pub tidegate: serde_json::Value,
}

impl PoolView {
    /// Returns the keys of a pool file that, if applied, would leave the pool as it is.
    pub fn file(&self) -> serde_json::Value {
        let mut tidegate = self.tidegate.as_object().cloned().unwrap_or_default();
        let shares = json!({
            "order": self.order, "backfill": self.backfill, "preemption": self.preemption, "headroom": self.headroom,
            "fallbacks": self.fallbacks,
        });
        tidegate.extend(shares.as_object().cloned().unwrap_or_default());
        let min = (self.min_run_time > 0.0).then(|| json!(format!("{}s", self.min_run_time.ceil())));
        tidegate.extend(min.map(|min| ("min_run_time".to_owned(), min)));
        tidegate.extend(self.team.as_ref().map(|team| ("team".to_owned(), json!(team))));
        if self.provider == "static" {
            // The file omits the node size of a static pool, because the server keeps the stored value.
            json!({"type": "amlcompute", "name": self.name, "tidegate": tidegate})
        } else {
            let mut file = json!({
                "type": "amlcompute", "name": self.name, "location": self.location, "size": self.size, "tier": self.tier,
                "min_instances": self.min_instances, "max_instances": self.max_instances,
                "idle_time_before_scale_down": self.idle_time_before_scale_down.ceil() as u64, "tidegate": tidegate,
            });
            if let Some(rental) = self.rental.as_ref().filter(|rental| !rental.tags.is_empty()) {
                file["tags"] = json!(rental.tags);
            }
            file
        }
    }
}

/// The machines of a pool that have the same size.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MachineSizeView {
    /// The number of machines of this size.
    pub count: u32,
    /// The number of vCPU per machine.
    pub vcpu: u32,
    /// The memory per machine, in MiB.
    pub memory_mib: u64,
    /// The number of GPUs per machine.
    pub gpus: f64,
}

/// Number of nodes in a pool by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeCounts {
    /// The number of nodes that are requested or booting.
    pub coming: u32,
    /// The number of ready nodes without a run.
    pub idle: u32,
    /// The number of ready nodes with at least one run.
    pub running: u32,
    /// The number of nodes that are broken, or have been silent for longer than their lease.
    pub unusable: u32,
    /// The number of nodes that are draining or being released.
    pub leaving: u32,
    /// The number of nodes that a client has drained. They are kept, and accept no new run until they are resumed.
    #[serde(default)]
    pub drained: u32,
}

/// Options for deleting a pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PoolDelete {
    /// `true`: cancel the pool's runs. `false` (default): refuse while the pool has runs.
    #[serde(default)]
    pub force: bool,
}

/// A VM size that a pool can use.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SizeView {
    /// The name of the VM size.
    pub name: String,
    /// VM family, by which quota is counted.
    pub family: String,
    /// Number of vCPU.
    pub vcpu: u32,
    /// Memory in MiB.
    pub memory_mib: u64,
    /// Number of GPUs.
    pub gpus: f64,
    /// The model of the GPUs. Absent unless an account's cloud reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu_model: Option<String>,
    /// Price per hour in US dollars. Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hourly_price: Option<f64>,
    /// The date of the built-in price list, such as `2026-06-18`. Absent if the price does not come from that list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub price_date: Option<String>,
    /// The date on which the cloud has retired the size. Absent if it has not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retired: Option<String>,
}

/// Formats the resources of a machine, such as `8 vCPU, 62.4 GiB, 2 GPUs`.
pub fn format_amounts(vcpu: u32, memory_mib: u64, gpus: f64) -> String {
    let gpus = match gpus as usize {
        _ if gpus <= 0.0 => String::new(),
        1 => ", 1 GPU".to_owned(),
        many => format!(", {many} GPUs"),
    };
    format!("{vcpu} vCPU, {:.1} GiB{gpus}", memory_mib as f64 / 1024.0)
}
