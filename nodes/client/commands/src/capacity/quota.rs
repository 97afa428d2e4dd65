//! `tidegate quota` lists and sets both kinds of quota: quotas on VMs, and quotas on the resources that runs hold.

mod import;
mod of_runs;
pub(super) mod quota_table;

use self::import::QuotaImportArgs;
use self::quota_table::{quota_table, run_quota_table};
use clap::{Args, Subcommand};
use serde::Serialize;
use std::str::FromStr;
use tidegate_api::{Page, QuotaAllowance, QuotaBudget, QuotaPeriod, QuotaPut, QuotaView, RunQuotaView};
use tidegate_client::{Client, ClientError};
use tidegate_console::error::CliError;
use tidegate_console::invalid_argument::InvalidArgument;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::warnings::ClusterNames;
use tidegate_os::env_vars;

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// List quotas and their use
    List,
    /// Set or remove the quota of a region, workspace, team or user
    Set(Box<QuotaSetArgs>),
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
    /// What to count: `gpus`, `gpus:MODEL`, `vcpus`, `memory` (GiB), `runs`, `queued` or `sessions` of runs, or the vCPUs of a VM family or of
    /// `all` VMs
    family: String,
    /// Maximum amount; `none` removes the quota
    #[arg(required_unless_present_any = ["nominal", "borrowing_limit", "lending_limit", "weight", "budget"])]
    limit: Option<AmountLimit>,
    /// VM tier: `dedicated` or `spot`
    #[arg(long, default_value = "dedicated", value_parser = super::tier_parser())]
    tier: String,
    /// Region of the pools, or the provider from which they rent [default: the region of local pools]
    #[arg(long, alias = "provider", alias = "location")]
    region: Option<String>,
    /// Set the quota of this workspace [default: the current one; for VMs, the whole region]
    #[arg(long, value_name = "WORKSPACE")]
    for_workspace: Option<String>,
    /// Set the quota of this team
    #[arg(long, value_name = "TEAM", alias = "team")]
    for_team: Option<String>,
    /// Set the quota of this user
    #[arg(long, value_name = "USER", alias = "user", conflicts_with_all = ["for_team", "region"])]
    for_user: Option<String>,
    /// Give each user this quota
    #[arg(long, alias = "each-user", conflicts_with_all = ["for_team", "for_user", "region"])]
    for_each_user: bool,
    /// Count only runs in this pool
    #[arg(short, long, value_name = "NAME", conflicts_with = "region")]
    pool: Option<String>,
    /// Count only runs of this class
    #[arg(long, value_name = "NAME", conflicts_with = "region")]
    class: Option<String>,
    /// Count only runs in this partition
    #[arg(long, value_name = "NAME", conflicts_with = "region")]
    partition: Option<String>,
    /// Never hold back runs of this class, although they count; can be repeated
    #[arg(long, value_name = "NAME", conflicts_with = "region")]
    except_class: Vec<String>,
    /// Never hold back runs in this partition, although they count; can be repeated
    #[arg(long, value_name = "NAME", conflicts_with = "region")]
    except_partition: Vec<String>,
    /// Amount that is guaranteed, and lent while it is idle
    #[arg(long, value_name = "N", conflicts_with = "limit")]
    nominal: Option<u64>,
    /// Maximum to borrow beyond the nominal quota; `none` for no limit [default: none]
    #[arg(long, value_name = "N", conflicts_with = "limit")]
    borrowing_limit: Option<AmountLimit>,
    /// Maximum of the nominal quota to lend to others; `none` for no limit [default: none]
    #[arg(long, value_name = "N", conflicts_with = "limit")]
    lending_limit: Option<AmountLimit>,
    /// Weight in fair share among the other workspaces, teams or users [default: 1]
    #[arg(long, value_name = "N", conflicts_with = "limit")]
    weight: Option<u32>,
    /// GPU-hours or vCPU-hours per calendar day, week or month (UTC), such as `500/week`; `none` for no limit
    #[arg(long, value_name = "HOURS/PERIOD", conflicts_with = "limit")]
    budget: Option<BudgetArg>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct AmountLimit(Option<u64>);

impl FromStr for AmountLimit {
    type Err = InvalidArgument;

