//! The configuration file of a server, in TOML. All keys are optional, and unknown keys are refused.

use crate::config_split::WebhookSettings;
use crate::error::{InvalidSetting, ServerError};
use crate::http_settings::HttpSettings;
use tidegate_cloud::AccountSettings;
use tidegate_oidc::SignInSettings;
use tidegate_os::search_path::resolve_program;
use tidegate_provider::Catalogue;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use tidegate_scheduler::Limits;
use tidegate_scheduler::gpus::Gpus;
use tidegate_scheduler::resources::{Resources, VmSize};
use tidegate_scheduler::state::pools::THIS_MACHINE;
use tidegate_scheduler::time::Millis;
use tidegate_worker::{Machine, MappedEnvironment};

const FILE_MAX_BYTES: u64 = 1 << 20;

/// The configuration of a server, with the keys of the file for `tidegate up --config`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ServerConfig {
    /// [Python environments](../guides/environments.md#existing-environments), by the name or image that jobs use: `venv`,
    /// or `packages` and `python`.
    pub environments: BTreeMap<String, MappedEnvironment>,
    /// VM sizes in addition to the built-in catalogue.
    pub sizes: Vec<ExtraSize>,
    pub retention: RetentionSettings,
    pub logs: LogSettings,
    pub elections: ElectionSettings,
    pub homes: HomeSettings,
    pub http: HttpSettings,
    pub workers: WorkerSettings,
    /// Whether runs may use external addresses that have no entry in `mirrors`. Default: `true`.
    pub outside: Option<bool>,
    /// [Local mirrors](../guides/environments.md#mirrors) of images, conda channels and inputs, keyed by the address that jobs
    /// use.
    pub mirrors: BTreeMap<String, String>,
    pub preparation: PreparationTable,
    /// The accounts from which pools [rent VMs](./clouds.md#accounts).
    pub providers: BTreeMap<String, AccountSettings>,
    pub webhooks: WebhookSettings,
    pub notifications: tidegate_controller::NotificationSettings,
    /// The [hosts and directories](../guides/data.md#allowed-hosts-and-directories) from which workspaces may use data, and the
    /// allowed mount commands.
    pub datastores: tidegate_gateway::DataRules,
    /// The OpenID Connect issuer at which people [sign in](../operate/sign-in.md).
    pub sign_in: Option<SignInSettings>,
}

/// The `preparation` table. Without this table, a run that specifies an image or conda packages uses the host's own
/// programs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PreparationTable {
    /// Whether nodes create conda environments and install Python packages. If not, such jobs are refused.
    /// Default: `true`.
    pub conda: Option<bool>,
    /// Whether nodes run commands in container images, and build Dockerfiles. If not, such jobs are refused.
    /// Default: `true`.
    pub containers: Option<bool>,
    /// The program that creates conda environments. Default: `micromamba`, `mamba` or `conda` in `PATH`.
    pub conda_program: Option<PathBuf>,
    /// The program that fetches and builds images. Default: `podman` or `docker` in `PATH`.
    pub container_program: Option<PathBuf>,
    /// The total disk space per machine for environments, images, cached data and the users' caches. The least recently used are deleted
    /// first, but never while a run uses them. Default: no limit.
    pub limit_mib: Option<u64>,
    /// A shared directory with the same path on all machines, such as one on NFS. Packages and images that one machine
    /// downloads are cached there for the others. Agents need the same user ID on all machines, and NFS must not squash
    /// root. Tidegate never deletes files there.
    pub shared_folder: Option<PathBuf>,
}

/// A VM size that the configuration adds to the catalogue.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExtraSize {
    /// The name that pools specify as their `size`.
    pub name: String,
    /// The VM family whose quota this size counts against.
    pub family: String,
    /// The number of vCPUs per VM.
    pub vcpu: u32,
    /// The memory per VM, in MiB.
    pub memory_mib: u64,
    /// The number of GPUs per VM. Default: 0.
    #[serde(default)]
    pub gpus: u32,
    /// The price in US dollars per hour. Default: 0.
    #[serde(default)]
    pub hourly_price: f64,
}

