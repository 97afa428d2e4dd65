//! `tidegate quota` lists and sets vCPU quota.

mod import;
mod quota_table;

use self::import::QuotaImportArgs;
use self::quota_table::quota_table;
use crate::commands::warnings::ClusterNames;
use crate::error::CliError;
use crate::invalid_argument::InvalidArgument;
use crate::output::{OutputFormat, note};
use clap::{Args, Subcommand};
use std::str::FromStr;
use tidegate_api::{QuotaAllowance, QuotaBudget, QuotaPeriod, QuotaPut};
use tidegate_client::Client;
use tidegate_os::env_vars;

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// List quota and its use, by region, workspace and team
    List,
    /// Set or remove the quota of a region, workspace or team
    Set(QuotaSetArgs),
    /// Import the limits of a provider account or of an Azure subscription
    Import(QuotaImportArgs),
}

impl QuotaCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            QuotaCommand::List => list(format, client),
            QuotaCommand::Set(set) => set.run(format, client),
            QuotaCommand::Import(import) => import.run(format, client),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct QuotaSetArgs {
    /// VM family, as shown by `tidegate pool show`, or `all` for the total of all families
    family: String,
    /// Maximum number of vCPUs; `none` removes the quota
    #[arg(required_unless_present_any = ["nominal", "borrowing_limit", "lending_limit", "weight", "budget"])]
    limit: Option<VcpuLimit>,
    /// VM tier: `dedicated` or `spot`
    #[arg(long, default_value = "dedicated", value_parser = super::tier_parser())]
    tier: String,
    /// Region of the pools, or the provider from which they rent [default: the region of local pools]
    #[arg(long, alias = "provider", alias = "location")]
    region: Option<String>,
    /// Set the quota of this workspace, not of the whole region
    #[arg(long, value_name = "WORKSPACE", alias = "in")]
    for_workspace: Option<String>,
    /// Set the quota of this team, which counts nodes of pools with `tidegate: {team: TEAM}`
    #[arg(long, value_name = "TEAM", requires = "for_workspace", alias = "team")]
    for_team: Option<String>,
    /// vCPUs that the workspace or team owns, and has first claim to
    #[arg(long, value_name = "VCPU", conflicts_with = "limit")]
    nominal: Option<u64>,
    /// Maximum vCPUs to borrow beyond the nominal quota; `none` for no limit [default: none]
    #[arg(long, value_name = "VCPU", conflicts_with = "limit")]
    borrowing_limit: Option<VcpuLimit>,
    /// Maximum vCPUs of the nominal quota to lend to others; `none` for no limit [default: none]
    #[arg(long, value_name = "VCPU", conflicts_with = "limit")]
    lending_limit: Option<VcpuLimit>,
    /// Weight in sharing unused quota with other workspaces, or other teams [default: 1]
    #[arg(long, value_name = "N", conflicts_with = "limit")]
    weight: Option<u32>,
    /// vCPU-hours per calendar day, week or month (UTC), such as `500/week`; `none` for no limit
    #[arg(long, value_name = "HOURS/PERIOD", conflicts_with = "limit")]
    budget: Option<BudgetArg>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct VcpuLimit(Option<u64>);

impl FromStr for VcpuLimit {
    type Err = InvalidArgument;

    fn from_str(text: &str) -> Result<VcpuLimit, InvalidArgument> {
        match text {
            "none" => Ok(VcpuLimit(None)),
            number => number
                .parse()
                .map(|limit| VcpuLimit(Some(limit)))
                .map_err(|_| InvalidArgument::Expected("a number of vCPU, or `none`")),
        }
    }
}

/// vCPU-hours in a period; `None` for no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct BudgetArg(Option<QuotaBudget>);

impl FromStr for BudgetArg {
    type Err = InvalidArgument;

    fn from_str(text: &str) -> Result<BudgetArg, InvalidArgument> {
        if text == "none" {
            return Ok(BudgetArg(None));
        }
        let (hours, period) = text.split_once('/').unwrap_or((text, ""));
        let period = match period {
            "day" => QuotaPeriod::Day,
            "week" => QuotaPeriod::Week,
            "month" => QuotaPeriod::Month,
            _ => {
                return Err(InvalidArgument::Expected(
                    "vCPU-hours per `day`, `week` or `month`, such as `500/week`, or `none`",
                ));
            }
        };
        let vcpu_hours = hours.parse().map_err(|_| InvalidArgument::Keyword {
            keyword: hours.to_owned(),
            expected: "a number of vCPU-hours",
        })?;
        Ok(BudgetArg(Some(QuotaBudget { vcpu_hours, period })))
    }
}

impl QuotaSetArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if let Some(workspace) = client.workspace().filter(|_| self.for_workspace.is_none()) {
            self.check_workspace_option(&workspace)?;
        }
        let mut wanted = QuotaPut {
            family: family(&self.family),
            tier: Some(self.tier.clone()),
            region: self.region.clone(),
            workspace: self.for_workspace.clone(),
            team: self.for_team.clone(),
            limit: self.limit.and_then(|limit| limit.0),
            allowance: None,
        };
        let granted = client
            .quotas()?
            .items
            .iter()
            .find(|quota| wanted.is_for(quota))
            .and_then(|quota| quota.allowance);
        if self.limit.is_none() {
            wanted.allowance = self.apply_to(granted);
        }
        let quota = client.set_quota(&wanted)?;
        format.print(&quota, |quota| quota_table(std::slice::from_ref(quota)))?;
        if let Some(options) =
            granted.filter(|_| wanted.limit.is_some()).and_then(|granted| self.beyond_limit(granted))
        {
            note(format_args!("warning: the limit has replaced {options}"));
        }
        for warning in &quota.warnings {
            note(format_args!("warning: {warning}"));
        }
        ClusterNames::warn(client, |names| names.about_quota(&wanted, &quota));
        Ok(())
    }

    /// Refuses `--workspace`, which is easily confused with `--for-workspace`. If it only comes from the environment,
    /// a note is enough.
    fn check_workspace_option(&self, workspace: &str) -> Result<(), CliError> {
        if std::env::var(env_vars::TIDEGATE_WORKSPACE).is_ok_and(|set| set == workspace) {
            note(format_args!(
                "setting the quota of the whole region; use --for-workspace {workspace} for that workspace only"
            ));
            return Ok(());
        }
        Err(CliError::Usage(format!(
            "--workspace does not apply here; use --for-workspace {workspace}, or neither to set the quota of the whole region"
        )))
    }

    /// The options of an allowance that a plain limit lacks, if it has any.
    fn beyond_limit(&self, granted: QuotaAllowance) -> Option<String> {
        let QuotaAllowance { nominal, lending_limit, weight, budget, .. } = granted;
        let options = [
            // A region's limit is its nominal quota.
            (nominal > 0 && self.for_workspace.is_some()).then(|| format!("--nominal {nominal}")),
            lending_limit.map(|limit| format!("--lending-limit {limit}")),
            (weight != 1).then(|| format!("--weight {weight}")),
            budget.map(|budget| format!("--budget {}/{:?}", budget.vcpu_hours, budget.period).to_lowercase()),
        ];
        Some(options.into_iter().flatten().collect::<Vec<_>>().join(" ")).filter(|all| !all.is_empty())
    }

    /// Applies the options to the current allowance. Returns `None` if there was only a budget and it is removed.
    fn apply_to(&self, granted: Option<QuotaAllowance>) -> Option<QuotaAllowance> {
        let current = granted.unwrap_or_default();
        let changed = QuotaAllowance {
            nominal: self.nominal.unwrap_or(current.nominal),
            borrowing_limit: self.borrowing_limit.map_or(current.borrowing_limit, |limit| limit.0),
            lending_limit: self.lending_limit.map_or(current.lending_limit, |limit| limit.0),
            weight: self.weight.unwrap_or(current.weight),
            budget: self.budget.map_or(current.budget, |budget| budget.0),
        };
        let lifted = self.budget == Some(BudgetArg(None)) && self.nominal.is_none();
        (!lifted || changed != QuotaAllowance::default()).then_some(changed)
    }
}

