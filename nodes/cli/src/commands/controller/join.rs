//! `tidegate controller join` exchanges a join token for a join bundle, and installs the bundle.

use super::service::{
    CONFIG, ControllerService, DATA, POLL, PORT, check_ports, create_folder, public_http, write_folder,
};
use crate::join_token;
use crate::server_errors::from_member;
use anyhow::{Context as _, anyhow};
use clap::Args;
use serde::Serialize;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use tidegate_api::{ControllerMember, ControllerRole, JoinTokenText};
use tidegate_client::{Client, ServerTrust, Servers};
use tidegate_commands::cluster::controller::{controller_number, warn_of_two};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_controller::{JoinBundle, Membership, membership};
use tidegate_machine::send_join_request;
use tidegate_server::DEFAULT_HTTP;
use tidegate_worker::own_address;

#[derive(Debug, Args)]
pub(crate) struct ControllerJoinArgs {
    /// Token from `tidegate token create`; `-` reads it from standard input
    #[arg(value_name = "TOKEN")]
    join_token: String,
    /// Data directory of the new controller; it must be empty or not exist
    #[arg(long, value_name = "DIR", required_unless_present = "install")]
    data: Option<PathBuf>,
    /// UDP address for other controllers and agents [default: port 8771 of the address at which this machine reaches the
    /// others]
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// Address for clients [default: 127.0.0.1:8770; with `--install`, port 8770 of all addresses]
    #[arg(long, value_name = "ADDRESS")]
    http: Option<SocketAddr>,
    /// Use /var/lib/tidegate/controller, and set up and start the systemd unit `tidegate-controller`; needs root
    #[arg(long)]
    install: bool,
    /// Controller to replace; with `--install`, its files on this machine are moved aside [default: the one that the token names]
    #[arg(long, value_name = "ID", value_parser = controller_number)]
    replaces: Option<u64>,
}

#[derive(Serialize)]
struct JoinedController {
    id: u64,
    cluster: String,
    config: PathBuf,
}

impl ControllerJoinArgs {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        let data = self.data.as_deref().unwrap_or(Path::new(DATA));
        let data = std::path::absolute(data).with_context(|| format!("cannot use {}", data.display()))?;
        let joined = if self.install { self.join_and_install(&data)? } else { self.join(&data)? };
        format.print(&joined, |_| String::new())
    }

    fn join(&self, data: &Path) -> Result<JoinedController, CliError> {
        // Check the directory first, because joining consumes the token.
        if let Some(known) = membership(data).map_err(anyhow::Error::from)? {
            return Err(taken_error(data, &known, "use another directory"));
        }
        create_folder(data)?;
        let token = join_token::read(&self.join_token)?;
        let (bundle, ControllerMember { clients_token, is_learner, .. }) = request_join(&token)?;
        let listen = self.listen.map_or_else(|| listen_address(&bundle), Ok)?;
        let config = write_folder(data, &bundle, &clients_token, listen, self.http.unwrap_or(DEFAULT_HTTP))?;
        if let Some(old) = self.replaces {
            // The controller has already joined, so problems from here on are only warnings.
            match build_cluster_client(&token, &clients_token).and_then(|cluster| is_leaving(&cluster, old)) {
                Ok(true) => note(format_args!("c{old} is removed once c{} votes", bundle.id)),
                Ok(false) => note(format_args!(
                    "warning: the token does not replace c{old}; run `tidegate controller remove {old}`"
                )),
                Err(error) => {
                    note(format_args!("warning: cannot check that the token replaces c{old}: {error}"))
                }
            }
        }
        // Check the ID too, because `peers` omits members that have not started yet.
        if bundle.peers.len() == 1 && bundle.id == 2 && self.replaces.is_none() && !is_learner {
            note("warning: two controllers that vote tolerate no loss; add a third");
        }
        note(format_args!(
            "c{} is let into cluster {}; start it:\ntidegate controller run --config {}",
            bundle.id,
            bundle.cluster,
            config.display()
        ));
        Ok(JoinedController { id: bundle.id, cluster: bundle.cluster, config })
    }

    /// Joins the cluster, then installs and starts the controller's systemd unit. Steps that are already done are
    /// skipped, so the command can be repeated.
    fn join_and_install(&self, data: &Path) -> Result<JoinedController, CliError> {
        if data != Path::new(DATA) {
            let text =
                format!("--install: the unit uses {DATA}; leave out --data, or mount another disk there");
            return Err(CliError::Usage(text));
        }
        let token = join_token::read(&self.join_token)?;
        let service =
            ControllerService::prepare("Without a unit: give `--data FOLDER` in place of --install")?;
        // Ignore a read error during a replacement, since the old controller's files may be damaged.
        let known = match service.member() {
            Err(_) if self.replaces.is_some() => None,
            member => member?,
        };
        if known.is_none_or(|known| Some(known.id) == self.replaces) {
            self.install_folder(&service, &token)?;
        }
        let installed = service.load_installed()?;
        let member = &installed.member;
        installed.check_same(self.listen, self.http)?;
        let cluster = build_cluster_client(&token, &installed.token)?;
        let is_listed = || {
            Ok::<_, CliError>(
                cluster.controllers()?.items.iter().any(|controller| controller.id == member.id),
            )
        };
        if installed.fingerprint.0 != token.authority || !is_listed()? {
            let advice = format!(
                "that is no member of the token's cluster. To give it up, run `systemctl stop tidegate-controller`, move {DATA} \
                 away, and repeat the command"
            );
            return Err(taken_error(data, member, &advice));
        }
        let client = service.start(&installed)?;
        if let Some(old) = self.replaces {
            replace(&client, old, member.id)?;
        }
        warn_of_two(&client.controllers()?.items);
        Ok(JoinedController { id: member.id, cluster: installed.member.cluster, config: data.join(CONFIG) })
    }

    fn install_folder(&self, service: &ControllerService, token: &JoinTokenText) -> Result<(), CliError> {
        let listen = self.listen.or_else(|| address_towards(&token.servers)).ok_or_else(|| {
            CliError::Usage(format!(
                "no route leads to {}; check the network, or give --listen",
                token.servers.join(", ")
            ))
        })?;
        let http = self.http.unwrap_or_else(|| public_http(listen));
        let has_previous = self.replaces.is_some() && !service.is_empty()?;
        if has_previous {
            service.stop_previous(token.authority)?;
            check_ports(listen, http)?;
        } else {
            service.check_free(listen, http)?;
        }
        // Join first, so that the old files are moved aside only once the cluster has proved to work without them.
        let (bundle, ControllerMember { clients_token, .. }) = request_join(token)?;
        let set_aside = if has_previous { service.set_aside() } else { Ok(()) };
        let written = set_aside.and_then(|()| service.write(&bundle, &clients_token, listen, http));
        Ok(written.with_context(|| {
            format!(
                "c{0} is let in, but not installed: run `tidegate controller remove {0}`, and join again",
                bundle.id
            )
        })?)
    }
}

