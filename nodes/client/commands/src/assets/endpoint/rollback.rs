//! `tidegate endpoint rollback` goes back to the previous version of a deployment.

use super::changes::{fetch_definition, print_changes};
use super::deployment::wait;
use super::{online, view};
use clap::Args;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};

#[derive(Debug, Args)]
pub(super) struct RollbackArgs {
    /// Name of the endpoint
    name: String,
    /// Deployment to roll back, if the endpoint has several
    #[arg(short, long)]
    deployment: Option<String>,
}

impl RollbackArgs {
    pub(super) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let name = &self.name;
        let endpoint = online(client, name)?;
        let names: Vec<&str> =
            endpoint.deployments.iter().map(|deployment| deployment.name.as_str()).collect();
        let deployment = match (self.deployment.as_deref(), &names[..]) {
            (Some(deployment), _) | (None, &[deployment]) => deployment,
            (None, []) => return Err(CliError::Usage(format!("endpoint {name} has no deployment"))),
            (None, _) => {
                return Err(CliError::Usage(format!(
                    "endpoint {name} has the deployments {}; `tidegate endpoint traffic {name} NAME=100` goes back to one of them, \
                     and `-d NAME` takes one back to its former version",
                    names.join(", ")
                )));
            }
        };
        let before = fetch_definition(client, name, deployment)?;
        client.roll_back_deployment(&format!("{name}.{deployment}"))?;
        if !print_changes(&before, &fetch_definition(client, name, deployment)?) {
            note("nothing changes, because the last earlier version that worked is the same as this one");
        }
        format.print(&wait(client, name, deployment)?, |status| view::list(std::slice::from_ref(status)))
    }
}
