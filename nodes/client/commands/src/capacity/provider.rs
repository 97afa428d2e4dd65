//! `tidegate provider` lists and checks the cloud accounts of the controller's file.

mod all_reduce;
mod trial_vm;

use super::cost::{describe_spent_budget, format_spending};
use clap::{Args, Subcommand};
use tidegate_api::{ForeignVms, Page, ProviderFinding, ProviderView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{between, table};

#[derive(Debug, Subcommand)]
pub(crate) enum ProviderCommand {
    /// List the accounts, with their VMs and what they spend
    List,
    /// Check the credentials, permissions, quota, image and network of an account
    Check(ProviderCheckArgs),
    /// Print the console log of a VM that did not join
    BootLog(BootLogArgs),
    /// Delete the VMs that a previous cluster left behind
    DeleteVms(DeleteVmsArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ProviderCheckArgs {
    /// Name of the account
    name: String,
    /// Also rent one VM of this pool or size, test it with a run, and delete it
    #[arg(long, value_name = "POOL|SIZE")]
    vm: Option<String>,
    /// Rent two VMs of that pool, and measure the bandwidth of an all-reduce between them
    #[arg(long, requires = "vm")]
    all_reduce: bool,
}

#[derive(Debug, Args)]
pub(crate) struct BootLogArgs {
    /// The VM's node, as `tidegate pool show` lists it
    node: String,
}

#[derive(Debug, Args)]
pub(crate) struct DeleteVmsArgs {
    /// Name of the account
    name: String,
    /// Owner of the VMs, as `tidegate provider check` shows it; whatever runs on them is lost
    #[arg(long)]
    owner: String,
}

impl ProviderCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            ProviderCommand::List => {
                let page = client.providers()?;
                format.print(&page, |page| {
                    table(["NAME", "LOCATION", "VMS", "PER HOUR", "THIS MONTH"], page.items.iter().map(row))
                })?;
                warn_of_problems(&page.items);
                Ok(())
            }
            ProviderCommand::Check(check) => check.run(format, client),
            ProviderCommand::BootLog(BootLogArgs { node }) => {
                format.print(&client.boot_log(&node)?, |found| found.log.clone())
            }
            ProviderCommand::DeleteVms(DeleteVmsArgs { name, owner }) => {
                let deleted = client.delete_foreign_vms(&name, &ForeignVms { owner })?;
                note(match deleted.items.len() {
                    0 => format!(
                        "this owner has nothing in the account; `tidegate provider check {name}` names those that have"
                    ),
                    _ => {
                        "the cloud is deleting these; run the command again until nothing is left".to_owned()
                    }
                });
                format.print(&serde_json::json!({"deleted": deleted.items}), |_| deleted.items.join("\n"))
            }
        }
    }
}

fn row(provider: &ProviderView) -> [String; 5] {
    let [hourly, monthly] = format_spending(&provider.spending);
    [
        provider.name.clone(),
        provider.location.clone(),
        format!("{} of {}", provider.vms, provider.max_vms),
        hourly,
        monthly,
    ]
}

/// Warns of each account whose VMs the leader cannot list or delete, with the duration of the problem, and of each
/// whose budget is spent.
pub(crate) fn warn_of_problems(providers: &[ProviderView]) {
    for ProviderView { name, problem, problem_since, spending, .. } in providers {
        if let Some(spent) = describe_spent_budget(spending) {
            note(format_args!("warning: provider {name} {spent}"));
        }
        if let Some(problem) = problem {
            note(format_args!(
                "warning: provider {name}, for {}: {problem}",
                between(problem_since.as_ref(), None)
            ));
        }
    }
}

impl ProviderCheckArgs {
    fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        note(format_args!("asking the cloud of provider {}", self.name));
        let mut page = client.check_provider(&self.name)?;
        match &self.vm {
            Some(_) if has_failed(&page.items) => note("no VM is rented until the other checks pass"),
            Some(wanted) => page.items.extend(trial_vm::check(client, &self.name, wanted, self.all_reduce)?),
            None => {}
        }
        print_findings(format, &page)
    }
}

fn has_failed(findings: &[ProviderFinding]) -> bool {
    findings.iter().any(|finding| finding.result == "failed")
}

/// Prints the results of a check, and fails with exit code 1 if one of them has failed.
pub fn print_findings(format: OutputFormat, page: &Page<ProviderFinding>) -> Result<(), CliError> {
    let line = |ProviderFinding { subject, result, text }: &ProviderFinding| {
        format!("{result:<8} {subject:<12} {text}\n")
    };
    format.print(page, |page| page.items.iter().map(line).collect())?;
    if has_failed(&page.items) { Err(CliError::Command(1)) } else { Ok(()) }
}
