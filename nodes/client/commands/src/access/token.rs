//! `tidegate token` creates, lists and deletes the tokens with which machines and controllers join.

use crate::cluster::controller::controller_number;
use clap::{Args, Subcommand, ValueEnum};
use std::time::Duration;
use tidegate_api::{CreatedToken, Joins, NodeOffer, TokenCreate, TokenView, format_amounts};
use tidegate_client::Client;
use tidegate_console::duration::parse_duration_arg;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{count, table};
use tidegate_spec::MemorySize;

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token, and print the command that uses it
    Create(TokenCreateArgs),
    /// List the valid tokens
    List,
    /// Delete tokens; machines that joined with them are not affected
    Delete(TokenDeleteArgs),
}

impl TokenCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            TokenCommand::Create(create) => create.run(format, client),
            TokenCommand::List => list(format, client),
            TokenCommand::Delete(delete) => delete.run(format, client),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum JoinsArg {
    /// Machines that run the nodes of a pool
    Worker,
    /// Controllers of the cluster
    Controller,
}

#[derive(Debug, Args)]
pub(crate) struct TokenCreateArgs {
    /// Kind of member that can join with the token
    #[arg(long = "for", value_name = "WHAT", value_enum)]
    joins: JoinsArg,
    /// Pool that machines join
    #[arg(short, long, value_name = "NAME", required_if_eq("joins", "worker"))]
    pool: Option<String>,
    /// How long the token can be used, such as 30m or 2d
    #[arg(long = "expires", value_name = "TIME", value_parser = parse_duration_arg, default_value = "1h")]
    ttl: Duration,
    /// Number of times that the token can be used
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), default_value_t = 1)]
    uses: u32,
    /// vCPUs of each node, if the pool is new
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), requires = "memory")]
    cpus: Option<u32>,
    /// Memory of each node, such as `60Gi`, if the pool is new
    #[arg(long, value_name = "AMOUNT", requires = "cpus")]
    memory: Option<MemorySize>,
    /// GPUs of each node, if the pool is new
    #[arg(long, value_name = "N", requires = "cpus")]
    gpus: Option<u32>,
    /// Join the controller as a non-voting replica
    #[arg(long, conflicts_with = "pool")]
    learner: bool,
    /// Print a command that also installs and starts the systemd unit
    #[arg(long)]
    install: bool,
    /// Controller to replace; it is removed once the new one becomes a voter
    #[arg(long, value_name = "ID", value_parser = controller_number, conflicts_with_all = ["pool", "learner"])]
    replaces: Option<u64>,
    /// URL at which machines reach a controller, such as https://HOST:PORT; can be repeated [default: those of
    /// `tidegate controller list`]
    #[arg(long, value_name = "URL")]
    url: Vec<String>,
}

impl TokenCreateArgs {
    fn run(mut self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if let Some(old) = self.replaces {
            let all = client.controllers()?.items;
            if !all.iter().any(|known| known.id == old) {
                return Err(CliError::Usage(format!("--replaces: `tidegate controller list` has no c{old}")));
            }
            if self.url.is_empty() {
                // List only reachable controllers, or the joining machine would wait for each controller that is down.
                let seen = all.into_iter().filter(|known| known.heard == Some(true));
                self.url = seen.map(|known| known.http).filter(|url| url.starts_with("https://")).collect();
            }
        }
        // If the token cannot carry the replacement, only the option in the printed command removes the old controller.
        let carries_replacement = self.replaces.is_some() && self.uses == 1;
        let gpus = f64::from(self.gpus.unwrap_or(0));
        let node = self.cpus.zip(self.memory);
        let wanted = TokenCreate {
            joins: match self.joins {
                JoinsArg::Worker => Joins::Worker,
                JoinsArg::Controller => Joins::Controller,
            },
            pool: self.pool,
            node: node.map(|(vcpu, memory)| NodeOffer { vcpu, memory_mib: memory.mib(), gpus }),
            voter: !self.learner,
            replaces: self.replaces.filter(|_| carries_replacement),
            ttl_s: self.ttl.as_secs(),
            uses: self.uses,
            servers: self.url,
        };
        let created = client.create_join_token(&wanted)?;
        if !created.servers.iter().any(|url| url.starts_with("https://")) {
            note(
                "warning: the controllers serve clients on their own machines alone, so only those can use this token; let \
                 them serve HTTPS with `http` in their configuration",
            );
        }
        if format == OutputFormat::Table {
            note(format_args!(
                "the token can be used {} until {}; on the machine, as root:",
                count(created.view.uses as usize, "time"),
                created.view.expires_at.as_ref().map_or("", |end| &end.0)
            ));
        }
        let line = match self.replaces {
            Some(old) => format!("{} --replaces {old}", join_command(&created, true)),
            None => join_command(&created, self.install),
        };
        format.print(&created, |_| line.clone())?;
        if format == OutputFormat::Table {
            note(format_args!(
                "on a machine without `tidegate`, instead:\n{} && /usr/local/bin/{line}",
                download_command(&created)
            ));
            if self.replaces.is_some() {
                note("on a machine without systemd, give `--data DIR` in place of `--install`");
            }
        }
        Ok(())
    }
}

