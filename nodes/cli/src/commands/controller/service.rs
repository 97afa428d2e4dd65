//! Manages the controller that the systemd unit runs: prepares its data folder, starts it, and builds a client for it.
//!
//! Runs may execute as the unit's user and could place links in that user's home directory. Root therefore accesses all
//! files there with that user's permissions.

use crate::server_errors::from_member;
use anyhow::{Context as _, anyhow};
use rustix::fs::{Access, access};
use std::fs::{self, DirBuilder};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tidegate_client::{Client, ConnectAdvice, ServerTrust, Servers};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::private_file::write_private;
use tidegate_controller::{JoinBundle, Membership, membership};
use tidegate_gateway::local_url;
use tidegate_machine::SystemdUnit;
use tidegate_os::unix_user::FileUser;
use tidegate_server::{ControllerFile, DEFAULT_HTTP, ServerConfig, token};
use tidegate_transport::tls::{CaCert, Fingerprint};

pub(super) const DATA: &str = "/var/lib/tidegate/controller";
/// The default UDP port of controllers, as used in all examples.
pub(super) const PORT: u16 = 8771;
pub(super) const CONFIG: &str = "controller.toml";
pub(super) const POLL: Duration = Duration::from_millis(100);
const UNIT: SystemdUnit = SystemdUnit::CONTROLLER;
const START_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct ControllerService {
    user: FileUser,
}

/// The membership, configuration and credentials of a controller, as read from its data folder.
pub(super) struct InstalledController {
    pub(super) member: Membership,
    pub(super) file: ControllerFile,
    pub(super) token: String,
    pub(super) fingerprint: Fingerprint,
}

impl ControllerService {
    /// Creates the service user and the systemd unit. `otherwise` is the advice, shown in errors, on how to proceed
    /// without them.
    pub(super) fn prepare(otherwise: &str) -> Result<ControllerService, CliError> {
        Ok(ControllerService { user: UNIT.prepare(otherwise).map_err(from_member)? })
    }

    fn as_user<T>(&self, work: impl FnOnce(&Path) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let _acting = self.user.act().context("cannot use files as the user tidegate")?;
        work(Path::new(DATA))
    }

    /// Returns the membership of the controller that the data folder belongs to, if any.
    pub(super) fn member(&self) -> anyhow::Result<Option<Membership>> {
        let read = self.as_user(|data| Ok(membership(data)?));
        read.with_context(|| {
            format!("the user tidegate must be able to use {DATA}; `chown -R tidegate: {DATA}` allows that")
        })
    }

    pub(super) fn load_installed(&self) -> anyhow::Result<InstalledController> {
        let member = self.member()?.ok_or_else(|| {
            anyhow!("no controller is installed in {DATA}; run `tidegate controller install`")
        })?;
        self.as_user(|data| {
            let file = ControllerFile::load(&data.join(CONFIG))?;
            let path = file.token.clone().unwrap_or_else(|| file.data.join(token::FILE));
            let token = token::load(&path)?.ok_or_else(|| anyhow!("{} is missing", path.display()))?;
            let fingerprint = CaCert::load(&file.data.join("tls/ca.pem"))?.fingerprint();
            Ok(InstalledController { member, file, token, fingerprint })
        })
    }

    pub(super) fn is_empty(&self) -> anyhow::Result<bool> {
        self.as_user(|data| Ok(list_entries(data)?.is_empty()))
    }

    /// Checks that a new controller can start: the data folder must be empty, and the ports of `listen` and `http` must
    /// be free.
    pub(super) fn check_free(&self, listen: SocketAddr, http: SocketAddr) -> Result<(), CliError> {
        if !self.is_empty()? {
            return Err(CliError::Usage(format!(
                "{DATA} has files, but belongs to no controller; move them away, and repeat the command"
            )));
        }
        check_ports(listen, http)
    }

    pub(super) fn write(
        &self,
        bundle: &JoinBundle,
        token: &str,
        listen: SocketAddr,
        http: SocketAddr,
    ) -> anyhow::Result<()> {
        self.as_user(|data| write_folder(data, bundle, token, listen, http).map(drop))
    }

    /// Stops the unit of the controller that is to be replaced. Fails if that controller still responds, or if it
    /// belongs to a cluster whose CA fingerprint is not `authority`.
    pub(super) fn stop_previous(&self, authority: [u8; 32]) -> Result<(), CliError> {
        // A controller whose files cannot be read is broken, so it is stopped without these checks.
        if let Ok(previous) = self.load_installed() {
            let Membership { id, cluster, .. } = &previous.member;
            if previous.fingerprint.0 != authority {
                let text = format!(
                    "--replaces: c{id} of {cluster} in {DATA} has another authority than the token; move the directory away first"
                );
                return Err(CliError::Usage(text));
            }
            if previous.build_client()?.without_retries().vitals().is_ok() {
                let text = format!(
                    "--replaces: c{id} runs here; if it is to go, run `systemctl stop {}` first",
                    UNIT.name
                );
                return Err(CliError::Usage(text));
            }
        }
        UNIT.stop()?;
        note(format_args!("{} is stopped", UNIT.name));
        Ok(())
    }