/// How long ended runs are kept.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RetentionSettings {
    /// The number of days after which ended runs are deleted, with their results. If it is not set, only runs that left
    /// no file or metric are deleted, after 30 days. Default: no limit.
    pub days: Option<u64>,
    /// The number of days for which the outputs of ended runs are kept, at most `days`. Records and logs remain.
    /// Default: as `days`.
    pub outputs_days: Option<u64>,
    /// The maximum number of ended runs to keep. If it is not set, only runs that left no file or metric are deleted,
    /// once 1000000 have ended after them. Default: no limit.
    pub runs: Option<u64>,
    /// The number of days for which audit log entries are kept; 0 keeps them for ever. Default: 0.
    pub audit_days: Option<u64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogSettings {
    /// The maximum MiB to keep of each of a run's standard output and standard error. A longer log keeps its start and
    /// its end; 0 means no limit. Default: 256.
    pub limit_mib: Option<u64>,
}

/// The homes of sessions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HomeSettings {
    /// The size of a [home](../guides/home.md), in MiB, above which no new session starts in it; 0 means no limit. Default: 10240.
    pub limit_mib: Option<u64>,
    /// Whether the sessions of people who have a Unix user work in [its home directory](../guides/home.md#unix-homes), which all
    /// machines must share. Default: `false`.
    pub unix: Option<bool>,
}

impl HomeSettings {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The bounds of the election timeout, which [follows the round trip](../operate/controllers.md#slow-networks-and-busy-hosts)
/// between the controllers.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ElectionSettings {
    /// The shortest election timeout in milliseconds, from 400 to 30000. It also raises a lower `max_timeout_ms`.
    /// Default: 400.
    pub min_timeout_ms: Option<u64>,
    /// The longest election timeout in milliseconds, from 400 to 30000. Default: 5000.
    pub max_timeout_ms: Option<u64>,
}

impl ElectionSettings {
    pub(crate) fn is_empty(&self) -> bool {
        self.min_timeout_ms.is_none() && self.max_timeout_ms.is_none()
    }
}

/// Settings for the agents of local nodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct WorkerSettings {
    /// Whether new pools and serverless jobs may use local nodes, whose runs execute on a controller's machine. Enabled
    /// under `tidegate up`, and for a controller whose file sets `nodes`. Default: `false`.
    pub local: Option<bool>,
    /// Seconds without contact with a controller after which a node that has no runs exits. Default: 600.
    pub leave_after: Option<u64>,
    /// Seconds without contact with a node after which its runs are requeued; at least 3. Default: 60.
    pub lost_after: Option<u64>,
    /// Seconds for which a command must have run before it gets [notes about unused
    /// resources](../guides/usage.md#notes-about-unused-resources). Default: 60.
    pub usage_notes_after: Option<u64>,
    /// The minimum number of seconds without progress before a run is [marked as stalled](../guides/stalls.md). With 0, only
    /// runs that have an `on_stall` rule are marked. Default: 1800.
    pub stall_after: Option<u64>,
    /// Whether users trust each other, so that their runs are not kept apart, and share even the [workers that cannot
    /// confine](access.md#workers-that-cannot-confine). Default: `false`.
    pub trust_users: Option<bool>,
    /// The server's environment variables, such as proxy settings, to pass to commands and `uv` in addition to `PATH`,
    /// `HOME` and similar ones.
    pub pass_environment: Vec<String>,
    /// The program that creates virtual environments and installs projects. Default: `uv` in `PATH`, or beside
    /// `tidegate`.
    pub uv: Option<PathBuf>,
    /// Command line that starts an agent, such as `["ip", "netns", "exec", "w{node}"]`; `{node}` is the number of the
    /// node. The launcher must replace itself with the agent (exec) or pass on its environment.
    pub launcher: Vec<String>,
}