/// Returns the command line that joins a machine with the token, if the machine already has this program. With
/// `install`, the command also starts the systemd unit.
pub fn join_command(created: &CreatedToken, install: bool) -> String {
    let options = match created.view.joins {
        _ if install => " --install",
        Joins::Worker => "",
        Joins::Controller => " --data /var/lib/tidegate/controller",
    };
    format!("tidegate {} join {}{options}", created.view.joins, created.token)
}

/// Returns the command line that downloads and installs the program. The program's digest comes from a controller that
/// this client trusts, so the download itself needs no checked certificate.
pub fn download_command(created: &CreatedToken) -> String {
    format!(
        "curl -fsSk -o tidegate {} && echo '{}  tidegate' | sha256sum -c --quiet && install tidegate /usr/local/bin/",
        created.program.url, created.program.sha256
    )
}

#[derive(Debug, Args)]
pub(crate) struct TokenDeleteArgs {
    /// IDs of the tokens, as `tidegate token list` shows them
    #[arg(value_name = "ID", required = true)]
    ids: Vec<String>,
}

impl TokenDeleteArgs {
    fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        format.delete_each(&self.ids, Some(client), |id| {
            client.delete_join_token(id)?;
            note(format_args!("token {id} is deleted"));
            Ok(())
        })
    }
}

fn list(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let page = client.join_tokens()?;
    format.print(&page, |page| {
        table(["ID", "FOR", "POOL", "NODE", "USES", "EXPIRES", "WORKSPACE"], page.items.iter().map(row))
    })
}

fn row(token: &TokenView) -> [String; 7] {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    [
        token.id.clone(),
        token.joins.to_string(),
        or_dash(token.pool.clone()),
        or_dash(token.node.map(|node| format_amounts(node.vcpu, node.memory_mib, node.gpus))),
        token.uses.to_string(),
        or_dash(token.expires_at.as_ref().map(|end| end.0.clone())),
        or_dash(token.workspace.clone()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn printed_join_and_download_commands_are_complete() {
        let created = |joins: &str| {
            let created = json!({
                "token": "tdg1.abc", "view": {"id": "0123456789ab", "for": joins, "uses": 1}, "servers": ["https://h:1"],
                "program": {"url": "https://h:1/api/v1/program", "sha256": "00ff"},
            });
            serde_json::from_value::<CreatedToken>(created).unwrap()
        };
        assert_eq!(join_command(&created("worker"), false), "tidegate worker join tdg1.abc");
        assert_eq!(join_command(&created("controller"), true), "tidegate controller join tdg1.abc --install");
        insta::assert_snapshot!(
            download_command(&created("controller")),
            @"curl -fsSk -o tidegate https://h:1/api/v1/program && echo '00ff  tidegate' | sha256sum -c --quiet && install tidegate /usr/local/bin/"
        );
    }
}
