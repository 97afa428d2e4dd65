//! Names the pools, schedules and deployments of an upgraded cluster that a changed default affects, for `doctor`.
//!
//! Each such default is a row of [`CHANGED_DEFAULTS`]. A row sees only what has not been applied since the upgrade.

use super::UpgradeRecord;
use super::results::UpgradedJob;
use serde_json::Value;
use tidegate_api::{ConditionView, Severity};
use tidegate_controller::{ClusterSettings, ProviderSettings};
use tidegate_scheduler::State;
use tidegate_scheduler::asset::{AssetKey, LATEST, UPGRADED};
use tidegate_scheduler::command::PoolSettings;
use tidegate_scheduler::ids::{DEFAULT_WORKSPACE, SERVERLESS, THIS_MACHINE};
use tidegate_scheduler::policy::{Preemption, SlurmPoolOptions};
use tidegate_spec::{PipelineDocument, compute_name};

/// The number of subjects that a finding names.
const NAMED: usize = 20;

/// Something that was last applied before the upgrade.
enum Upgraded<'a> {
    Pool {
        settings: &'a PoolSettings,
        has_gpu_quota: bool,
        provider: Box<ProviderSettings>,
        cluster: &'a ClusterSettings,
        slurm: SlurmPoolOptions,
    },
    /// A schedule, a deployment or a batch deployment.
    Asset { record: UpgradeRecord, job: Option<UpgradedJob<'a>>, commands: Vec<StoredCommand> },
}

/// A job or a step that has no steps itself.
struct StoredCommand {
    keys: Value,
    /// Whether it runs on the server's own machine, and that has GPUs.
    is_beside_own_gpus: bool,
}

struct ChangedDefault {
    /// The kind of the finding, which starts with `defaults.`.
    kind: &'static str,
    /// What is different now. The names follow it.
    text: &'static str,
    remedy: &'static str,
    affects: fn(&Upgraded<'_>) -> bool,
}

const CHANGED_DEFAULTS: &[ChangedDefault] = &[
    ChangedDefault {
        kind: "defaults.builds",
        text: "these now build the packages, images and Dockerfiles that jobs name, and refuse a job if they lack the tools",
        remedy: "install uv, micromamba or podman on their machines, or forbid images with `containers: false`; then apply each pool again",
        affects: builds_more,
    },
    ChangedDefault {
        kind: "defaults.environments",
        text: "these never got the environment that they named, and now name what they ran in, usually `host`",
        remedy: "apply each again, with the environment that it needs or with `environment: host`",
        affects: |subject| matches!(subject, Upgraded::Asset { record, .. } if record.has_other_environment),
    },
    ChangedDefault {
        kind: "defaults.default-environments",
        text: "these have a Spark or AutoML job without an environment, which now builds its packages or does not start",
        remedy: "apply each again, with `environment: host` if the machine's packages should be used",
        affects: |subject| subject.has_command_with(StoredCommand::gets_default_packages),
    },
    ChangedDefault {
        kind: "defaults.distinct-machines",
        text: "these now wait for a machine or a whole VM for each instance, or are rejected",
        remedy: "apply each again, with `distinct_machines: false` if its instances may share one",
        affects: |subject| {
            subject.has_command_with(|command| command.keys["tidegate"]["distinct_machines"] == true)
        },
    },
    ChangedDefault {
        kind: "defaults.held-gpus",
        text: "on the server's machine, a command that asks for no GPU now sees at most one, and a deployment none",
        remedy: "state `resources.gpus` in their jobs; then apply each again",
        affects: |subject| {
            matches!(subject, Upgraded::Pool { settings, .. } if is_own_machine_with_gpus(settings))
                || subject.has_command_with(StoredCommand::has_lost_gpus)
        },
    },
    ChangedDefault {
        kind: "defaults.foreign-gpus",
        text: "these now give no run a GPU while outside processes hold more than a quarter of its memory",
        remedy: "look for `foreign` in `tidegate gpu list`, remove `foreign_gpus` from their files, and apply each again",
        affects: |subject| matches!(subject, Upgraded::Pool { settings, provider, .. } if may_have_foreign_gpus(settings, provider)),
    },
    ChangedDefault {
        kind: "defaults.guarantees",
        text: "their guarantees and limits now count the GPUs that fractions occupy, and an owner takes back its GPUs' CPUs and memory",
        remedy: "raise a limit under which users run many fractions, remove `guarantees` from their files, and apply each again",
        affects: |subject| matches!(subject, Upgraded::Pool { settings, has_gpu_quota: true, .. } if may_have_gpus(settings)),
    },
    ChangedDefault {
        kind: "defaults.preemption",
        text: "in these, neither a long wait nor many preemptions protect a run from a higher band any more",
        remedy: "protect runs with `preemptible: false` or `min_run_time`; then apply each pool again",
        affects: |subject| matches!(subject, Upgraded::Pool { settings, .. } if settings.policy.preemption != Preemption::None),
    },
    ChangedDefault {
        kind: "defaults.reuse",
        text: "these now run all their steps or trials each time, and no longer reuse unchanged ones",
        remedy: "apply each again; to skip unchanged work, add `is_deterministic: true` to its steps, its sweep or its `settings`",
        affects: |subject| matches!(subject, Upgraded::Asset { job: Some(job), .. } if job.was_reused()),
    },
    ChangedDefault {
        kind: "defaults.failed-items",
        text: "these now fail if any item of a parallel step fails",
        remedy: "apply each again; to allow failed items, set `error_threshold` to their number, or to -1",
        affects: |subject| matches!(subject, Upgraded::Asset { job: Some(job), .. } if job.allowed_failures()),
    },
    ChangedDefault {
        kind: "defaults.slurm",
        text: "these now refuse a Slurm script that names what they lack, and give each of its nodes a machine or a VM",
        remedy: "try your scripts with `tidegate sbatch --test-only`; then apply each pool again, without `slurm.defaults`",
        affects: |subject| matches!(subject, Upgraded::Pool { provider, slurm, .. } if is_set_up_for_slurm(provider, slurm)),
    },
];

/// Any pool takes batch scripts, so only its settings can tell that people submit some.
fn is_set_up_for_slurm(provider: &ProviderSettings, slurm: &SlurmPoolOptions) -> bool {
    let shared = match provider {
        ProviderSettings::Local(settings) => &settings.shared_directories,
        ProviderSettings::Machines(settings) => &settings.shared_directories,
        ProviderSettings::Rented(settings) => &settings.shared_directories,
    };
    !shared.is_empty() || *slurm != SlurmPoolOptions::default()
}

fn builds_more(subject: &Upgraded<'_>) -> bool {
    let Upgraded::Pool { provider, cluster, .. } = subject else { return false };
    let ((conda, containers), shared) = (provider.preparation(), cluster.stated_preparation());
    let is_stated = conda.or(shared.0).is_some() && containers.or(shared.1).is_some();
    !is_stated && !matches!(**provider, ProviderSettings::Local(_))
}

/// A rented VM runs no processes of other people.
fn may_have_foreign_gpus(pool: &PoolSettings, provider: &ProviderSettings) -> bool {
    may_have_gpus(pool) && !matches!(provider, ProviderSettings::Rented(_))
}

/// A pool of machines has no size until one has joined.
fn may_have_gpus(pool: &PoolSettings) -> bool {
    pool.size.capacity.gpu_milli > 0 || !pool.has_size()
}

fn is_own_machine_with_gpus(pool: &PoolSettings) -> bool {
    pool.size.name == THIS_MACHINE && pool.size.capacity.gpu_milli > 0
}

fn is_under_gpu_quota(state: &State, pool: &PoolSettings) -> bool {
    let accounts = state.run_quota().list_accounts(state.moment());
    accounts.iter().any(|account| account.key.scope.unit.is_gpus() && account.key.scope.covers(pool))
}

impl Upgraded<'_> {
    fn has_command_with(&self, test: impl Fn(&StoredCommand) -> bool) -> bool {
        matches!(self, Upgraded::Asset { commands, .. } if commands.iter().any(test))
    }
}