fn build_cluster_client(token: &JoinTokenText, clients_token: &str) -> Result<Client, CliError> {
    let cluster = Client::of(Servers::new(token.servers.clone())?, Some(clients_token.to_owned()));
    Ok(cluster.trusting(ServerTrust::Fingerprint(token.authority))?.notifying(note))
}

/// Returns `true` if controller `id` is being removed or is no longer a member of the cluster.
fn is_leaving(cluster: &Client, id: u64) -> Result<bool, CliError> {
    let all = cluster.controllers()?.items;
    Ok(all.iter().all(|known| known.id != id || known.role == ControllerRole::Leaving))
}

fn taken_error(data: &Path, known: &Membership, advice: &str) -> CliError {
    let Membership { id, cluster, .. } = known;
    CliError::Usage(format!(
        "{} already belongs to controller c{id} of cluster {cluster}; {advice}",
        data.display()
    ))
}

/// Redeems the join token. Returns the new controller's bundle, and the response that contains it.
fn request_join(token: &JoinTokenText) -> Result<(JoinBundle, ControllerMember), CliError> {
    let joined = send_join_request(token, None, note).map_err(from_member)?.controller;
    let joined = joined.ok_or_else(|| anyhow!("the controllers have sent no join bundle"))?;
    Ok((serde_json::from_value(joined.bundle.clone()).context("the join bundle is not valid")?, joined))
}

/// Removes controller `old`. If `old` is still responding, first waits until controller `new` has caught up.
fn replace(client: &Client, old: u64, new: u64) -> Result<(), CliError> {
    let mut notified = false;
    loop {
        let all = client.controllers()?.items;
        let Some(previous) = all.iter().find(|controller| controller.id == old) else {
            note(format_args!("c{old} is no longer a member of the cluster"));
            return Ok(());
        };
        let is_joining =
            all.iter().any(|controller| controller.id == new && controller.role == ControllerRole::Joining);
        if previous.heard != Some(true) || !is_joining {
            // Skip the request if the join token has already started the removal, which could finish before the request
            // arrives.
            if previous.role != ControllerRole::Leaving {
                client.remove_controller(old)?;
            }
            note(format_args!(
                "c{old} is being removed; `tidegate controller list` says what that waits for"
            ));
            return Ok(());
        }
        if !notified {
            notified = true;
            note(format_args!(
                "c{old} is removed once c{new} has all data; after Ctrl-C, repeat this command"
            ));
        }
        std::thread::sleep(5 * POLL);
    }
}

/// Returns the local address through which this machine reaches one of the URLs in `servers`, with the default
/// controller port. Returns `None` if no such address is found.
fn address_towards(servers: &[String]) -> Option<SocketAddr> {
    let resolve = |url: &String| tidegate_os::url::parse_host_and_port(url)?.to_socket_addrs().ok();
    // Skip loopback addresses: on a controller's machine, Debian resolves the machine's own hostname to loopback.
    let peers = servers.iter().filter_map(resolve).flatten().filter(|peer| !peer.ip().is_loopback());
    let own = peers.filter_map(own_address).find_map(|own| own.parse().ok())?;
    Some(SocketAddr::new(own, PORT))
}

/// Returns the local address through which this machine reaches another controller in `bundle`, with the default
/// controller port.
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
