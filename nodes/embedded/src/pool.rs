//! Pools of nodes, and where their nodes come from.

use crate::error::{BoxError, error_text, panic_text};
use crate::{BoxFuture, millis};
use std::future::{pending, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tidegate_scheduler::command::PoolSettings;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::policy::Preemption;
use tidegate_scheduler::resources::{Resources, VmSize};

/// A provider that creates and deletes the machines of a pool. Functions still run in your program, and reach their
/// machine by [its address](crate::CallContext::address).
///
/// Only the leading replica calls its source. After a restart or a change of leader a call can come again, so name each
/// machine after [`WantedNode::id`], and find it by that name.
pub trait NodeSource: Send + Sync + 'static {
    /// Creates the machine for `node`, and returns its address once it can take work. This must complete within ten
    /// minutes. After an error the node is deleted, and another is requested after a pause.
    fn create(&self, node: &WantedNode) -> impl Future<Output = Result<String, BoxError>> + Send;

    /// Deletes the machine for `node`. This must also succeed if there is no such machine. The call is retried until it
    /// succeeds, and the node counts against quota until then.
    fn delete(&self, node: &WantedNode) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Waits until the node's machine has broken or is gone, and returns the reason. The node's work then starts again
    /// on another node. The default implementation never completes.
    fn lost(&self, _node: &WantedNode) -> impl Future<Output = String> + Send {
        pending()
    }
}

/// The node for which the scheduler calls a `NodeSource`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WantedNode {
    /// The node's id, which this scheduler never reuses.
    pub id: NodeId,
    pub pool: String,
    pub capacity: Resources,
}

/// A type-erased `NodeSource`. A panic in the source's code becomes an error.
pub(crate) trait AnySource: Send + Sync {
    fn create_any(self: Arc<Self>, node: WantedNode) -> BoxFuture<Result<String, BoxError>>;
    fn delete_any(self: Arc<Self>, node: WantedNode) -> BoxFuture<Result<(), BoxError>>;
    fn lost_any(self: Arc<Self>, node: WantedNode) -> BoxFuture<String>;
}

impl<S: NodeSource> AnySource for S {
    fn create_any(self: Arc<Self>, node: WantedNode) -> BoxFuture<Result<String, BoxError>> {
        catch_panics(async move { self.create(&node).await })
    }

    fn delete_any(self: Arc<Self>, node: WantedNode) -> BoxFuture<Result<(), BoxError>> {
        catch_panics(async move { self.delete(&node).await })
    }

    fn lost_any(self: Arc<Self>, node: WantedNode) -> BoxFuture<String> {
        let lost = catch_panics(async move { Ok(self.lost(&node).await) });
        Box::pin(async { lost.await.unwrap_or_else(|error| error_text(&error)) })
    }
}

fn catch_panics<T>(
    call: impl Future<Output = Result<T, BoxError>> + Send + 'static,
) -> BoxFuture<Result<T, BoxError>> {
    let mut call = Box::pin(call);
    Box::pin(poll_fn(move |context| {
        catch_unwind(AssertUnwindSafe(|| call.as_mut().poll(context))).unwrap_or_else(|panic| {
            Poll::Ready(Err(format!("the source panicked: {}", panic_text(&*panic)).into()))
        })
    }))
}

/// A pool of nodes of one size, which are added when work needs them and removed when they are idle. Without a source,
/// a node is only a share of your program, and is available at once.
#[must_use]
pub struct WorkPool {
    pub(crate) settings: PoolSettings,
    pub(crate) source: Option<Arc<dyn AnySource>>,
}

impl WorkPool {
    /// Creates a pool of at most `max_nodes` nodes with 1 vCPU each. Once a pool exists, the size of its nodes cannot
    /// change, but all its other settings can.
    pub fn new(name: impl Into<String>, max_nodes: u32) -> WorkPool {
        let capacity = Resources { vcpu: 1, ..Resources::default() };
        let size =
            VmSize { name: "embedded".into(), family: "embedded".into(), capacity, hourly_price_micros: 0 };
        WorkPool { settings: PoolSettings::new(name, size, max_nodes), source: None }
    }

    /// Sets the vCPU of each node.
    pub fn vcpu(self, vcpu: u32) -> WorkPool {
        self.settings(|pool| pool.size.capacity.vcpu = vcpu)
    }

    /// Sets the memory of each node, in MiB.
    pub fn memory_mib(self, memory_mib: u64) -> WorkPool {
        self.settings(|pool| pool.size.capacity.memory_mib = memory_mib)
    }

    /// Sets the number of GPUs of each node.
    pub fn gpus(self, gpus: u8) -> WorkPool {
        self.settings(|pool| pool.size.capacity.gpu_milli = u32::from(gpus) * 1000)
    }

    /// Sets how long an idle node is kept. The default is two minutes.
    pub fn idle_time(self, time: Duration) -> WorkPool {
        self.settings(|pool| pool.idle_time_before_scale_down = millis(time))
    }

    /// Sets the team against whose [quota](crate::SchedulerBuilder::quota) the nodes count.
    pub fn team(self, team: impl Into<String>) -> WorkPool {
        self.settings(|pool| pool.team = Some(team.into()))
    }

    /// Sets which work may be stopped, and queued again, in favour of more entitled work.
    pub fn preemption(self, preemption: Preemption) -> WorkPool {
        self.settings(|pool| pool.policy.preemption = preemption)
    }

    /// Sets the source that creates and deletes the pool's machines.
    pub fn source(mut self, source: impl NodeSource) -> WorkPool {
        self.source = Some(Arc::new(source));
        // Store a marker, so that a program without this source does not treat the pool's nodes as shares of its own
        // process.
        self.settings(|pool| pool.provider = b"source".to_vec())
    }

    /// Changes any other setting of the core, such as `min_instances` or `order`.
    pub fn settings(mut self, change: impl FnOnce(&mut PoolSettings)) -> WorkPool {
        change(&mut self.settings);
        self
    }
}