impl StoredCommand {
    /// Lists the job of the asset `key`, or its steps. Registered components are not opened.
    fn list(state: &State, key: &AssetKey) -> Vec<StoredCommand> {
        let latest = state.assets().find(key).and_then(|asset| asset.version(LATEST));
        let definition: Option<Value> =
            latest.and_then(|stored| serde_json::from_slice(&stored.definition).ok());
        let job = ["/create_job", "/pinned/job", "/job"]
            .iter()
            .find_map(|place| definition.as_ref()?.pointer(place));

        let mut found = Vec::new();
        let mut open = Vec::from_iter(job.map(|job| (job, None)));
        while let Some((job, inherited)) = open.pop() {
            let compute =
                job["compute"].as_str().or(job["settings"]["default_compute"].as_str()).or(inherited);
            if let Some(steps) = job["jobs"].as_object().or(job["component"]["jobs"].as_object()) {
                open.extend(steps.values().map(|step| (step, compute)));
                continue;
            }
            let pool = state.workspace(&key.workspace).and_then(|workspace| match compute {
                Some(compute) => state.find_pool(workspace, compute_name(compute)),
                None => state.default_pool(workspace),
            });
            let is_beside_own_gpus = pool.is_some_and(|(_, pool)| is_own_machine_with_gpus(&pool.settings));

            // A step's own keys go before those of its component or trial.
            let parts = [&job["component"], &job["trial"], job].into_iter().filter_map(Value::as_object);
            let keys =
                Value::Object(parts.flatten().map(|(key, value)| (key.clone(), value.clone())).collect());
            found.push(StoredCommand { keys, is_beside_own_gpus });
        }
        found
    }

    fn gets_default_packages(&self) -> bool {
        let is_spark = self.keys["type"].as_str().is_some_and(|kind| kind.eq_ignore_ascii_case("spark"));
        (is_spark || PipelineDocument::is_automl(&self.keys)) && self.keys["environment"].is_null()
    }