impl RetentionSettings {
    /// Returns an error if outputs would outlive their run, by whose name they are found.
    fn check(&self) -> Result<(), InvalidSetting> {
        match self.outputs_days.zip(self.days) {
            Some((outputs, run)) if outputs > run => Err(InvalidSetting::OutputsOutliveRun { outputs, run }),
            _ => Ok(()),
        }
    }
}

impl ServerConfig {
    /// Loads and checks the configuration file at `path`. Relative paths in it are resolved against its directory.
    pub fn load(path: &Path) -> Result<ServerConfig, ServerError> {
        let (mut config, folder): (ServerConfig, _) = read(path)?;
        config.check().map_err(|cause| ServerError::ConfigSetting { path: path.to_owned(), cause })?;
        config.resolve(&folder);
        Ok(config)
    }

    /// Returns an error for the first setting that cannot be used.
    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        self.providers.iter().try_for_each(|(name, account)| account.check(name))?;
        self.sign_in.iter().try_for_each(SignInSettings::check)?;
        self.notifications.check()?;
        self.retention.check().and(self.http.check()).and(self.check_preparation())
    }

    fn check_preparation(&self) -> Result<(), InvalidSetting> {
        if self.preparation.limit_mib == Some(0) {
            return Err(InvalidSetting::NoSpace);
        }
        match self.mirrors.iter().find(|(address, local)| address.is_empty() || local.is_empty()) {
            Some((address, local)) => {
                Err(InvalidSetting::EmptyMirror { address: address.clone(), local: local.clone() })
            }
            None => Ok(()),
        }
    }

    /// Resolves the paths in `preparation` and `mirrors` against `folder`, the file's directory. A mirror's local
    /// address counts as such a path if it starts with `./` or `../`.
    fn resolve_preparation(&mut self, folder: &Path) {
        for local in self.mirrors.values_mut() {
            if local.starts_with("./") || local.starts_with("../") {
                *local = folder.join(local.trim_start_matches("./")).display().to_string();
            }
        }
        let table = &mut self.preparation;
        resolve_program(&mut table.conda_program, folder);
        resolve_program(&mut table.container_program, folder);
        table.shared_folder = table.shared_folder.take().map(|path| folder.join(path));
    }

    pub(crate) fn resolve(&mut self, folder: &Path) {
        for environment in self.environments.values_mut() {
            if let MappedEnvironment::Existing { venv } = environment {
                *venv = folder.join(&*venv);
            }
        }
        self.http.resolve(folder);
        self.notifications.resolve(folder);
        if let Some(SignInSettings { client_secret_file: Some(path), .. }) = &mut self.sign_in {
            *path = folder.join(&*path);
        }
        self.providers.values_mut().for_each(|account| account.resolve(folder));
        resolve_program(&mut self.workers.uv, folder);
        self.resolve_preparation(folder);
    }

    /// Returns the files with secrets that the settings name.
    pub(crate) fn list_secret_files(&self) -> impl Iterator<Item = &Path> {
        let of_mail = self.notifications.smtp.as_ref().and_then(|smtp| smtp.password_file.as_deref());
        let of_sign_in = self.sign_in.as_ref().and_then(|sign_in| sign_in.client_secret_file.as_deref());
        let of_accounts = self.providers.values().filter_map(AccountSettings::credentials_file);
        [self.http.key.as_deref(), of_mail, of_sign_in].into_iter().flatten().chain(of_accounts)
    }

    /// Returns how long the outputs of ended runs are stored, or `None` unless that is shorter than the runs are kept.
    pub fn outputs_retention(&self) -> Option<Millis> {
        self.retention.outputs_days.map(days).filter(|outputs| *outputs < self.limits().max_age())
    }

    pub fn limits(&self) -> Limits {
        let defaults = Limits::default().with_retention(self.retention.days, self.retention.runs);
        Limits {
            // A node cannot count as lost before its lease has expired.
            lost_after: self
                .workers
                .lost_after
                .map_or(defaults.lost_after, |seconds| Millis::seconds(seconds).max(defaults.lease)),
            ..defaults
        }
    }

    /// Adds the VM size that represents this machine. A size of that name in the file takes precedence.
    pub fn add_this_machine(&mut self, machine: &Machine) {
        if machine.memory_mib == 0 || self.this_machine().is_some() {
            return;
        }
        self.sizes.push(ExtraSize {
            name: THIS_MACHINE.to_owned(),
            family: THIS_MACHINE.to_owned(),
            vcpu: machine.cores,
            memory_mib: machine.memory_mib,
            gpus: machine.gpus.min(Gpus::COUNT as u32),
            hourly_price: 0.0,
        });
    }

    /// Returns the number of GPUs of this machine, or 0 if its VM size is not known.
    pub(crate) fn machine_gpus(&self) -> u32 {
        self.this_machine().map_or(0, |size| size.gpus)
    }

    fn this_machine(&self) -> Option<&ExtraSize> {
        self.sizes.iter().find(|size| size.name.eq_ignore_ascii_case(THIS_MACHINE))
    }

    /// Returns a catalogue with the built-in VM sizes and those of the configuration.
    pub fn catalogue(&self) -> Result<Catalogue, ServerError> {
        Ok(Catalogue::builtin().with(self.extra_sizes()?)?)
    }

    /// Builds a catalogue with the built-in VM sizes and `this-machine`. All other configured sizes are shared by the
    /// cluster.
    pub(crate) fn build_own_catalogue(&self) -> Result<Catalogue, ServerError> {
        self.catalogue()?;
        let own = self.this_machine().map(ExtraSize::to_vm_size).transpose()?;
        Ok(Catalogue::builtin().with(own.into_iter().collect())?)
    }

    fn extra_sizes(&self) -> Result<Vec<VmSize>, InvalidSetting> {
        self.sizes.iter().map(ExtraSize::to_vm_size).collect()
    }
}

