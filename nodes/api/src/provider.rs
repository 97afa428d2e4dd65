//! Types of the routes about provider accounts, and about what their VMs cost. Amounts are in US dollars.

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::{IntoParams, ToSchema};

/// An account from which pools rent VMs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProviderView {
    /// Its name in the controller's file.
    pub name: String,
    /// The kind of cloud and the region, such as `ec2 us-east-1`.
    pub location: String,
    /// The value of the tag `tidegate-owner` on all that this cluster creates there.
    pub owner: String,
    /// Number of VMs that exist or were requested.
    pub vms: u32,
    /// The most VMs that the account may have.
    pub max_vms: u32,
    /// What the account spends, and may.
    pub spending: SpendingView,
    /// Why the leader cannot list or delete VMs. Absent while it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Since when that is so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem_since: Option<Timestamp>,
    /// Seconds since the oldest VM that is still billed was released; 0 if there is none.
    #[serde(default)]
    pub longest_deletion_s: u64,
}

/// What a pool or an account spends, and may.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SpendingView {
    /// The sum of the hourly prices of its VMs.
    pub hourly_cost: f64,
    /// The limit on that sum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_hourly_cost: Option<f64>,
    /// The cost of this calendar month in UTC, so far.
    pub monthly_cost: f64,
    /// The limit on that cost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_monthly_cost: Option<f64>,
    /// Whether active runs are stopped and held at that limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stop_at_limit: bool,
}

/// What only a pool of rented VMs has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RentalView {
    /// The price of the next VM with its disk and address. Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hourly_price: Option<f64>,
    /// The image of the next VM; empty for the provider's default.
    pub image: String,
    /// Why the VM that tried the pool's new image did not join. The pool goes on with its former image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_failure: Option<String>,
    /// What the pool spends, and may.
    pub spending: SpendingView,
    /// The tags that the pool gives its VMs, beside those of the account.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// What the pool's settings may not intend. Only the response to a `PUT` has this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The console of a VM that did not join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BootLogView {
    /// All that the cloud had of it, up to the last 4 MiB.
    pub log: String,
}

/// The result of one check of an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderFinding {
    /// What was checked, such as `credentials` or `quota`.
    pub subject: String,
    /// `ok`, `warning` or `failed`.
    pub result: String,
    /// What was found, and what to do.
    pub text: String,
}

/// The VMs of another cluster that are to be deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForeignVms {
    /// The value of their tag `tidegate-owner`, as a check of the account shows it.
    pub owner: String,
}

/// What a report of cost has a row for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CostGroup {
    /// One row for each pool.
    #[default]
    Pool,
    /// One row for each account.
    Provider,
    /// Each team of a workspace.
    Team,
    /// Each user. Boots and idle time belong to none.
    User,
    /// Each run that is remembered, with its whole cost.
    Run,
    /// Each day in UTC.
    Day,
    /// Each experiment, with the whole cost of its runs that are remembered.
    Experiment,
}

/// What a report of cost covers.
#[derive(Clone, Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct CostQuery {
    /// Only this workspace.
    pub workspace: Option<String>,
    /// What each row is; `pool` if absent.
    #[param(inline)]
    pub by: Option<CostGroup>,
    /// A year, month or day in UTC, such as `2027-03`; days such as `2027-03-01..2027-03-07`; or `all`. This month if absent.
    /// Not with `by=run` and `by=experiment`.
    pub period: Option<String>,
    /// The most rows: 1 to 10000, 100 if absent.
    pub limit: Option<usize>,
}

/// What rented VMs have cost.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CostReport {
    /// The year, month or day, or `all`.
    pub period: String,
    /// The dearest first; days in their order.
    pub items: Vec<CostRow>,
    /// Number of rows beyond the limit.
    pub omitted: u64,
    /// The sum of all rows, also of the omitted ones.
    pub total: CostView,
}

/// One row of a report.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CostRow {
    /// The workspace of the pool, team or run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workspace: Option<String>,
    /// The pool, provider, team, user, run or day. Empty for what belongs to no team or user.
    pub name: String,
    /// What it has cost in the period.
    pub cost: CostView,
}

/// An amount of money, by what it paid for.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CostView {
    /// The sum of the four parts.
    pub total: f64,
    /// Runs, except for lost work.
    pub work: f64,
    /// Work since the last checkpoint of attempts that were evicted, preempted or lost.
    pub lost: f64,
    /// VMs until they were ready.
    pub boot: f64,
    /// Capacity of ready VMs that no run had.
    pub idle: f64,
    /// The time for which VMs were billed. A run counts with its part of a VM.
    pub vm_seconds: f64,
}
