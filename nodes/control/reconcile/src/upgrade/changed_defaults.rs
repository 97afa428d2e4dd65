//! Names the pools, schedules and deployments of an upgraded cluster that a changed default affects, for `doctor`.
//!
//! Each such default is a row of [`CHANGED_DEFAULTS`]. A row sees only what has not been applied since the upgrade.

use super::UpgradeRecord;
use super::results::UpgradedJob;
use tidegate_api::{ConditionView, Severity};
use tidegate_controller::{ClusterSettings, ProviderSettings};
use tidegate_scheduler::State;
use tidegate_scheduler::asset::UPGRADED;
use tidegate_scheduler::ids::{DEFAULT_WORKSPACE, SERVERLESS};
use tidegate_scheduler::policy::SlurmPoolOptions;

/// The number of subjects that a finding names.
const NAMED: usize = 20;

/// Something that was last applied before the upgrade.
enum Upgraded<'a> {
    Pool {
        provider: Box<ProviderSettings>,
        cluster: &'a ClusterSettings,
        slurm: SlurmPoolOptions,
    },
    /// A schedule, a deployment or a batch deployment.
    Asset {
        record: UpgradeRecord,
        job: Option<UpgradedJob<'a>>,
    },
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
                Upgraded::Pool { provider: Box::new(provider), cluster, slurm: state.pool_options(id).slurm },
            ));
        }
    }
    for (key, asset) in state.assets().list_upgraded() {
        if let Some(record) = asset.labels().get(UPGRADED).and_then(|text| serde_json::from_str(text).ok()) {
            let job = UpgradedJob::of(state, key);
            all.push((describe(key.kind.name, &key.workspace, &key.name), Upgraded::Asset { record, job }));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_with_the_removed_level_of_slurms_defaults_is_named() {
        let provider = ProviderSettings::Machines(Default::default());
        let mut slurm = SlurmPoolOptions::default();
        assert!(!is_set_up_for_slurm(&provider, &slurm));
        slurm.defaults = 1;
        assert!(is_set_up_for_slurm(&provider, &slurm));
    }
}
