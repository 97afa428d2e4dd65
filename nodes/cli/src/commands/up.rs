//! `tidegate up` starts a server on this machine.

use crate::cluster;
use crate::server::{self, OnSigterm, StopOptions};
use crate::server_errors::from_server;
use crate::tracing_setup::log_to_stderr;
use anyhow::Context as _;
use clap::Args;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidegate_client::user_folder;
use tidegate_console::duration::parse_duration_arg;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_os::{env_vars, program};
use tidegate_server::{DEFAULT_HTTP, ServerConfig, StandaloneOptions};
use tidegate_worker::Machine;

#[derive(Debug, Args)]
pub(crate) struct UpArgs {
    /// Data directory [default: `tidegate` in $XDG_DATA_HOME]
    #[arg(long, value_name = "DIR", env = env_vars::TIDEGATE_DATA, hide_env_values = true)]
    data: Option<PathBuf>,
    /// HTTP address for clients; port 0 selects a free port [default: 127.0.0.1:8770]
    #[arg(long, value_name = "ADDRESS")]
    http: Option<SocketAddr>,
    /// Number of controllers; it cannot be changed after the first start [default: 1]
    #[arg(long, value_name = "N", value_parser = ["1", "3", "5"])]
    controllers: Option<String>,
    /// Configuration file of the server
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// What SIGTERM does to runs. Ctrl-C always drains
    #[arg(long, value_name = "ACTION", value_enum, default_value_t)]
    on_sigterm: OnSigterm,
    /// Stop waiting for a drain after this time, and leave the remaining runs running [default: 1m after SIGTERM, no limit
    /// after Ctrl-C]
    #[arg(long, value_name = "TIME", value_parser = parse_duration_arg)]
    drain_timeout: Option<Duration>,
    /// Do not save or switch the context; for `tidegate.up()` in Python
    #[arg(long, hide = true)]
    no_context: bool,
}

impl UpArgs {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        log_to_stderr();
        let mut config = self
            .config
            .as_deref()
            .map(ServerConfig::load)
            .transpose()
            .map_err(from_server)?
            .unwrap_or_default();

        config.preparation_notes().into_iter().for_each(note);
        let data = match self.data {
            Some(data) => {
                std::path::absolute(&data).with_context(|| format!("cannot use {}", data.display()))?
            }
            None => user_folder(env_vars::XDG_DATA_HOME, ".local/share")?,
        };
        let wanted = self.controllers.as_deref().map(str::parse).transpose().map_err(anyhow::Error::from)?;
        let http = self.http.or(config.http.listen);
        let stop = StopOptions { on_sigterm: self.on_sigterm, drain_timeout: self.drain_timeout };
        let saves_context = !self.no_context;
        match choose_controller_count(&data, wanted)? {
            1 => {
                let http = http.unwrap_or(DEFAULT_HTTP);
                let program = program::current_program()
                    .context("cannot find the `tidegate` program to start agents")?;
                let options = StandaloneOptions { data, http, program, config, config_file: self.config };
                actix_rt::System::new().block_on(server::run_standalone(options, format, stop, saves_context))
            }
            count => {
                config.add_this_machine(&Machine::find());
                let options = cluster::ClusterOptions {
                    data,
                    count,
                    http,
                    config,
                    config_file: self.config,
                    format,
                    stop,
                    saves_context,
                };
                actix_rt::System::new().block_on(cluster::run_cluster(options))
            }
        }
    }
}

/// Returns the number of controllers to start. The number is fixed at the first start with a data folder, so a
/// different `wanted` is an error afterwards.
fn choose_controller_count(data: &Path, wanted: Option<usize>) -> Result<usize, CliError> {
    let existing = match cluster::controller_count(data)? {
        // A `format` file at the top of the data folder marks a single-controller server.
        None => data.join("format").exists().then_some(1),
        several => several,
    };
    match (existing, wanted) {
        (None, wanted) => Ok(wanted.unwrap_or(1)),
        (Some(existing), None) => Ok(existing),
        (Some(existing), Some(wanted)) if existing == wanted => Ok(existing),
        (Some(existing), Some(wanted)) => Err(CliError::Usage(format!(
            "--controllers {wanted}: {} was started with {existing}, which cannot be changed. Use `tidegate controller add` to \
             add a controller to a cluster, or another --data directory for a new cluster",
            data.display()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controller_count_is_fixed_after_the_first_start() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
        assert_eq!([None, Some(3)].map(|wanted| choose_controller_count(data, wanted).unwrap()), [1, 3]);
        std::fs::write(data.join("format"), "tidegate 2\n").unwrap();
        assert_eq!([None, Some(1)].map(|wanted| choose_controller_count(data, wanted).unwrap()), [1, 1]);
        let other = choose_controller_count(data, Some(3)).unwrap_err();
        assert!(other.code() == 2 && other.to_string().contains("tidegate controller add"), "{other}");
    }
}
