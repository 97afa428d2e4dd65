//! Run quotas, which limit what runs hold: GPUs, vCPUs, and the number of runs, for a workspace, a team or a user.
//!
//! The quota of a [`QuotaKey`] counts the vCPUs of nodes, and so limits how many VMs a pool
//! may have. A run quota counts what attempts hold on those nodes, and so divides one pool between teams and people.
//! Both use [`Allowance`].

use crate::allowance::Allowance;
use crate::machine::MACHINES_REGION;
use crate::resources::Tier;
use crate::settings::{PoolSettings, QuotaKey};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// The unit that a run quota counts. An [`Allowance`] gives its amounts in whole units, and its budget in hours of one
/// unit.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum QuotaUnit {
    /// GPUs of any model. Fractions count as the GPUs that they occupy, except in budgets.
    #[default]
    Gpus,
    /// GPUs on machines or VMs with this model, whether or not the run requested the model.
    GpusOfModel(String),
    Vcpus,
    /// Elements that are on nodes. All members of a gang count as one.
    RunningRuns,
    /// Elements that wait. All members of a gang count as one. A submission that would exceed the limit is refused.
    QueuedRuns,
    /// Running [interactive sessions](crate::job::JobSettings::is_session).
    Sessions,
    /// The memory that runs reserve, in GiB.
    MemoryGib,
}

impl QuotaUnit {
    /// Returns whether the unit is a number of GPUs.
    #[inline]
    pub fn is_gpus(&self) -> bool {
        matches!(self, QuotaUnit::Gpus | QuotaUnit::GpusOfModel(_))
    }

    /// Returns the number of the ledger's steps in one unit: 1000 for GPUs, which are counted in thousandths, 1024
    /// for memory, which is counted in MiB, and otherwise 1.
    #[inline]
    pub fn scale(&self) -> u64 {
        if self.is_gpus() {
            1000
        } else if matches!(self, QuotaUnit::MemoryGib) {
            1024
        } else {
            1
        }
    }
}

impl fmt::Display for QuotaUnit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            QuotaUnit::Gpus => f.write_str("GPUs"),
            QuotaUnit::GpusOfModel(model) => write!(f, "{model} GPUs"),
            QuotaUnit::Vcpus => f.write_str("vCPUs"),
            QuotaUnit::MemoryGib => f.write_str("GiB of memory"),
            QuotaUnit::RunningRuns => f.write_str("running runs"),
            QuotaUnit::QueuedRuns => f.write_str("queued runs"),
            QuotaUnit::Sessions => f.write_str("interactive sessions"),
        }
    }
}

/// The pools to which a run quota applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PoolSelector {
    /// All pools together.
    #[default]
    All,
    /// The pools of machines that joined, selected as a [`QuotaKey`] of their region selects them.
    Machines {
        /// The family of the pools, or `None` for all families.
        family: Option<String>,
        tier: Tier,
    },
    /// The pool with this name.
    Named(String),
}

/// The team or user whose runs a run quota counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum QuotaHolder {
    /// All runs together.
    #[default]
    Everyone,
    /// The runs that are charged to a team. Only a team's nominal amount is guaranteed.
    Team(String),
    /// Each user separately. A limit or budget of [`QuotaHolder::User`] replaces this one.
    EachUser,
    User(String),
}

/// The runs that a run quota counts, and its unit. Start from the default, since later releases may add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[non_exhaustive]
pub struct QuotaScope {
    /// The workspace of the runs, or `None` for all workspaces.
    pub workspace: Option<String>,
    pub pools: PoolSelector,
    /// The [class](crate::policy::PoolOptions::classes) of the runs that count, or `None` for all runs.
    pub class: Option<String>,
    pub unit: QuotaUnit,
    /// The [partition](crate::policy::PoolOptions::partitions) of the runs that count, or `None` for all runs.
    #[serde(default)]
    pub partition: Option<String>,
    /// The classes whose runs count, but are never held back by the quota.
    #[serde(default)]
    pub except_classes: BTreeSet<String>,
    /// The partitions whose runs count, but are never held back by the quota.
    #[serde(default)]
    pub except_partitions: BTreeSet<String>,
}

/// Identifies one allowance of a run quota.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunQuotaKey {
    pub scope: QuotaScope,
    pub holder: QuotaHolder,
}

impl RunQuotaKey {
    /// Creates the key of a quota on all runs of `holder` in a workspace.
    pub fn new(workspace: impl Into<String>, unit: QuotaUnit, holder: QuotaHolder) -> RunQuotaKey {
        let scope = QuotaScope { workspace: Some(workspace.into()), unit, ..QuotaScope::default() };
        RunQuotaKey { scope, holder }
    }

    /// Creates the key of the quota that `holder` has in `scope`.
    #[inline]
    pub fn from_scope(scope: QuotaScope, holder: QuotaHolder) -> RunQuotaKey {
        RunQuotaKey { scope, holder }
    }

    /// Restricts the key to one pool.
    #[must_use]
    pub fn in_pool(mut self, pool: impl Into<String>) -> RunQuotaKey {
        self.scope.pools = PoolSelector::Named(pool.into());
        self
    }
}