    /// Moves the files of a replaced controller into a new subfolder of the data folder, so that they are kept and the
    /// data folder can be reused.
    pub(super) fn set_aside(&self) -> anyhow::Result<()> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        self.as_user(|data| {
            // Move the files into a subdirectory, because the data folder may be a mount point.
            let files = list_entries(data)?;
            let aside = data.join(format!("{REPLACED}{now}"));
            fs::create_dir(&aside).with_context(|| format!("cannot create {}", aside.display()))?;
            for name in files {
                let moved = fs::rename(data.join(&name), aside.join(&name));
                moved.with_context(|| format!("cannot move {} to {}", name.display(), aside.display()))?;
            }
            note(format_args!(
                "the former controller's files are in {}; delete them when it is off the list",
                aside.display()
            ));
            Ok(())
        })
    }

    /// Starts the unit, waits until the cluster lists the controller's addresses, and returns a client for the
    /// controller.
    pub(super) fn start(&self, installed: &InstalledController) -> Result<Client, CliError> {
        UNIT.enable()?;
        let InstalledController { member, file, .. } = installed;
        let client = installed.build_client()?;
        let once = client.clone().without_retries();
        let started_at = Instant::now();
        loop {
            let why = match once.controllers() {
                Ok(all)
                    if all.items.iter().any(|listed| listed.id == member.id && !listed.http.is_empty()) =>
                {
                    break;
                }
                Ok(_) => "the cluster does not list its address".to_owned(),
                Err(error) => error.with_advice(ConnectAdvice::None).to_string(),
            };
            if started_at.elapsed() > START_TIMEOUT {
                return Err(CliError::Unreachable(format!(
                    "c{} is installed, but not ready after {} s: {why}. `journalctl -u {}` says why; controllers must reach each \
                     other by UDP. Then repeat this command",
                    member.id,
                    START_TIMEOUT.as_secs(),
                    UNIT.name
                )));
            }
            std::thread::sleep(POLL);
        }
        note(format_args!(
            "controller c{} of cluster {} runs at {}, now and at each boot; its log: journalctl -u {}",
            member.id, member.cluster, file.listen, UNIT.name
        ));
        Ok(client)
    }
}

/// The name prefix of a subfolder that holds the files of a replaced controller.
const REPLACED: &str = "replaced-";

/// Lists the names in a data folder, except for `lost+found` and the subfolders of replaced controllers.
fn list_entries(data: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !data.exists() {
        return Ok(Vec::new());
    }
    let read =
        || fs::read_dir(data)?.map(|entry| Ok(entry?.file_name().into())).collect::<std::io::Result<_>>();
    let mut names: Vec<PathBuf> = read().with_context(|| format!("cannot read {}", data.display()))?;
    names.retain(|name| name != Path::new("lost+found") && !name.to_string_lossy().starts_with(REPLACED));
    Ok(names)
}

pub(super) fn check_ports(listen: SocketAddr, http: SocketAddr) -> Result<(), CliError> {
    let refused = |option: &'static str, address: SocketAddr| {
        move |error| {
            CliError::Usage(format!(
                "cannot listen at {address}: {error}; name another address with {option}"
            ))
        }
    };
    UdpSocket::bind(listen).map_err(refused("--listen", listen))?;
    TcpListener::bind(http).map_err(refused("--http", http))?;
    Ok(())
}

/// Returns the default HTTP port on the wildcard address of the same IP family as `listen`.
pub(super) fn public_http(listen: SocketAddr) -> SocketAddr {
    let any = if listen.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    SocketAddr::new(any, DEFAULT_HTTP.port())
}

/// Initialises `data` as the data folder of the bundle's controller, and returns the path of the configuration file.
pub(super) fn write_folder(
    data: &Path,
    bundle: &JoinBundle,
    token: &str,
    listen: SocketAddr,
    http: SocketAddr,
) -> anyhow::Result<PathBuf> {
    create_folder(data)?;
    let config = data.join(CONFIG);
    let file = ControllerFile::new(data.to_owned(), listen, http, ServerConfig::default());
    write_private(&config, file.to_toml()?.as_bytes())?;
    // Install the bundle last, because its presence marks the folder as valid.
    tidegate_server::install_bundle(data, bundle, Some(token))?;
    Ok(config)
}

/// Creates a data directory unless it exists, and checks that it can be written.
pub(super) fn create_folder(data: &Path) -> anyhow::Result<()> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(data);
    made.with_context(|| format!("cannot create {}", data.display()))?;
    access(data, Access::WRITE_OK).with_context(|| format!("cannot write to {}", data.display()))
}

impl InstalledController {
    fn build_client(&self) -> Result<Client, CliError> {
        let servers = Servers::parse(&local_url(self.file.http, self.file.http_tls))?;
        Ok(Client::of(servers, Some(self.token.clone()))
            .trusting(ServerTrust::Fingerprint(self.fingerprint.0))?)
    }

    /// Checks that `listen` and `http`, if given, match the installed configuration, because a repeated command would
    /// otherwise ignore them.
    pub(super) fn check_same(
        &self,
        listen: Option<SocketAddr>,
        http: Option<SocketAddr>,
    ) -> Result<(), CliError> {
        for (key, wanted, known) in [("listen", listen, self.file.listen), ("http", http, self.file.http)] {
            if wanted.is_some_and(|wanted| wanted != known) {
                return Err(CliError::Usage(format!(
                    "--{key}: c{} is installed with {known}; change `{key}` in {DATA}/{CONFIG}, and `systemctl restart {}`",
                    self.member.id, UNIT.name
                )));
            }
        }
        Ok(())
    }
}
