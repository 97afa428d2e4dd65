//! `tidegate controller run` runs a controller in the foreground.

use crate::error::CliError;
use crate::output::OutputFormat;
use crate::server::run_controller;
use crate::tracing_setup::log_to_stderr;
use anyhow::Context as _;
use clap::Args;
use std::path::{Path, PathBuf};
use tidegate_controller::membership;
use tidegate_os::program;
use tidegate_server::{ControllerFile, MemberOptions};

const EXAMPLES: &str = "\
Examples:
  tidegate controller run --config controller.toml --join c1.join    first start
  tidegate controller run --config controller.toml                   later starts

On SIGTERM or Ctrl-C, the controller hands over leadership and stops; nodes and runs continue. A
join bundle is removed after its use. A controller that has lost its data folder must not start
again with its old number: replace it with `tidegate token create --for controller --replaces ID`.

Exit codes: 0 stopped by a signal, or removed from the cluster; 1 the data folder has lost data and
must not be used again; 2 any other error.

The configuration file is TOML; `data` and `listen` are required:
  data = \"/srv/tidegate\"               data folder
  listen = \"10.0.0.1:8771\"             UDP address for other controllers and agents
  advertise = \"192.0.2.1:8771\"         address that others use, if it is not `listen`
  http = \"127.0.0.1:8770\"              address for clients; beyond loopback with HTTPS
  http_url = \"http://127.0.0.1:8770\"   URL that `tidegate controller list` shows
  http_names = [\"host.example\"]        other host names that clients may use
  http_tls = false                     HTTPS on loopback too
  http_certificate = \"web.pem\"         certificate for HTTPS in place of the cluster's own
  http_key = \"web.key\"                 its key
  token = \"token\"                      file with the clients' token [default: `token` in `data`]
  nodes = \"/srv/nodes\"                 folder of local nodes; controllers on one machine share it
The keys environments, sizes, retention, logs and workers are those of `tidegate up --help`.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ControllerRunArgs {
    /// Configuration file of the controller
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Join bundle for the first start with an empty data folder, or the folder that has it
    #[arg(long, value_name = "BUNDLE")]
    join: Option<PathBuf>,
    /// File for a record of all inputs of the core, for `tidegate sim replay --record`
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    /// Stop when standard input ends
    #[arg(long, hide = true)]
    supervised: bool,
}

impl ControllerRunArgs {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        log_to_stderr();
        let file = ControllerFile::load(&self.config)?;
        let program = program::program().context("cannot find the `tidegate` program to start agents")?;
        let join = match self.join {
            Some(folder) if folder.is_dir() => bundle_in(&folder, &file.data)?,
            bundle => bundle,
        };
        let options = MemberOptions { file, join, record: self.record, program };
        actix_rt::System::new().block_on(run_controller(options, self.supervised, format))
    }
}

/// The bundle in `folder` that `data` needs: the only one, or that of the first founder.
fn bundle_in(folder: &Path, data: &Path) -> anyhow::Result<Option<PathBuf>> {
    if membership(data)?.is_some() {
        return Ok(None);
    }
    let read =
        || folder.read_dir()?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<PathBuf>>>();
    let mut bundles = read().with_context(|| format!("cannot read {}", folder.display()))?;
    bundles.retain(|path| path.extension().is_some_and(|ending| ending == "join"));
    if let Some(first) = bundles.iter().find(|path| path.ends_with("c1.join")) {
        return Ok(Some(first.clone()));
    }
    anyhow::ensure!(
        bundles.len() < 2,
        "{} has several join bundles; keep only this controller's",
        folder.display()
    );
    Ok(bundles.pop())
}
