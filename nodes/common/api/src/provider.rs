//! Types of the routes about provider accounts, and about what their VMs cost. Amounts are in US dollars.

use crate::format_dollars;
use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::{IntoParams, ToSchema};

/// An account from which pools rent VMs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProviderView {
    /// The name of the account in the controller's configuration file.
    pub name: String,
    /// The kind of cloud and the region, such as `ec2 us-east-1`.
    pub location: String,
    /// The value of the tag `tidegate-owner` on all resources that this cluster creates in the account.
    pub owner: String,
    /// Number of VMs that exist or were requested.
    pub vms: u32,
    /// The maximum number of VMs that the account may have.
    pub max_vms: u32,
    /// The account's spending and its limits.
    pub spending: SpendingView,
    /// Why the leader cannot list or delete VMs. Absent while it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The time since which `problem` has persisted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem_since: Option<Timestamp>,
    /// Seconds since the oldest VM that is still billed was released; 0 if there is none.
    #[serde(default)]
    pub longest_deletion_s: u64,
    /// Whether the controller's file states neither a spending limit nor `"none"` for the account.
    #[serde(default)]
    pub lacks_limit: bool,
    /// What the account has cost in this calendar month in UTC, and for what. Absent if it has had no VM in it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost: Option<CostView>,
}

/// The spending of a pool or an account, and its limits, in US dollars.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SpendingView {
    /// The sum of the hourly prices of all VMs of the pool or account.
    pub hourly_cost: f64,
    /// The limit on `hourly_cost`. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_hourly_cost: Option<f64>,
    /// The cost of this calendar month in UTC, so far.
    pub monthly_cost: f64,
    /// The limit on `monthly_cost`. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_monthly_cost: Option<f64>,
}

/// The settings and spending that are specific to a pool of rented VMs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RentalView {
    /// The hourly price of the next VM with its disk and address, in US dollars. Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hourly_price: Option<f64>,
    /// The image of the next VM; empty for the provider's default.
    pub image: String,
    /// The reason why the VM that tested the pool's new image did not join. The pool keeps using its previous image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_failure: Option<String>,
    /// The pool's spending and its limits.
    pub spending: SpendingView,
    /// The tags that the pool sets on its VMs, in addition to those of the account.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// Warnings about settings of the pool that may be unintended. Present only in the response to a `PUT`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The console output of a VM that did not join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BootLogView {
    /// The console output that the cloud returned, limited to the last 4 MiB.
    pub log: String,
}

/// The result of one check of an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProviderFinding {
    /// What was checked, such as `credentials` or `quota`.
    pub subject: String,
    /// The result of the check: `ok`, `warning` or `failed`.
    pub result: String,
    /// What was found, and what to do.
    pub text: String,
}

/// A request to delete the VMs of another cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForeignVms {
    /// The value of the VMs' tag `tidegate-owner`, as a check of the account shows it.
    pub owner: String,
}

/// The grouping of the rows in a cost report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CostGroup {
    /// One row for each pool.
    #[default]
    Pool,
    /// One row for each account.
    Provider,
    /// One row for each team of a workspace.
    Team,
    /// One row for each user. Boot time and idle time belong to no user.
    User,
    /// One row for each run that is still kept, with its total cost.
    Run,
    /// One row for each day in UTC.
    Day,
    /// One row for each experiment, with the total cost of its runs that are still kept.
    Experiment,
}

/// The query parameters of a cost report.
#[derive(Clone, Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct CostQuery {
    /// Limits the report to this workspace.
    pub workspace: Option<String>,
    /// The grouping of the rows; `pool` if absent.
    #[param(inline)]
    pub by: Option<CostGroup>,
    /// The period to report: a year, month or day in UTC, such as `2027-03`; a range of days, such as
    /// `2027-03-01..2027-03-07`; or `all`. Defaults to the current month. Cannot be combined with `by=run` or
    /// `by=experiment`.
    pub period: Option<String>,
    /// The maximum number of rows: 1 to 10000, 100 if absent.
    pub limit: Option<usize>,
}