/// `None` stands for all families together.
fn family(name: &str) -> Option<String> {
    (name != "all").then(|| name.to_owned())
}

pub(crate) fn list(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let page = client.quotas()?;
    format.print(&page, |page| quota_table(&page.items))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct QuotaSetCommand {
        #[command(flatten)]
        set: QuotaSetArgs,
    }

    fn apply_options(granted: QuotaAllowance, options: &str) -> Option<QuotaAllowance> {
        let line = format!("set f {options}");
        QuotaSetCommand::try_parse_from(line.split_whitespace()).unwrap().set.apply_to(Some(granted))
    }

    #[test]
    fn options_change_only_what_they_name() {
        let budget = QuotaBudget { vcpu_hours: 9, period: QuotaPeriod::Week };
        let nothing = QuotaAllowance::default();
        let budgeted = QuotaAllowance { budget: Some(budget), ..nothing };
        assert_eq!(apply_options(nothing, "--budget 9/week"), Some(budgeted));
        assert_eq!(
            apply_options(budgeted, "--budget none"),
            None,
            "an allowance without a budget would be a limit of 0 vCPU"
        );
        let owner = QuotaAllowance { nominal: 4, lending_limit: Some(2), ..budgeted };
        assert_eq!(apply_options(owner, "--budget none"), Some(QuotaAllowance { budget: None, ..owner }));
        assert_eq!(
            apply_options(owner, "--lending-limit none"),
            Some(QuotaAllowance { lending_limit: None, ..owner })
        );
        assert_eq!(apply_options(owner, "--weight 3"), Some(QuotaAllowance { weight: 3, ..owner }));
        assert_eq!(apply_options(nothing, "--nominal 0"), Some(nothing), "an explicit 0 is kept");
    }
}
