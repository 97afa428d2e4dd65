//! `tidegate up` starts a server on this machine.

use crate::cluster;
use crate::duration::duration;
use crate::error::CliError;
use crate::output::{OutputFormat, note};
use crate::server::{self, OnSigterm, StopOptions};
use crate::tracing_setup::log_to_stderr;
use anyhow::Context as _;
use clap::Args;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidegate_client::user_folder;
use tidegate_os::{env_vars, program};
use tidegate_server::{DEFAULT_HTTP, ServerConfig, StandaloneOptions};
use tidegate_worker::Machine;

const EXAMPLES: &str = "\
Examples:
  tidegate up                     start a server with a pool of local nodes
  tidegate up --data /srv/tidegate --http 127.0.0.1:9000
  tidegate up --config server.toml
  tidegate up --controllers 3     start three controllers, and tolerate the loss of one

Runs that name `cpus`, `memory` or `gpus` get them from what this machine has, in the pool
`this-machine`. Up to four other runs start at once, in the pool `default`.

The data folder contains the whole state. A server that is started on it again continues where it
stopped, even after a crash, and runs that were active are still active. The file `token` in it has
the token for clients. Other commands on this machine find the server and its token by themselves.

At an address that other machines can reach, the server speaks HTTPS: see `tidegate login --help`.

With --controllers 3 or 5, this process starts that many controllers. Each has its own data folder
(c1, c2, ...) and log (c1.log, ...). A controller that ends is started again. One that has lost its
data is replaced, and its damaged folder is renamed. To run controllers on several machines, see
`tidegate controller --help`.

Ways to stop the server:
  Ctrl-C            start no more runs, and wait for active ones (drain)
  tidegate down     the same from another terminal
  Ctrl-C twice      stop all runs; they are queued again at the next start
  Ctrl-C 3 times    end without waiting until all runs have stopped
  SIGTERM           as --on-sigterm says; a drain then ends after a minute by default

The configuration file is TOML; all keys are optional:
  environments.NAME = { packages = [\"numpy\"], python = \"3.11\" }    built with uv when needed
  environments.NAME = { venv = \"/path\" }                           an existing environment
  sizes = [{ name = \"Big\", family = \"own\", vcpu = 64, memory_mib = 262144, gpus = 0 }]
  retention = { days = 30, runs = 1000000, outputs_days = 30 }
  logs.limit_mib = 256
  http = { listen = \"0.0.0.0:8770\", names = [\"host.example\"], tls = false }
  http = { certificate = \"web.pem\", key = \"web.key\" }            in place of the cluster's own
  workers = { leave_after = 600, lost_after = 60, pass_environment = [\"LANG\"], uv = \"/usr/bin/uv\" }
  workers.launcher = [\"ip\", \"netns\", \"exec\", \"w{node}\"]    command that starts a node's agent
  preparation = { conda = true, containers = true, limit_mib = 50000 }    make what jobs name
  mirrors.\"https://host/datasets/\" = \"/srv/datasets/\"               local copies of addresses
  outside = false                               refuse addresses without a local copy
  webhooks.allow = [\"hooks.slack.com\"]          hosts that webhooks may call";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct UpArgs {
    /// Data folder [default: `tidegate` in $XDG_DATA_HOME]
    #[arg(long, value_name = "FOLDER", env = env_vars::TIDEGATE_DATA, hide_env_values = true)]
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
    /// Leave runs running that are still active after this time of a drain, such as 10m [default: 1m after SIGTERM, no
    /// limit after Ctrl-C]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    drain_timeout: Option<Duration>,
    /// Save no context, so that commands keep their cluster; for `tidegate.up()` in Python
    #[arg(long, hide = true)]
    no_context: bool,
}

impl UpArgs {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        log_to_stderr();
        let mut config = self.config.as_deref().map(ServerConfig::load).transpose()?.unwrap_or_default();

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
                let program =
                    program::program().context("cannot find the `tidegate` program to start agents")?;
                let options = StandaloneOptions { data, http, program, config };
                actix_rt::System::new().block_on(server::run_standalone(options, format, stop, saves_context))
            }
            count => {
                config.add_this_machine(&Machine::find());
                let options =
                    cluster::ClusterOptions { data, count, http, config, format, stop, saves_context };
                actix_rt::System::new().block_on(cluster::run_cluster(options))
            }
        }
    }
}

/// The number of controllers to start. It is set at the first start of a data folder.
fn choose_controller_count(data: &Path, wanted: Option<usize>) -> Result<usize, CliError> {
    let existing = match cluster::controller_count(data)? {
        // A server with one controller has the file `format` here.
        None => data.join("format").exists().then_some(1),
        several => several,
    };
    match (existing, wanted) {
        (None, wanted) => Ok(wanted.unwrap_or(1)),
        (Some(existing), None) => Ok(existing),
        (Some(existing), Some(wanted)) if existing == wanted => Ok(existing),
        (Some(existing), Some(wanted)) => Err(CliError::Usage(format!(
            "--controllers {wanted}: {} was started with {existing}, which cannot be changed. Use `tidegate controller add` to \
             add a controller to a cluster, or another --data folder for a new cluster",
            data.display()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_controller_count_stays_after_the_first_start() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
        assert_eq!([None, Some(3)].map(|wanted| choose_controller_count(data, wanted).unwrap()), [1, 3]);
        std::fs::write(data.join("format"), "tidegate 2\n").unwrap();
        assert_eq!([None, Some(1)].map(|wanted| choose_controller_count(data, wanted).unwrap()), [1, 1]);
        let other = choose_controller_count(data, Some(3)).unwrap_err();
        assert!(other.code() == 2 && other.to_string().contains("tidegate controller add"), "{other}");
    }
}
