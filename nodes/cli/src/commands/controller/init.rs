//! `tidegate controller init` creates the join bundles of a new cluster.

use crate::server_errors::from_server;
use anyhow::Context as _;
use clap::Args;
use serde::Serialize;
use std::fs::DirBuilder;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::private_file::reserve_private;
use tidegate_controller::create_cluster;

#[derive(Debug, Args)]
pub(crate) struct ControllerInitArgs {
    /// UDP address of each controller, for other controllers and agents; give one, three or five
    #[arg(value_name = "ADDRESS", required = true)]
    addresses: Vec<SocketAddr>,
    /// Name of the cluster, used in its certificates
    #[arg(long, value_name = "NAME", default_value = "tidegate")]
    cluster: String,
    /// Directory for the bundles; it is created if needed
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

#[derive(Serialize)]
struct Founder {
    id: u64,
    address: SocketAddr,
    bundle: PathBuf,
}

impl ControllerInitArgs {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        self.check()?;
        let texts: Vec<String> = self.addresses.iter().map(SocketAddr::to_string).collect();
        let bundles = create_cluster(&self.cluster, &texts).map_err(anyhow::Error::from)?;
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.out)
            .with_context(|| format!("cannot create {}", self.out.display()))?;
        let token = tidegate_server::token::make();
        let mut founders = Vec::new();
        // Create all files before writing any, so that a folder never has the bundles of two clusters.
        let mut files = Vec::new();
        for (bundle, address) in bundles.iter().zip(&self.addresses) {
            let path = self.out.join(format!("c{}.join", bundle.id));
            files.push((bundle, reserve_private(&path)?));
            founders.push(Founder { id: bundle.id, address: *address, bundle: path });
        }
        for ((bundle, file), founder) in files.into_iter().zip(&founders) {
            tidegate_server::token::save(&tidegate_server::token_path(&founder.bundle), &token)
                .map_err(from_server)?;
            let text = toml::to_string(bundle).map_err(anyhow::Error::from)?;
            file.write(text.as_bytes())
                .with_context(|| format!("cannot write {}", founder.bundle.display()))?;
        }
        note(
            "next: on each machine, write a controller.toml with at least `data` and `listen`, and run\n  \
             tidegate controller run --config controller.toml --join BUNDLE",
        );
        format.print(&founders, |founders| {
            founders.iter().map(|founder| founder.bundle.display().to_string()).collect::<Vec<_>>().join("\n")
        })
    }

    fn check(&self) -> Result<(), CliError> {
        for (at, address) in self.addresses.iter().enumerate() {
            if address.port() == 0 || address.ip().is_unspecified() {
                return Err(CliError::Usage(format!(
                    "{address}: give the IP address and port at which other machines can connect"
                )));
            }
            if self.addresses[..at].contains(address) {
                return Err(CliError::Usage(format!(
                    "{address} is given twice; each controller needs its own address"
                )));
            }
        }
        if self.addresses.len().is_multiple_of(2) {
            note(format_args!(
                "{} controllers tolerate no more failures than {}; use an odd number",
                self.addresses.len(),
                self.addresses.len() - 1
            ));
        }
        Ok(())
    }
}