/// Reads and parses the TOML file at `path`, and returns its content with its directory.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Result<(T, PathBuf), ServerError> {
    let unreadable = ServerError::io("read the configuration", path);
    let length = fs::metadata(path).map_err(unreadable)?.len();
    if length > FILE_MAX_BYTES {
        return Err(ServerError::ConfigTooLarge { path: path.to_owned(), length, most: FILE_MAX_BYTES });
    }
    let text = fs::File::open(path).and_then(tidegate_os::text::read).map_err(unreadable)?;
    let config = toml::from_str(&text).map_err(|cause| match find_misplaced_key(&text, &cause) {
        Some(line) => ServerError::ConfigKeyInTable { path: path.to_owned(), line },
        None => ServerError::ConfigSyntax { path: path.to_owned(), cause: Box::new(cause) },
    })?;
    let folder = std::path::absolute(path).map_err(unreadable)?;
    Ok((config, folder.parent().unwrap_or(Path::new("/")).to_owned()))
}

/// Returns the line number of `error` if it is about the key `outside` below a table heading. That key alone belongs to
/// no table.
fn find_misplaced_key(text: &str, error: &toml::de::Error) -> Option<usize> {
    let line = text.get(..error.span()?.start)?.matches('\n').count();
    let is_in_table = text.lines().take(line).any(|line| line.trim_start().starts_with('['));
    let (key, _) = text.lines().nth(line)?.split_once('=')?;
    (is_in_table && key.trim() == "outside").then_some(line + 1)
}

impl ExtraSize {
    fn to_vm_size(&self) -> Result<VmSize, InvalidSetting> {
        let gpu_milli =
            self.gpus.checked_mul(1000).ok_or_else(|| InvalidSetting::TooManyGpus(self.name.clone()))?;
        if !(0.0..1e9).contains(&self.hourly_price) {
            return Err(InvalidSetting::NegativePrice(self.name.clone()));
        }
        Ok(VmSize {
            name: self.name.clone(),
            family: self.family.clone(),
            capacity: Resources { vcpu: self.vcpu, memory_mib: self.memory_mib, gpu_milli },
            hourly_price_micros: (self.hourly_price * 1e6).round() as u64,
        })
    }
}