    fn has_lost_gpus(&self) -> bool {
        let resources = &self.keys["resources"];
        self.is_beside_own_gpus && resources["gpus"].is_null() && resources["instance_type"].is_null()
    }
}

/// Returns a finding for each changed default that affects anything in `state`.
pub fn report_changed_defaults(state: &State, cluster: &ClusterSettings) -> Vec<ConditionView> {
    let subjects = list_upgraded(state, cluster);
    let report = |default: &ChangedDefault| {
        let affected = subjects.iter().filter(|(_, subject)| (default.affects)(subject));
        let names: Vec<&str> = affected.map(|(name, _)| name.as_str()).collect();
        let mut text = format!("{}: {}", default.text, names[..names.len().min(NAMED)].join(", "));
        if names.len() > NAMED {
            text += &format!(" and {} more", names.len() - NAMED);
        }
        (!names.is_empty())
            .then(|| ConditionView::new(default.kind, "cluster", Severity::Warning, text, default.remedy))
    };
    CHANGED_DEFAULTS.iter().filter_map(report).collect()
}

/// Lists the subjects with their names. One that cannot be read is left out, since its own loop reports that.
fn list_upgraded<'a>(state: &'a State, cluster: &'a ClusterSettings) -> Vec<(String, Upgraded<'a>)> {
    let describe = |kind: &str, workspace: &str, name: &str| match workspace {
        DEFAULT_WORKSPACE => format!("{kind} {name}"),
        _ => format!("{kind} {name} in {workspace}"),
    };
    let mut all = Vec::new();
    for (id, pool) in state.pools().filter(|(_, pool)| pool.predates_upgrade && pool.is_open()) {
        let settings = &pool.settings;
        // Nobody applies the pools of serverless runs.
        if let Ok(provider) = ProviderSettings::of(state, id)
            && !settings.name.starts_with(SERVERLESS)
        {
            all.push((
                describe("pool", &settings.workspace, &settings.name),
                Upgraded::Pool {
                    settings,
                    has_gpu_quota: is_under_gpu_quota(state, settings),
                    provider: Box::new(provider),
                    cluster,
                    slurm: state.pool_options(id).slurm,
                },
            ));
        }
    }
    for (key, asset) in state.assets().list_upgraded() {
        if let Some(record) = asset.labels().get(UPGRADED).and_then(|text| serde_json::from_str(text).ok()) {
            let job = UpgradedJob::of(state, key);
            let commands = StoredCommand::list(state, key);
            all.push((
                describe(key.kind.name, &key.workspace, &key.name),
                Upgraded::Asset { record, job, commands },
            ));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tidegate_scheduler::resources::{Resources, VmSize};

    #[test]
    fn a_pool_with_the_removed_level_of_slurms_defaults_is_named() {
        let provider = ProviderSettings::Machines(Default::default());
        let mut slurm = SlurmPoolOptions::default();
        assert!(!is_set_up_for_slurm(&provider, &slurm));
        slurm.defaults = 1;
        assert!(is_set_up_for_slurm(&provider, &slurm));
    }

    #[test]
    fn rules_for_gpus_affect_only_the_pools_that_may_have_some() {
        let machines = ProviderSettings::Machines(Default::default());
        for (name, vcpu, gpu_milli, expected) in [
            ("cpus", 4, 0, (false, false)),
            ("unknown", 0, 0, (true, false)),
            ("gpus", 4, 2000, (true, false)),
            (THIS_MACHINE, 4, 0, (false, false)),
            (THIS_MACHINE, 4, 2000, (true, true)),
        ] {
            let capacity = Resources { vcpu, memory_mib: 0, gpu_milli };
            let size =
                VmSize { name: name.to_owned(), family: String::new(), capacity, hourly_price_micros: 0 };
            let pool = PoolSettings::new("lab", size, 1);
            assert_eq!(
                (may_have_foreign_gpus(&pool, &machines), is_own_machine_with_gpus(&pool)),
                expected,
                "{name}"
            );
        }
    }

    #[test]
    fn a_job_is_named_only_for_the_defaults_that_affect_it() {
        for (keys, is_beside_own_gpus, expected) in [
            (json!({"command": "x"}), false, None),
            (json!({"command": "x"}), true, Some("defaults.held-gpus")),
            (json!({"command": "x", "resources": {"gpus": 1}}), true, None),
            (json!({"type": "automl"}), false, Some("defaults.default-environments")),
            (json!({"type": "spark", "environment": "host"}), false, None),
        ] {
            let commands = vec![StoredCommand { keys: keys.clone(), is_beside_own_gpus }];
            let asset = Upgraded::Asset { record: UpgradeRecord::default(), job: None, commands };
            let found = CHANGED_DEFAULTS.iter().find(|default| (default.affects)(&asset));
            assert_eq!(found.map(|default| default.kind), expected, "{keys}");
        }
    }
}
