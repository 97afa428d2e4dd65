//! `tidegate controller join` installs the bundle that a token gets.

use crate::error::CliError;
use crate::join_token;
use crate::output::{OutputFormat, note};
use anyhow::{Context as _, anyhow};
use clap::Args;
use serde::Serialize;
use std::net::SocketAddr;
use std::path::PathBuf;
use tidegate_controller::{JoinBundle, membership};
use tidegate_machine::ask_to_join;
use tidegate_server::{ControllerFile, DEFAULT_HTTP, ServerConfig};
use tidegate_worker::own_address;

/// The port of controllers in all examples.
const PORT: u16 = 8771;

const EXAMPLES: &str = "\
Examples:
  tidegate controller join tdg1.k5Ox... --data /srv/tidegate
  tidegate controller join - --data /srv/tidegate --listen 10.0.0.4:8771 < token.txt

The token is from `tidegate token create --for controller`. The command writes the data folder with
a configuration file, and says how to start the controller. The folder contains the cluster's
private key and the clients' token: protect it.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ControllerJoinArgs {
    /// Token that `tidegate token create` has printed; `-` reads it from standard input
    #[arg(value_name = "TOKEN")]
    join_token: String,
    /// Data folder of the new controller; it must be empty or not exist
    #[arg(long, value_name = "FOLDER")]
    data: PathBuf,
    /// UDP address for other controllers and agents [default: port 8771 of the address at which this machine reaches the
    /// others]
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// Address for clients
    #[arg(long, value_name = "ADDRESS", default_value_t = DEFAULT_HTTP)]
    http: SocketAddr,
}

#[derive(Serialize)]
struct JoinedController {
    id: u64,
    cluster: String,
    config: PathBuf,
}

impl ControllerJoinArgs {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        let data =
            std::path::absolute(&self.data).with_context(|| format!("cannot use {}", self.data.display()))?;
        // Before the token is used.
        if let Some(known) = membership(&data).map_err(anyhow::Error::from)? {
            return Err(CliError::Usage(format!(
                "{} already belongs to controller c{} of cluster {}; use another folder",
                data.display(),
                known.id,
                known.cluster
            )));
        }
        let token = join_token::read(&self.join_token)?;
        let joined = ask_to_join(&token, None, note)?.controller;
        let joined = joined.ok_or_else(|| anyhow!("the controllers have sent no join bundle"))?;
        let bundle: JoinBundle =
            serde_json::from_value(joined.bundle).context("the join bundle is not valid")?;
        let listen = self.listen.map_or_else(|| listen_address(&bundle), Ok)?;
        tidegate_server::install_bundle(&data, &bundle, Some(&joined.clients_token))?;
        let file = ControllerFile::new(data.clone(), listen, self.http, ServerConfig::default());
        let config = data.join("controller.toml");
        crate::private_file::write_private(&config, file.to_toml()?.as_bytes())?;
        note(format_args!(
            "c{} is let into cluster {}; start it:\ntidegate controller run --config {}",
            bundle.id,
            bundle.cluster,
            config.display()
        ));
        format.print(&JoinedController { id: bundle.id, cluster: bundle.cluster, config }, |_| String::new())
    }
}

/// The address of this machine on the way to another controller.
fn listen_address(bundle: &JoinBundle) -> anyhow::Result<SocketAddr> {
    let mut peers = bundle.peers.iter().filter_map(|(_, address)| address.parse().ok());
    let own = peers.next().and_then(own_address).and_then(|own| own.parse().ok());
    own.map(|ip| SocketAddr::new(ip, PORT)).with_context(|| {
        format!(
            "c{} is let in, but this machine's address is not known: remove it with `tidegate controller remove c{}`, and join \
             again with `--listen ADDRESS`",
            bundle.id, bundle.id
        )
    })
}
