//! Options that all commands have.

use crate::output::OutputFormat;
use clap::Args;
use tidegate_os::env_vars;

#[derive(Debug, Clone, Args)]
pub(crate) struct GlobalOptions {
    /// Output format; messages go to standard error
    #[arg(short, long, global = true, value_enum, default_value_t, help_heading = "Global options")]
    pub(crate) output: OutputFormat,
    /// Server URL, or several separated by commas [default: those of the current context]
    #[arg(
        long,
        global = true,
        env = env_vars::TIDEGATE_SERVER,
        hide_env_values = true,
        value_name = "URL",
        help_heading = "Global options"
    )]
    pub(crate) server: Option<String>,
    /// Access token; other users can see it in a command line, so prefer the variable [default: saved
    /// by `tidegate up` or `tidegate login`]
    #[arg(
        long,
        global = true,
        env = env_vars::TIDEGATE_TOKEN,
        hide_env_values = true,
        help_heading = "Global options"
    )]
    pub(crate) token: Option<String>,
    /// Cluster to use, from `tidegate context list`
    #[arg(
        long,
        global = true,
        env = env_vars::TIDEGATE_CONTEXT,
        hide_env_values = true,
        value_name = "NAME",
        help_heading = "Global options"
    )]
    pub(crate) context: Option<String>,
    /// Workspace [default: default]
    #[arg(
        long,
        global = true,
        env = env_vars::TIDEGATE_WORKSPACE,
        hide_env_values = true,
        value_name = "NAME",
        help_heading = "Global options"
    )]
    pub(crate) workspace: Option<String>,
}