fn days(days: u64) -> Millis {
    Millis::seconds(days.saturating_mul(86_400))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str) -> Result<ServerConfig, ServerError> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("server.toml");
        fs::write(&path, text).unwrap();
        ServerConfig::load(&path)
    }

    #[test]
    fn every_key_is_optional() {
        assert!(load("").unwrap().environments.is_empty());
        let config = load(
            "[environments]\nsklearn = { packages = [\"scikit-learn\"], python = \"3.11\" }\npy = { venv = \"v\" }\n\
             [[sizes]]\nname = \"Big\"\nfamily = \"own\"\nvcpu = 64\nmemory_mib = 1024\ngpus = 2\nhourly_price = 1.5\n\
             [retention]\ndays = 7\noutputs_days = 2\nruns = 100\n[logs]\nlimit_mib = 1\n[http]\nnames = [\"tide\"]\n\
             listen = \"0.0.0.0:8770\"\ntls = true\ncertificate = \"web.pem\"\nkey = \"web.key\"\n\
             [workers]\nleave_after = 5\nlost_after = 20\npass_environment = [\"LANG\"]\nuv = \"bin/uv\"\n",
        )
        .unwrap();
        let size = &config.extra_sizes().unwrap()[0];
        assert_eq!((size.capacity.gpu_milli, size.hourly_price_micros), (2000, 1_500_000));
        assert_eq!(
            (config.limits().retention, config.limits().retained_runs),
            (Millis::seconds(7 * 86_400), 100)
        );
        assert_eq!(config.outputs_retention(), Some(Millis::seconds(2 * 86_400)));
        assert_eq!(config.limits().lost_after, Millis::seconds(20));
        assert!(
            matches!(&config.environments["py"], MappedEnvironment::Existing { venv } if venv.is_absolute())
        );
        assert!(config.workers.uv.unwrap().is_absolute() && config.http.key.unwrap().is_absolute());
    }

    #[test]
    fn errors_name_the_file_and_the_key() {
        for (text, expected) in [
            ("[http]\nname = 1\n", "name"),
            ("[[sizes]]\nname = \"x\"\n", "family"),
            ("x = ", "line 1"),
            ("http.certificate = \"web.pem\"", "no key"),
            ("retention.days = 30\nretention.outputs_days = 31", "retention.days = 31"),
            ("preparation.limit_mib = 0", "no space"),
            ("mirrors.\"\" = \"/srv\"", "empty side"),
        ] {
            let error = format!("{:#}", load(text).unwrap_err());
            assert!(error.contains(expected) && error.contains("server.toml"), "{error}");
        }
        let negative =
            load("[[sizes]]\nname = \"x\"\nfamily = \"f\"\nvcpu = 1\nmemory_mib = 1\nhourly_price = -1.0\n");
        assert!(negative.unwrap().extra_sizes().is_err());
    }

    #[test]
    fn the_config_file_can_override_this_machines_resources() {
        let machine = Machine { cores: 8, memory_mib: 32_000, gpus: 20 };
        let offered = |text: &str| {
            let mut config = load(text).unwrap();
            config.add_this_machine(&machine);
            let sizes = config.extra_sizes().unwrap();
            sizes.iter().map(|size| size.capacity).collect::<Vec<_>>()
        };
        assert_eq!(offered(""), [Resources { vcpu: 8, memory_mib: 32_000, gpu_milli: 16_000 }]);
        let own =
            "[[sizes]]\nname = \"this-machine\"\nfamily = \"own\"\nvcpu = 4\nmemory_mib = 8000\ngpus = 1\n";
        assert_eq!(offered(own), [Resources { vcpu: 4, memory_mib: 8000, gpu_milli: 1000 }]);
    }
}