impl fmt::Display for RunQuotaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let QuotaScope { workspace, pools, class, unit, partition, except_classes, except_partitions } =
            &self.scope;
        write!(f, "{unit} of ")?;
        match (&self.holder, workspace) {
            (QuotaHolder::Everyone, Some(workspace)) => write!(f, "workspace {workspace}")?,
            (QuotaHolder::Everyone, None) => f.write_str("all workspaces")?,
            (QuotaHolder::Team(team), _) => write!(f, "team {team}")?,
            (QuotaHolder::EachUser, _) => f.write_str("each user")?,
            (QuotaHolder::User(user), _) => write!(f, "user {user}")?,
        }
        if let Some(class) = class {
            write!(f, " in class {class}")?;
        }
        if let Some(partition) = partition {
            write!(f, " in partition {partition}")?;
        }
        match pools {
            PoolSelector::All => {}
            PoolSelector::Machines { family: None, .. } => f.write_str(" on static pools")?,
            PoolSelector::Machines { family: Some(pool), .. } | PoolSelector::Named(pool) => {
                write!(f, " in pool {pool}")?;
            }
        }

        let classes = except_classes.iter().map(|class| format!("class {class}"));
        let partitions = except_partitions.iter().map(|partition| format!("partition {partition}"));
        let exceptions = Vec::from_iter(classes.chain(partitions));
        if exceptions.is_empty() { Ok(()) } else { write!(f, " (except in {})", exceptions.join(", ")) }
    }
}

/// A command that sets or removes one allowance of a run quota.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunQuotaChange {
    pub key: RunQuotaKey,
    /// The new allowance, or `None` to remove it.
    pub allowance: Option<Allowance>,
    /// For [`QuotaUnit::GpusOfModel`], the names of the VM sizes that have the model. Machines report their model, but
    /// only the driver knows that of a VM size.
    pub vm_sizes: Vec<String>,
}

impl RunQuotaChange {
    /// Creates a change that names no VM sizes.
    pub fn new(key: RunQuotaKey, allowance: Option<Allowance>) -> RunQuotaChange {
        RunQuotaChange { key, allowance, vm_sizes: Vec::new() }
    }
}

/// A command that changes the members of a team, or whether others may use it. A team that does not exist is created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct TeamChange {
    pub workspace: String,
    pub team: String,
    /// The users who become members.
    pub add: Vec<String>,
    /// The users who cease to be members.
    pub remove: Vec<String>,
    /// Whether only members and operators may submit for the team. `None` keeps the current setting.
    pub is_closed: Option<bool>,
    /// Whether to remove the team with all its members. The other changes are then ignored.
    pub deletes: bool,
    /// The members whose runs belong to this team unless they name another.
    #[serde(default)]
    pub default_for: Vec<String>,
    /// The members whose choice of this team as their default is withdrawn.
    #[serde(default)]
    pub not_default_for: Vec<String>,
    /// The most that an element of the team's serverless runs may cost, in millionths of a US dollar an hour. 0 removes
    /// the bound, and `None` keeps it.
    #[serde(default)]
    pub max_price: Option<u64>,
    /// The only VM sizes that the team's serverless runs may use. An empty list allows all, and `None` keeps the list.
    #[serde(default)]
    pub vm_sizes: Option<Vec<String>>,
}

impl TeamChange {
    /// Creates a change that only ensures that the team exists.
    pub fn new(workspace: impl Into<String>, team: impl Into<String>) -> TeamChange {
        TeamChange { workspace: workspace.into(), team: team.into(), ..TeamChange::default() }
    }
}

impl QuotaScope {
    /// Returns whether the scope names a partition, or has exceptions.
    #[doc(hidden)]
    pub fn needs_partitions(&self) -> bool {
        self.partition.is_some() || !self.except_classes.is_empty() || !self.except_partitions.is_empty()
    }

    /// Returns whether the scope includes runs of `pool`.
    pub fn covers(&self, pool: &PoolSettings) -> bool {
        self.workspace.as_ref().is_none_or(|workspace| *workspace == pool.workspace)
            && match &self.pools {
                PoolSelector::All => true,
                PoolSelector::Named(name) => name.eq_ignore_ascii_case(&pool.name),
                PoolSelector::Machines { family, tier } => {
                    pool.region == MACHINES_REGION
                        && pool.tier == *tier
                        && family.as_ref().is_none_or(|family| *family == pool.size.family)
                }
            }
    }
}

impl RunQuotaKey {
    /// Converts a `QuotaKey` that names the region of static pools to a run quota key. Returns `None` for any other
    /// region.
    ///
    /// The nodes of static pools always exist, so such a quota can only count the vCPUs that runs hold.
    pub fn from_machines_key(key: &QuotaKey) -> Option<RunQuotaKey> {
        let pools = PoolSelector::Machines { family: key.family.clone(), tier: key.tier };
        let scope = QuotaScope {
            workspace: key.workspace.clone(),
            pools,
            unit: QuotaUnit::Vcpus,
            ..QuotaScope::default()
        };
        let holder = key.team.clone().map_or(QuotaHolder::Everyone, QuotaHolder::Team);
        (key.region == MACHINES_REGION).then_some(RunQuotaKey { scope, holder })
    }

    /// Returns the key that [`RunQuotaKey::from_machines_key`] translates to this one, if there is any.
    pub fn to_machines_key(&self) -> Option<QuotaKey> {
        let PoolSelector::Machines { family, tier } = self.scope.pools.clone() else { return None };
        let team = if let QuotaHolder::Team(team) = &self.holder { Some(team.clone()) } else { None };
        let workspace = self.scope.workspace.clone();
        let key = QuotaKey { region: MACHINES_REGION.to_owned(), family, tier, workspace, team };
        (RunQuotaKey::from_machines_key(&key).as_ref() == Some(self)).then_some(key)
    }
}
