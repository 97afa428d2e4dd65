//! The configuration file of a server, in TOML. All keys are optional, and unknown keys are refused.

use super::http_settings::HttpSettings;
use super::preparation::PreparationTable;
use anyhow::{Context as _, anyhow};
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

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ServerConfig {
    /// Python environments, by the name or image that jobs use.
    pub(crate) environments: BTreeMap<String, MappedEnvironment>,
    /// VM sizes in addition to the built-in catalogue.
    pub(crate) sizes: Vec<ExtraSize>,
    pub(crate) retention: RetentionSettings,
    pub(crate) logs: LogSettings,
    pub(crate) http: HttpSettings,
    pub(crate) workers: WorkerSettings,
    /// Whether runs may use addresses outside of the cluster for which `mirrors` has no local one. Default: true.
    pub(crate) outside: Option<bool>,
    /// Local addresses of images, conda channels and inputs, by the addresses that jobs name.
    pub(crate) mirrors: BTreeMap<String, String>,
    pub(crate) preparation: PreparationTable,
}

/// A VM size that the configuration adds to the catalogue.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ExtraSize {
    name: String,
    family: String,
    vcpu: u32,
    memory_mib: u64,
    #[serde(default)]
    gpus: u32,
    /// US dollars per hour.
    #[serde(default)]
    hourly_price: f64,
}

/// How long ended runs are kept.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct RetentionSettings {
    days: Option<u64>,
    /// How long the outputs of an ended run are kept, if that is shorter than `days`.
    outputs_days: Option<u64>,
    runs: Option<u64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct LogSettings {
    /// Limit in MiB for each output stream of a run; a longer one keeps its start and end. 0 means no limit.
    pub(crate) limit_mib: Option<u64>,
}

/// Settings for the agents of local nodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct WorkerSettings {
    /// An agent ends after this many seconds without a controller and without runs.
    pub(crate) leave_after: Option<u64>,
    /// The runs of a node are queued again after this many seconds of silence.
    pub(crate) lost_after: Option<u64>,
    /// Server variables that are passed to runs, in addition to `PATH`, `HOME` and similar ones.
    pub(crate) pass_environment: Vec<String>,
    /// Path of the program `uv`, which builds environments.
    pub(crate) uv: Option<PathBuf>,
    /// Command line that starts an agent, such as `["ip", "netns", "exec", "w{node}"]`; `{node}` is the number of the
    /// node. The launcher must replace itself with the agent (exec) or pass on its environment.
    pub(crate) launcher: Vec<String>,
}

impl RetentionSettings {
    /// Refuses outputs that would outlive their run, by whose name they are found.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let run = self.days.unwrap_or(Limits::default().retention.0 / 86_400_000);
        match self.outputs_days {
            Some(outputs) if outputs > run => Err(anyhow!(
                "retention.outputs_days is {outputs}, but ended runs are removed with their outputs after {run} days; set \
                 retention.days = {outputs} too"
            )),
            _ => Ok(()),
        }
    }
}

impl ServerConfig {
    /// Reads a file. Relative paths in it start at its folder.
    pub(crate) fn load(path: &Path) -> anyhow::Result<ServerConfig> {
        let (mut config, folder): (ServerConfig, _) = read(path)?;
        let checked = config.retention.check().and(config.http.check()).and(config.check_preparation());
        checked.with_context(|| path.display().to_string())?;
        config.resolve(&folder);
        Ok(config)
    }

    pub(super) fn resolve(&mut self, folder: &Path) {
        for environment in self.environments.values_mut() {
            if let MappedEnvironment::Existing { venv } = environment {
                *venv = folder.join(&*venv);
            }
        }
        self.http.resolve(folder);
        tidegate_os::search_path::resolve_program(&mut self.workers.uv, folder);
        self.resolve_preparation(folder);
    }

    /// How long the outputs of ended runs are stored, if that is shorter than the runs are kept.
    pub(crate) fn outputs_retention(&self) -> Option<Millis> {
        self.retention.outputs_days.map(days).filter(|outputs| *outputs < self.limits().retention)
    }

    pub(crate) fn limits(&self) -> Limits {
        let usual = Limits::default();
        Limits {
            retention: self.retention.days.map_or(usual.retention, days),
            retained_runs: self.retention.runs.unwrap_or(usual.retained_runs),
            // A node is not silent before its lease has ended.
            lost_after: self
                .workers
                .lost_after
                .map_or(usual.lost_after, |seconds| Millis::seconds(seconds).max(usual.lease)),
            ..usual
        }
    }

    /// Adds the VM size that stands for this machine. One of that name in the file takes precedence.
    pub(crate) fn add_this_machine(&mut self, machine: &Machine) {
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

    /// The GPUs of this machine, if its VM size is known.
    pub(super) fn machine_gpus(&self) -> u32 {
        self.this_machine().map_or(0, |size| size.gpus)
    }

    fn this_machine(&self) -> Option<&ExtraSize> {
        self.sizes.iter().find(|size| size.name.eq_ignore_ascii_case(THIS_MACHINE))
    }

    pub(crate) fn extra_sizes(&self) -> anyhow::Result<Vec<VmSize>> {
        self.sizes.iter().map(ExtraSize::size).collect()
    }
}

/// Reads a TOML file. Also returns its folder.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> anyhow::Result<(T, PathBuf)> {
    let doing = || format!("cannot read the configuration {}", path.display());
    let length = fs::metadata(path).with_context(doing)?.len();
    if length > FILE_MAX_BYTES {
        return Err(anyhow!(
            "{} is too large: it has {length} bytes, and a configuration at most {FILE_MAX_BYTES}",
            path.display()
        ));
    }
    let text = fs::read_to_string(path).with_context(doing)?;
    let config = toml::from_str(&text).map_err(|error| anyhow!("{}: {error}", path.display()))?;
    let folder = std::path::absolute(path).with_context(doing)?;
    Ok((config, folder.parent().unwrap_or(Path::new("/")).to_owned()))
}

impl ExtraSize {
    fn size(&self) -> anyhow::Result<VmSize> {
        let bad = |what: &str| anyhow!("VM size {:?}: {what}", self.name);
        let gpu_milli = self.gpus.checked_mul(1000).ok_or_else(|| bad("`gpus` is too large"))?;
        if !(0.0..1e9).contains(&self.hourly_price) {
            return Err(bad("`hourly_price` must be 0 or more"));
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

    fn load(text: &str) -> anyhow::Result<ServerConfig> {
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
        for (text, word) in [
            ("[http]\nname = 1\n", "name"),
            ("[[sizes]]\nname = \"x\"\n", "family"),
            ("x = ", "line 1"),
            ("http.certificate = \"web.pem\"", "no key"),
            ("retention.outputs_days = 31", "retention.days = 31"),
            ("preparation.limit_mib = 0", "no space"),
            ("mirrors.\"\" = \"/srv\"", "empty side"),
        ] {
            let error = format!("{:#}", load(text).unwrap_err());
            assert!(error.contains(word) && error.contains("server.toml"), "{error}");
        }
        let negative =
            load("[[sizes]]\nname = \"x\"\nfamily = \"f\"\nvcpu = 1\nmemory_mib = 1\nhourly_price = -1.0\n");
        assert!(negative.unwrap().extra_sizes().is_err());
    }

    #[test]
    fn the_file_may_say_what_this_machine_offers() {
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
