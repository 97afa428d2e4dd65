//! `tidegate provider` lists and checks the cloud accounts of the controller's file.

use super::cost::{dollars, spending, spent};
use crate::error::CliError;
use crate::output::{OutputFormat, note};
use crate::table::{between, span, table};
use clap::{Args, Subcommand};
use serde_json::json;
use std::thread;
use std::time::{Duration, Instant};
use tidegate_api::{ForeignVms, ProviderFinding, ProviderView, RunState, SubmitRequest};
use tidegate_client::Client;

const POLL: Duration = Duration::from_millis(500);

#[derive(Debug, Subcommand)]
pub(crate) enum ProviderCommand {
    /// List the accounts, with their VMs and what they spend
    List,
    /// Check the credentials, permissions, quota, image and network of an account
    Check(ProviderCheckArgs),
    /// Delete the VMs that a former cluster left behind
    DeleteVms(DeleteVmsArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ProviderCheckArgs {
    /// Name of the account
    name: String,
    /// Also rent one VM of this size, run a command there, and delete it
    #[arg(long, value_name = "SIZE")]
    vm: Option<String>,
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
    let [hourly, monthly] = spending(&provider.spending);
    [
        provider.name.clone(),
        provider.location.clone(),
        format!("{} of {}", provider.vms, provider.max_vms),
        hourly,
        monthly,
    ]
}

/// Says for how long the VMs of an account have been out of sight, and whether its money is spent.
pub(crate) fn warn_of_problems(providers: &[ProviderView]) {
    for ProviderView { name, problem, problem_since, spending, .. } in providers {
        if let Some(spent) = spent(spending) {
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
        let has_failed = |all: &[ProviderFinding]| all.iter().any(|finding| finding.result == "failed");
        if let Some(size) = self.vm.as_ref().filter(|_| !has_failed(&page.items)) {
            page.items.push(self.try_vm(size, client)?);
        }
        let line = |ProviderFinding { subject, result, text }: &ProviderFinding| {
            format!("{result:<8} {subject:<12} {text}\n")
        };
        format.print(&page, |page| page.items.iter().map(line).collect())?;
        if has_failed(&page.items) { Err(CliError::Command(1)) } else { Ok(()) }
    }

    /// A pool without a minimum: if this command is ended, the VM still goes when the run has ended.
    fn try_vm(&self, size: &str, client: &Client) -> Result<ProviderFinding, CliError> {
        let pool = format!("check-{}-{:04x}", self.name, std::process::id() & 0xffff);
        let file = json!({
            "type": "amlcompute", "size": size, "max_instances": 1, "idle_time_before_scale_down": 0,
            "tidegate": {"provider": self.name},
        });
        let price = client.apply_pool(&pool, &file)?.rental.and_then(|rental| rental.hourly_price);
        let price = price.map(|price| format!(" for {} an hour", dollars(price))).unwrap_or_default();
        note(format_args!("renting one {size}{price}; `tidegate pool delete {pool} --force` ends that"));
        let began = Instant::now();
        let failure = run_on(&pool, client);
        client.delete_pool(&pool, true)?;
        let (result, text) = match failure? {
            None => {
                ("ok", format!("it joined and ran a command within {}", span(began.elapsed().as_secs_f64())))
            }
            Some(failure) => ("failed", failure),
        };
        note("waiting until the cloud has deleted the VM");
        while client.pools()?.items.iter().any(|known| known.name == pool) {
            thread::sleep(POLL);
        }
        Ok(ProviderFinding { subject: "VM".to_owned(), result: result.to_owned(), text })
    }
}

/// Returns why no command could run in the pool.
fn run_on(pool: &str, client: &Client) -> Result<Option<String>, CliError> {
    let job = json!({"command": "true", "compute": pool});
    let run = client
        .submit(&SubmitRequest { name: None, job, count: None, experiment: None, workspace: None })?
        .name;
    loop {
        thread::sleep(POLL);
        let (view, state) = (client.pool(pool)?, client.run_status(&run)?.state);
        if state.is_over() {
            return Ok((state != RunState::Completed).then(|| format!("it joined, but run {run} is {state}")));
        }
        // Without a node on its way the run would wait for ever.
        if state == RunState::Queued && view.nodes.coming + view.nodes.idle + view.nodes.running == 0 {
            let reasons = client.explain_run(&run)?.advice.reasons;
            let reasons: Vec<String> = reasons.into_iter().map(|reason| reason.text).collect();
            return Ok(Some(view.last_failure.unwrap_or_else(|| reasons.join("; "))));
        }
    }
}
