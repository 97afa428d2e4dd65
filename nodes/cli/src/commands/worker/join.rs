//! `tidegate worker join` makes this machine a member of a cluster.

use super::MachineDataArgs;
use super::node_options::NodeOptionArgs;
use crate::join_token;
use crate::server_errors::from_member;
use anyhow::Context as _;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use std::collections::BTreeMap;
use std::process::Command;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::count;
use tidegate_machine::{self as machine, JoinOptions, MachineFolder, SystemdUnit};
use tidegate_os::program::current_program;
use tidegate_scheduler::machine::DOMAIN_LABEL;

#[derive(Debug, Args)]
pub(crate) struct WorkerJoinArgs {
    /// Token from `tidegate token create`; `-` reads it from standard input
    #[arg(value_name = "TOKEN")]
    join_token: String,
    /// Name of this machine [default: its host name]
    #[arg(long)]
    name: Option<String>,
    /// Label that runs can require, such as `disk=fast`; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    label: Vec<(String, String)>,
    /// Rack or switch of this machine; a job's `topology` keeps its instances within one [default: none]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    domain: Option<String>,
    /// Address that other nodes of a distributed run use to reach this machine [default: the one that the controllers see]
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
    /// Join with a new identity and key; needed on a clone of a machine that has already joined
    #[arg(long)]
    new: bool,
    /// Also set up and start the systemd unit `tidegate-worker`; needs root
    #[arg(long)]
    install: bool,
    /// Omit the hint on starting the agents; the parent process starts the unit
    #[arg(long, hide = true)]
    installing: bool,
    #[command(flatten)]
    node: NodeOptionArgs,
    #[command(flatten)]
    data: MachineDataArgs,
}

impl WorkerJoinArgs {
    pub(super) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        if self.install {
            return self.join_and_install();
        }
        let folder = self.data.open_folder()?;
        let token = join_token::read(&self.join_token)?;
        let domain = self.domain.map(|name| (DOMAIN_LABEL.to_owned(), name));
        let labels: BTreeMap<String, String> = self.label.into_iter().chain(domain).collect();
        let member = machine::join(
            &folder,
            &token,
            JoinOptions {
                name: self.name,
                labels,
                address: self.address,
                is_new: self.new,
                node: self.node.into(),
            },
            note,
        )
        .map_err(from_member)?;
        let nodes: Vec<String> = member.nodes.iter().map(|node| format!("n{node}")).collect();
        note(format_args!(
            "{} has joined pool {} of cluster {} as {}: {}",
            member.name,
            member.pool,
            member.cluster,
            count(nodes.len(), "node"),
            nodes.join(", ")
        ));
        if folder.is_running()? {
            note("its agents are running already");
        } else if !self.installing {
            note(format_args!("start its agents:\n{}", machine::format_start_help(&folder)));
        }
        format.print(&member, |_| String::new())
    }

    /// Joins the cluster, then installs and starts the worker's systemd unit. The join runs in a child process, because
    /// joining switches to the owner of the data folder, while starting the unit needs root.
    fn join_and_install(&self) -> Result<(), CliError> {
        let unit = SystemdUnit::WORKER;
        if self.data.data.is_some() && !MachineFolder::choose(self.data.data.as_deref())?.is_of_system() {
            let text = "--install: the unit uses /var/lib/tidegate-worker; leave out --data, or mount another disk there";
            return Err(CliError::Usage(text.to_owned()));
        }
        unit.prepare("Without a unit: leave out --install, and then start `tidegate worker run`")
            .map_err(from_member)?;
        let args = std::env::args_os().skip(1);
        let args = args.map(|arg| if arg == "--install" { "--installing".into() } else { arg });
        let joined = current_program().and_then(|program| Command::new(program).args(args).status());
        let joined = joined.context("cannot start `tidegate worker join`")?;
        if !joined.success() {
            return Err(CliError::Command(joined.code().and_then(|code| code.try_into().ok()).unwrap_or(2)));
        }
        unit.enable()?;
        note(format_args!("{0} runs, now and at each boot; its log: journalctl -u {0}", unit.name));
        Ok(())
    }
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("give KEY=VALUE, such as disk=fast"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_have_a_key_and_a_value() {
        assert_eq!(label("gpu=A100=x"), Ok(("gpu".to_owned(), "A100=x".to_owned())));
        assert!(label("gpu").is_err() && label("=x").is_err());
    }
}
