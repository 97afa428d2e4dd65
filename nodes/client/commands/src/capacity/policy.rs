//! `tidegate policy export` prints the cluster's policy as a file for `tidegate apply`.

use clap::Subcommand;
use serde_json::{Value, json};
use tidegate_api::{PolicyItem, PolicyKind};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_spec::{POLICY_TYPE, has_hidden_password};
use tidegate_types::sorting::CompactSort;

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Print the whole policy, without secrets, as a file for `tidegate apply`
    Export,
}

impl PolicyCommand {
    pub(crate) fn run(self, format: OutputFormat, client: Client) -> Result<(), CliError> {
        let PolicyCommand::Export = self;
        if let Some(workspace) = client.workspace() {
            note(format_args!("exporting only workspace {workspace}, without users and quotas of VMs"));
        }
        // YAML escapes control characters itself, and the line breaks of a `setup` script must survive.
        let file = build_file(client.escaping(|_| {}).export_policy()?.items);
        if has_hidden_password(&file) {
            note(
                "warning: passwords in URLs are hidden as `****`; put them back before you apply the file to another cluster",
            );
        }
        let format = if format == OutputFormat::Table { OutputFormat::Yaml } else { format };
        format.print(&file, |_| String::new())
    }
}

fn build_file(items: Vec<PolicyItem>) -> Value {
    let mut file = json!({"type": POLICY_TYPE});
    let mut items = Vec::from_iter(items.into_iter().enumerate());
    items.compact_sort_by_key(|(at, item)| (item.workspace.clone(), *at));
    for (_, PolicyItem { kind, workspace, name, keys }) in items {
        let parent = match workspace {
            Some(workspace) => &mut file["workspaces"][workspace],
            None => &mut file,
        };
        let section = format!("{}s", kind.name());
        match kind {
            PolicyKind::Workspace => parent["limits"] = keys,
            PolicyKind::Role => parent[section][name] = keys["role"].clone(),
            PolicyKind::Quota | PolicyKind::VmQuota => match &mut parent[section] {
                Value::Array(quotas) => quotas.push(keys),
                absent => *absent = json!([keys]),
            },
            PolicyKind::User | PolicyKind::Pool | PolicyKind::Team | PolicyKind::Booking => {
                parent[section][name] = keys
            }
        }
    }
    file
}