    fn from_str(text: &str) -> Result<AmountLimit, InvalidArgument> {
        match text {
            "none" => Ok(AmountLimit(None)),
            number => number
                .parse()
                .map(|limit| AmountLimit(Some(limit)))
                .map_err(|_| InvalidArgument::Expected("a whole number, or `none`")),
        }
    }
}

/// The value of `--budget`: a number of hours per period, or `None` for no limit.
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
                    "hours per `day`, `week` or `month`, such as `500/week`, or `none`",
                ));
            }
        };
        let vcpu_hours = hours.parse().map_err(|_| InvalidArgument::Keyword {
            keyword: hours.to_owned(),
            expected: "a number of hours",
        })?;
        Ok(BudgetArg(Some(QuotaBudget { vcpu_hours, period })))
    }
}

impl QuotaSetArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if self.counts_runs(client)? {
            return self.set_for_runs(format, client);
        }
        if self.for_team.is_some() && self.for_workspace.is_none() {
            return Err(CliError::Usage("a team's quota of VMs needs --for-workspace too".to_owned()));
        }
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
        self.print_warnings(granted, &quota.warnings);
        ClusterNames::warn(client, |names| names.about_quota(&wanted, &quota));
        Ok(())
    }

    /// Prints a warning if a new plain limit has replaced options of the existing allowance `granted`, followed by the
    /// server's `warnings`.
    fn print_warnings(&self, granted: Option<QuotaAllowance>, warnings: &[String]) {
        let is_replaced = self.limit.is_some_and(|limit| limit.0.is_some());
        if let Some(options) = granted.filter(|_| is_replaced).and_then(|granted| self.beyond_limit(granted))
        {
            note(format_args!("warning: the limit has replaced {options}"));
        }
        warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
    }

    /// Rejects `--workspace`, which is easily confused with `--for-workspace`. If the workspace only comes from the
    /// environment, prints a note instead.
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

    /// Formats the settings of `granted` that a plain limit cannot express, as command-line options. Returns `None` if
    /// there are none.
    fn beyond_limit(&self, granted: QuotaAllowance) -> Option<String> {
        let QuotaAllowance { nominal, lending_limit, weight, budget, .. } = granted;
        let options = [
            // Omit `--nominal` for a region, whose limit is its nominal quota.
            (nominal > 0 && (self.for_workspace.is_some() || self.for_team.is_some()))
                .then(|| format!("--nominal {nominal}")),
            lending_limit.map(|limit| format!("--lending-limit {limit}")),
            (weight != 1).then(|| format!("--weight {weight}")),
            budget.map(|budget| format!("--budget {}/{:?}", budget.vcpu_hours, budget.period).to_lowercase()),
        ];
        Some(options.into_iter().flatten().collect::<Vec<_>>().join(" ")).filter(|all| !all.is_empty())
    }

    /// Returns the current allowance `granted` with the command's options applied. Returns `None` if the allowance had
    /// only a budget and the options remove it.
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

/// Parses the name of a VM family. Returns `None` for `all`, which stands for all families together.
fn family(name: &str) -> Option<String> {
    (name != "all").then(|| name.to_owned())
}

/// The VM quotas, as `items`, and the run quotas.
#[derive(Serialize)]
struct QuotaLists {
    #[serde(flatten)]
    of_vms: Page<QuotaView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    run_quotas: Vec<RunQuotaView>,
}

pub(crate) fn list(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let of_vms = client.quotas()?;
    let run_quotas = match client.run_quotas() {
        // Any user may list the VM quotas of any workspace, but not its run quotas.
        Err(ClientError::Refused(problem)) if problem.status == 403 => Vec::new(),
        page => page?.items,
    };
    format.print(&QuotaLists { of_vms, run_quotas }, |QuotaLists { of_vms, run_quotas }| {
        let of_runs = (!run_quotas.is_empty()).then(|| run_quota_table(run_quotas));
        let of_vms = (!of_vms.items.is_empty() || of_runs.is_none()).then(|| quota_table(&of_vms.items));
        of_runs.into_iter().chain(of_vms).collect::<Vec<_>>().join("\n\n")
    })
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
    fn quota_options_leave_other_settings_unchanged() {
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
