//! `tidegate controller install` makes this machine the first controller of a cluster.

use super::service::{ControllerService, DATA, InstalledController, PORT, public_http};
use anyhow::anyhow;
use clap::Args;
use serde::Serialize;
use std::net::{IpAddr, SocketAddr};
use tidegate_api::{Joins, TokenCreate};
use tidegate_client::{Client, Context, Contexts};
use tidegate_commands::access::token::{download_command, join_command};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_controller::create_cluster;
use tidegate_server::{default_pool, token};

const TOKEN_SECONDS: u64 = 3600;
/// The number of machines that can join with the printed command.
const WORKERS: u32 = 100;
const CONTROLLERS: u32 = 2;

#[derive(Debug, Args)]
pub(crate) struct ControllerInstallArgs {
    /// UDP address for other controllers and agents [default: port 8771 of this machine's only address]
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// Address for clients [default: port 8770 of all addresses]
    #[arg(long, value_name = "ADDRESS")]
    http: Option<SocketAddr>,
    /// Name of the cluster, used in its certificates [default: tidegate]
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Pool that machines join with the printed command
    #[arg(short, long, value_name = "NAME", default_value = default_pool::NAME)]
    pool: String,
}

/// Commands to paste on other machines.
#[derive(Serialize)]
struct PastedLines {
    login: String,
    worker: String,
    controller: String,
    /// The command that installs Tidegate on a machine that does not have it yet.
    download: String,
}

impl ControllerInstallArgs {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        let service = ControllerService::prepare(
            "Without a unit, `tidegate up --http 0.0.0.0:8770` starts a server that other machines can join",
        )?;
        if service.member()?.is_none() {
            self.found_cluster(&service)?;
        }
        let installed = service.load_installed()?;
        installed.check_same(self.listen, self.http)?;
        if self.cluster.as_ref().is_some_and(|name| *name != installed.member.cluster) {
            return Err(CliError::Usage(format!(
                "--cluster: {DATA} belongs to cluster {}, whose name cannot be changed; leave the option out",
                installed.member.cluster
            )));
        }
        let client = service.start(&installed)?;
        let lines = self.build_join_lines(&client, &installed)?;
        format.print(&lines, |PastedLines { login, worker, controller, download }| {
            format!(
                "\nTo use the cluster from another machine, with all rights:\n  {login}\n\n\
                 To let up to {WORKERS} machines, this one too, execute runs in pool {}, as root and within an hour:\n  {worker}\n\n\
                 To add {CONTROLLERS} controllers, as root and within an hour:\n  {controller}\n\n\
                 On a machine without `tidegate`, first:\n  {download}",
                self.pool
            )
        })
    }

    fn found_cluster(&self, service: &ControllerService) -> Result<(), CliError> {
        let listen = match self.listen {
            Some(listen) if listen.port() == 0 || listen.ip().is_unspecified() => {
                let text = "give the IP address and port at which other machines can connect";
                return Err(CliError::Usage(format!("--listen {listen}: {text}")));
            }
            Some(listen) => listen,
            None => SocketAddr::new(only_address(&tidegate_gateway::machine_addresses())?, PORT),
        };
        let http = self.http.unwrap_or_else(|| public_http(listen));
        service.check_free(listen, http)?;
        let bundles = create_cluster(self.cluster.as_deref().unwrap_or("tidegate"), &[listen.to_string()]);
        let bundle =
            bundles.map_err(anyhow::Error::from)?.pop().ok_or_else(|| anyhow!("no bundle was made"))?;
        Ok(service.write(&bundle, &token::make(), listen, http)?)
    }

    fn build_join_lines(
        &self,
        client: &Client,
        installed: &InstalledController,
    ) -> Result<PastedLines, CliError> {
        let create = |joins, pool, uses| {
            let wanted = TokenCreate {
                joins,
                pool,
                node: None,
                voter: true,
                replaces: None,
                ttl_s: TOKEN_SECONDS,
                uses,
                servers: Vec::new(),
            };
            client.create_join_token(&wanted)
        };
        let worker = create(Joins::Worker, Some(self.pool.clone()), WORKERS)?;
        let controller = create(Joins::Controller, None, CONTROLLERS)?;
        let InstalledController { token, fingerprint, .. } = installed;
        log_in(&worker.servers, installed)?;
        Ok(PastedLines {
            login: format!(
                "echo {token} | tidegate login {} --fingerprint {fingerprint}",
                worker.servers.join(",")
            ),
            worker: join_command(&worker, true),
            controller: join_command(&controller, true),
            download: download_command(&worker),
        })
    }
}

/// Saves a login context so that the current user's commands use the installed controller's cluster. An existing
/// context with the same CA fingerprint is left unchanged.
fn log_in(servers: &[String], installed: &InstalledController) -> Result<(), CliError> {
    let contexts = Contexts::of_user()?;
    let fingerprint = Some(installed.fingerprint.0);
    if contexts.find(servers)?.is_none_or(|known| known.fingerprint != fingerprint) {
        let context = Context {
            servers: servers.to_vec(),
            token: installed.token.clone(),
            data: None,
            name: None,
            proxy: None,
            fingerprint,
        };
        contexts.write(&context)?;
        note(format_args!("commands of root now use {}", context.label()));
    }
    Ok(())
}

/// Returns the only usable address in `all`, the addresses of this machine. Fails if there is none or more than one.
/// IPv6 addresses are considered only if there is no IPv4 address.
fn only_address(all: &[IpAddr]) -> Result<IpAddr, CliError> {
    let has_v4 = all.iter().any(IpAddr::is_ipv4);
    let usable: Vec<IpAddr> = all.iter().copied().filter(|ip| ip.is_ipv4() == has_v4).collect();
    let options: Vec<String> =
        usable.iter().map(|ip| format!("--listen {}", SocketAddr::new(*ip, PORT))).collect();
    match usable.as_slice() {
        [only] => Ok(*only),
        [] => Err(CliError::Usage(
            "this machine has no address that others can reach; connect it first".to_owned(),
        )),
        _ => Err(CliError::Usage(format!(
            "this machine has several addresses; name the one that the other machines reach: {}",
            options.join(" or ")
        ))),
    }
}
