//! The settings of a scheduler, and its start.

use crate::driver::{DriverParts, DriverStatus, EmbeddedDriver};
use crate::error::{BoxError, SchedulerError};
use crate::function::{self, CallContext, FunctionTable, Prepare};
use crate::ledger::BuilderNames;
use crate::message::DriverInbox;
use crate::millis;
use crate::pool::WorkPool;
use crate::scheduler::{Scheduler, quota_key};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
use tidegate_scheduler::allowance::Allowance;
use tidegate_scheduler::command::{ClientCommand, QuotaKey};
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Limits, Member};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

/// A builder that configures and starts a `Scheduler`.
///
/// Pools and quota are applied at each start. Those that only an earlier builder had are removed, a pool once its work
/// has ended.
#[must_use]
#[derive(Default)]
pub struct SchedulerBuilder {
    functions: Vec<(String, Prepare)>,
    pools: Vec<WorkPool>,
    quotas: Vec<(QuotaKey, Allowance)>,
    keep: Option<(u64, Duration)>,
    #[cfg(feature = "disk")]
    pub(crate) folder: Option<std::path::PathBuf>,
    #[cfg(feature = "peers")]
    peers: Option<crate::ReplicaSet>,
}

impl SchedulerBuilder {
    /// Registers an async function under `name`. Stored work has only the function's name, so keep the name when the
    /// code changes.
    ///
    /// The function runs as a task, and must not block its thread. It is stopped by dropping its future.
    pub fn function<A, R, F>(
        mut self,
        name: impl Into<String>,
        function: impl Fn(A, CallContext) -> F + Send + Sync + 'static,
    ) -> SchedulerBuilder
    where
        A: DeserializeOwned + Send + 'static,
        R: Serialize,
        F: Future<Output = Result<R, BoxError>> + Send + 'static,
    {
        self.functions.push((name.into(), function::wrap_async(function)));
        self
    }

