//! Options that all commands have.

use crate::error::CliError;
use crate::output::{OutputFormat, note};
use crate::printable;
use clap::Args;
use std::ffi::OsString;
use std::path::Path;
use tidegate_client::{Client, ClusterChoice};
use tidegate_os::env_vars;

#[derive(Debug, Clone, Args)]
pub struct GlobalOptions {
    /// Output format: `table`, `json` or `yaml`
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        hide_possible_values = true,
        value_name = "FORMAT",
        default_value_t,
        help_heading = "Global options"
    )]
    pub output: OutputFormat,
    /// Server URL, or several separated by commas [default: those of the current context]
    #[arg(
        long,
        global = true,
        env = env_vars::TIDEGATE_SERVER,
        hide_env_values = true,
        value_name = "URL",
        help_heading = "Global options"
    )]
    pub server: Option<String>,
    /// Access token; prefer the variable, because other users can see command lines [default: the saved login]
    #[arg(
        long,
        global = true,
        env = env_vars::TIDEGATE_TOKEN,
        hide_env_values = true,
        help_heading = "Global options"
    )]
    pub token: Option<String>,
    /// Cluster to use, from `tidegate context list`
    #[arg(
        long,
        global = true,
        env = env_vars::TIDEGATE_CONTEXT,
        hide_env_values = true,
        value_name = "NAME",
        help_heading = "Global options"
    )]
    pub context: Option<String>,
    /// Workspace to use [default: default]
    #[arg(
        long,
        global = true,
        env = env_vars::TIDEGATE_WORKSPACE,
        hide_env_values = true,
        value_name = "NAME",
        help_heading = "Global options"
    )]
    pub workspace: Option<String>,
}

impl GlobalOptions {
    /// Returns a client for submitting a child of `parent`. If this command executes inside that run and no option
    /// names a cluster, the client uses the run's cluster and token, whatever login the user has.
    pub fn client_for_child_of(&self, parent: Option<&str>) -> Result<Client, CliError> {
        let [run, server, token] =
            [env_vars::TIDEGATE_RUN, env_vars::TIDEGATE_RUN_API, env_vars::TIDEGATE_RUN_TOKEN]
                .map(|name| std::env::var(name).ok());
        let is_named = self.server.is_some() || self.context.is_some() || self.token.is_some();
        if is_named || parent.is_none() || parent != run.as_deref() {
            return self.client();
        }
        GlobalOptions { server, token, ..self.clone() }.client()
    }

    /// Returns a client with the token of the run that this process belongs to, whatever login is saved.
    pub fn client_for_own_run(&self) -> Result<Client, CliError> {
        let [server, token] =
            [env_vars::TIDEGATE_RUN_API, env_vars::TIDEGATE_RUN_TOKEN].map(|name| std::env::var(name).ok());
        if token.is_none() {
            return Err(CliError::Usage(
                "--independent is for the terminal of a session; elsewhere, every run is independent, so leave it out".to_owned(),
            ));
        }
        GlobalOptions { server, token, context: None, ..self.clone() }.client()
    }

    /// The options for one of Slurm's commands. In a batch script, they use the run's token and no saved login, unless they
    /// name a cluster, a token or another workspace.
    pub fn for_slurm_command(&self) -> GlobalOptions {
        let [workspace, server, token] =
            [env_vars::TIDEGATE_WORKSPACE, env_vars::TIDEGATE_RUN_API, env_vars::TIDEGATE_RUN_TOKEN]
                .map(|name| std::env::var(name).ok());
        let is_named = self.server.is_some() || self.context.is_some() || self.token.is_some();
        if is_named || !is_in_batch_script() || self.workspace != workspace {
            return self.clone();
        }
        GlobalOptions { server, token, ..self.clone() }
    }

    /// Returns a client for the cluster that the options name, or else for that of the current context.
    pub fn client(&self) -> Result<Client, CliError> {
        let server = self.server.as_deref();
        let context = self.context.as_deref();
        let token = self.token.as_deref();
        let client = Client::choose(ClusterChoice { server, context, token }, note)?
            .reporting_silence(crate::output::note_at_once)
            .in_workspace(self.workspace.clone());
        Ok(match self.output {
            OutputFormat::Table => client.escaping(|value| printable::escape_response(value, "")),
            OutputFormat::Json | OutputFormat::Yaml => client,
        })
    }
}

/// Whether this process belongs to a batch script. The ranks of an MPI job have a launcher too, but it keeps no files for Slurm.
pub fn is_in_batch_script() -> bool {
    std::env::var_os(env_vars::TIDEGATE_RANKS_FOLDER)
        .is_some_and(|folder| Path::new(&folder).join("slurm").is_dir())
}

/// Returns `true` if the client uses the token of the run in which this process executes.
pub fn has_run_token(client: &Client) -> bool {
    std::env::var(env_vars::TIDEGATE_RUN_TOKEN).is_ok_and(|token| client.token() == Some(token.as_str()))
}

/// Returns the run in which this process executes, if the client uses that run's token.
pub fn find_calling_run(client: &Client) -> Option<String> {
    let token = std::env::var(env_vars::TIDEGATE_RUN_TOKEN).ok()?;
    std::env::var(env_vars::TIDEGATE_RUN).ok().filter(|_| client.token() == Some(token.as_str()))
}

/// Returns the index of the command among the arguments of the process. Global options may come before the command,
/// each with a value.
pub fn command_position(args: &[OsString]) -> usize {
    let mut at = 1;
    while let Some(option) = args.get(at).and_then(|arg| arg.to_str()).filter(|arg| arg.starts_with('-')) {
        let value_follows = option.len() == 2 || (option.starts_with("--") && !option.contains('='));
        at += if value_follows { 2 } else { 1 };
    }
    at
}