/// A report of the cost of rented VMs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CostReport {
    /// The period that the report covers: a year, month or day, or `all`.
    pub period: String,
    /// The rows, starting with the most expensive. Days are in chronological order.
    pub items: Vec<CostRow>,
    /// Number of rows beyond the limit.
    pub omitted: u64,
    /// The sum of all rows, including the omitted ones.
    pub total: CostView,
}

/// One row of a cost report.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CostRow {
    /// The workspace of the pool, team or run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workspace: Option<String>,
    /// The name of the pool, provider, team, user, run or day. Empty for costs that belong to no team or user.
    pub name: String,
    /// The row's cost in the period.
    pub cost: CostView,
}

/// A cost in US dollars, broken down by what it paid for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CostView {
    /// The sum of `work`, `lost`, `boot` and `idle`.
    pub total: f64,
    /// The cost of runs, excluding lost work.
    pub work: f64,
    /// The cost of the work since the last checkpoint of attempts that were evicted, preempted or lost.
    pub lost: f64,
    /// The cost of VMs until they were ready.
    pub boot: f64,
    /// The cost of the capacity of ready VMs that no run held.
    pub idle: f64,
    /// The time for which VMs were billed, in seconds. A run counts in proportion to its share of a VM.
    pub vm_seconds: f64,
    /// The sum of `lost`, `boot` and `idle`.
    #[serde(default)]
    pub without_work: f64,
    /// The part of `boot` that paid for VMs which never became ready.
    #[serde(default)]
    pub failed_boots: f64,
    /// The part of `boot` and `idle` that paid for VMs which were given back because their distributed run did not start.
    #[serde(default)]
    pub unstarted_gangs: f64,
    /// How much more the time on low-priority VMs would have cost on dedicated VMs of the same sizes.
    #[serde(default)]
    pub spot_saving: f64,
    /// What the VMs that were emptied by moving their runs would have cost while those runs went on.
    #[serde(default)]
    pub merge_saving: f64,
}

impl CostView {
    /// Says how much was spent without work, and why. Returns `None` if nothing was.
    pub fn describe_waste(&self) -> Option<String> {
        let reasons =
            list_amounts(&[(self.boot, "for boots"), (self.idle, "idle"), (self.lost, "for lost work")])?;
        let in_vain = list_amounts(&[
            (self.failed_boots, "for failed boots"),
            (self.unstarted_gangs, "for distributed runs that did not start"),
        ]);
        let in_vain = in_vain.map(|amounts| format!("; of that, {amounts}")).unwrap_or_default();
        let (amount, percent) = (format_dollars(self.without_work), 100.0 * self.without_work / self.total);
        (self.without_work > 0.0)
            .then(|| format!("{amount} ({percent:.0}%) without work: {reasons}{in_vain}"))
    }

    /// Says what low-priority VMs and merges have saved. Returns `None` if they have saved nothing.
    pub fn describe_savings(&self) -> Option<String> {
        list_amounts(&[(self.spot_saving, "on spot VMs"), (self.merge_saving, "by merging VMs")])
    }
}

/// Lists the amounts above zero, each with its words.
fn list_amounts(amounts: &[(f64, &str)]) -> Option<String> {
    let shown = amounts.iter().filter(|(amount, _)| *amount > 0.0);
    let parts = Vec::from_iter(shown.map(|(amount, words)| format!("{} {words}", format_dollars(*amount))));
    (!parts.is_empty()).then(|| parts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn money_without_work_is_described_with_its_reasons() {
        let cost = CostView { total: 40.0, work: 30.0, ..CostView::default() };
        assert_eq!((cost.describe_waste(), cost.describe_savings()), (None, None));

        let cost = CostView { without_work: 10.0, boot: 9.0, idle: 1.0, unstarted_gangs: 8.0, ..cost };
        let expected = "$10.00 (25%) without work: $9.00 for boots, $1.00 idle; of that, $8.00 for distributed runs that did not start";
        assert_eq!(cost.describe_waste().unwrap(), expected);
    }
}