    /// Registers a function that may block its thread for any time. Nothing can stop a thread from outside, so a
    /// long-running function should check [`CallContext::is_stopping`].
    pub fn blocking_function<A: DeserializeOwned + Send + 'static, R: Serialize>(
        mut self,
        name: impl Into<String>,
        function: impl Fn(A, CallContext) -> Result<R, BoxError> + Send + Sync + 'static,
    ) -> SchedulerBuilder {
        self.functions.push((name.into(), function::wrap_blocking(function)));
        self
    }

    /// Sets how many calls run at once in the default pool, on all replicas together. If neither a limit nor a pool is
    /// set, the limit is the number of this machine's CPUs.
    pub fn limit(self, calls: u32) -> SchedulerBuilder {
        self.pool(WorkPool::new("default", calls))
    }

    /// Adds a pool. Work that names no pool gets the oldest pool of its team, the one called `default`, or else the
    /// oldest pool.
    pub fn pool(mut self, pool: WorkPool) -> SchedulerBuilder {
        self.pools.retain(|known| !known.settings.name.eq_ignore_ascii_case(&pool.settings.name));
        self.pools.push(pool);
        self
    }

    /// Sets the maximum vCPU that the nodes of all pools may have together.
    pub fn total_vcpu(mut self, vcpu: u64) -> SchedulerBuilder {
        self.quotas.push((quota_key(None), Allowance::limited(vcpu)));
        self
    }

    /// Sets the vCPU that the [pools of a team](WorkPool::team) own of the total, and what they may borrow and lend.
    pub fn quota(mut self, team: &str, allowance: Allowance) -> SchedulerBuilder {
        self.quotas.push((quota_key(Some(team)), allowance));
        self
    }

    /// Sets how much ended work is kept. Beyond `count` items or `age`, ended work is removed with its result and its
    /// key. The defaults are 100,000 and a week.
    pub fn keep(mut self, count: u64, age: Duration) -> SchedulerBuilder {
        self.keep = Some((count, age));
        self
    }

    /// Makes this scheduler one replica of a cluster. Every replica accepts every call, and runs functions.
    #[cfg(feature = "peers")]
    pub fn with_peers(mut self, peers: crate::ReplicaSet) -> SchedulerBuilder {
        self.peers = Some(peers);
        self
    }

    /// Starts the scheduler on the current tokio runtime. A replica does not wait for the others.
    ///
    /// # Errors
    /// A setting is refused, or the folder or the port cannot be used.
    pub async fn start(self) -> Result<Scheduler, SchedulerError> {
        let runtime = Handle::try_current().map_err(|error| SchedulerError::Runtime(error.to_string()))?;
        // Creating a socket panics on a runtime without I/O. Spawning a task turns that panic into an error.
        let started = runtime.spawn(self.open(runtime.clone())).await;
        started.map_err(|error| SchedulerError::Runtime(error.to_string()))?
    }

    async fn open(mut self, runtime: Handle) -> Result<Scheduler, SchedulerError> {
        let mut functions = FunctionTable::default();
        for (name, prepare) in std::mem::take(&mut self.functions) {
            if functions.0.insert(name.clone(), prepare).is_some() {
                return Err(SchedulerError::DuplicateFunction(name));
            }
        }
        if self.pools.is_empty() {
            let cpus = std::thread::available_parallelism().map_or(1, |count| count.get() as u32);
            self = self.limit(cpus);
        }
        let (sender, jobs) = mpsc::unbounded_channel();
        let inbox = DriverInbox(sender);
        let functions = Arc::new(functions);
        let mut parts = self.build_parts(&inbox).await?;
        let closers = std::mem::take(&mut parts.closers);
        let mut driver = EmbeddedDriver::new(parts, self.limits(), functions.clone(), inbox.clone())?;
        let mut commands = Vec::new();
        let mut names = BuilderNames::default();
        for WorkPool { settings, source } in self.pools {
            names.pools.insert(settings.name.to_ascii_lowercase());
            driver.nodes.sources.extend(source.map(|source| (settings.name.to_ascii_lowercase(), source)));
            commands.push(ClientCommand::ApplyPool(Box::new(settings)));
        }
        for (key, allowance) in self.quotas {
            names.quotas.insert(key.clone());
            commands.push(ClientCommand::SetQuota { key, allowance: Some(allowance) });
        }
        driver.set_up(commands, names);
        let (status, watched) = watch::channel(DriverStatus::Starting);
        runtime.spawn(async move {
            let ended = driver.run(jobs, &status).await;
            for closer in closers.into_iter().rev() {
                closer.await;
            }
            status.send_replace(DriverStatus::Ended(ended));
        });
        Scheduler::wait_until_started(inbox, functions, watched, runtime).await
    }

    #[allow(unused_variables, reason = "only a directory and a network use the inbox")]
    async fn build_parts(&self, inbox: &DriverInbox) -> Result<DriverParts, SchedulerError> {
        let alone = Member { id: 1, founders: vec![1] };
        #[cfg(feature = "peers")]
        if let Some(peers) = &self.peers {
            return peers.open(self.folder.clone(), inbox).await;
        }
        #[cfg(feature = "disk")]
        if let Some(folder) = &self.folder {
            return Ok(crate::storage::open(folder.clone(), alone, inbox.clone()).await?.parts);
        }
        Ok(DriverParts::empty(alone))
    }

    fn limits(&self) -> Limits {
        let (count, age) = self.keep.unwrap_or((100_000, Duration::from_secs(7 * 24 * 3600)));
        // Disable node timeouts, because embedded nodes have no agents. The driver itself detects unresponsive
        // replicas.
        let never = Millis::seconds(100 * 365 * 24 * 3600);
        Limits {
            lease: never,
            lost_after: never,
            retained_runs: count,
            retention: millis(age),
            // The cost of a snapshot grows with the number of retained runs, so allow about as many log entries between
            // snapshots.
            entries_per_snapshot: count.clamp(100, 100_000),
            bytes_per_snapshot: 64 << 20,
            ..Limits::default()
        }
    }
}
