//! Translates the configuration and the accounts of a Slurm cluster into a policy file.
//!
//! Every setting starts out as lost, and is marked when it is carried over. So none can be dropped in silence.

mod accounts;
mod entries;
mod partitions;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tidegate_types::action::quoted;

use crate::diagnostics::error::SpecError;
use crate::reader::load::read_source;
use entries::{SiteEntry, SiteFiles, parse_amount};

/// The result of translating a Slurm cluster.
#[derive(Debug)]
pub struct SlurmPolicy {
    /// The keys of a file with `type: policy`.
    pub keys: Value,
    /// For each group of machines, its pool and the command with which they join.
    pub machines: Vec<String>,
    /// Each setting that was dropped or only approximated, with its file and line.
    pub losses: Vec<String>,
}

impl SlurmPolicy {
    /// Returns whether `path` is a `slurm.conf`, a `gres.conf`, a dump of `sacctmgr` or its table of QOS.
    pub fn recognizes(path: &Path) -> bool {
        !super::is_batch_script(path)
            && read_source(path).is_ok_and(|source| entries::is_site_file(&source.text))
    }

    /// Translates the files of one cluster together.
    ///
    /// # Errors
    /// A file cannot be read, or is too large.
    pub fn from_files(paths: &[PathBuf]) -> Result<SlurmPolicy, SpecError> {
        let sources = paths.iter().map(|path| read_source(path)).collect::<Result<Vec<_>, _>>()?;
        Ok(SlurmPolicy::from_texts(
            &sources.iter().map(|source| (&*source.name, &*source.text)).collect::<Vec<_>>(),
        ))
    }

    /// Translates texts, each of which comes after the name of its file.
    pub fn from_texts(texts: &[(&str, &str)]) -> SlurmPolicy {
        let site = SiteFiles::read(texts);
        let mut policy =
            SlurmPolicy { keys: json!({"type": "policy"}), machines: Vec::new(), losses: Vec::new() };
        partitions::convert(&site, &mut policy);
        accounts::convert(&site, &mut policy);
        policy.losses = site.list_losses();
        policy
    }

    /// Sets one key of the quota for `unit` in `scope`. Of two limits, the lower one holds.
    fn set_quota(&mut self, scope: &Value, unit: &str, key: &str, value: Value) {
        let mut quota = json!({"unit": unit});
        scope.as_object().into_iter().flatten().for_each(|(key, value)| quota[key] = value.clone());
        if self.keys["quotas"].is_null() {
            self.keys["quotas"] = json!([]);
        }
        let Some(all) = self.keys["quotas"].as_array_mut() else { return };
        let is_same = |other: &Value| {
            ["unit", "team", "user", "each_user", "pool", "class"]
                .iter()
                .all(|key| other[*key] == quota[*key])
        };
        let at = all.iter().position(is_same).unwrap_or(all.len());
        if at == all.len() {
            all.push(quota);
        }
        if all[at][key].as_u64().is_none_or(|earlier| Some(earlier) > value.as_u64()) {
            all[at][key] = value;
        }
    }

    /// Adds quotas for the limits of an entry. `keys` names its limits on resources, on running jobs and on all jobs.
    fn add_quotas(&mut self, entry: &SiteEntry, [resources, running, submitted]: [&str; 3], scope: &Value) {
        for (resource, setting) in entry.list_resources(resources) {
            let Some(unit) = name_unit(resource) else { continue };
            let Some(amount) = setting.take(|text| parse_amount(text, unit == "memory")) else { continue };
            if unit == "memory" && !amount.is_multiple_of(1024) {
                setting.remark("is rounded up to whole GiB");
            }
            self.set_quota(
                scope,
                &unit,
                "limit",
                json!(if unit == "memory" { amount.div_ceil(1024) } else { amount }),
            );
        }
        for (key, unit) in [(running, "runs"), (submitted, "queued")] {
            if let Some(count) = entry.take_number(key) {
                self.set_quota(scope, unit, "limit", json!(count));
            }
        }
        entry.remark(submitted, "counts only queued jobs, and not running ones");
    }

    /// Adds the command with which the machines `names` of a `NodeName` line join `pool`.
    fn add_machines(&mut self, site: &SiteFiles, node: &SiteEntry, names: &[String], pool: &str) {
        let factors = ["boards", "sockets", "socketsperboard", "corespersocket", "threadspercore"];
        let product = factors.iter().filter_map(|key| node.take_number(key)).reduce(u64::saturating_mul);
        let mut options =
            Vec::from_iter(node.take_number("cpus").or(product).map(|cpus| format!("--cpus {cpus}")));
        options.extend(node.take_number("realmemory").map(|mebibytes| format!("--memory {mebibytes}Mi")));
        let mut types = Vec::new();
        for resource in node.take_text("gres").into_iter().flat_map(|list| list.split(',')) {
            match resource.split('(').next().unwrap_or_default().split(':').collect::<Vec<_>>()[..] {
                ["gpu", model, _, ..] => types.push(model),
                ["gpu", ..] => {}
                _ => node.remark("gres", "keeps only its GPUs"),
            }
        }
        // A worker finds its GPUs by itself, so `gres.conf` adds only their type.
        for gres in site.list("gres").filter(|gres| gres.peek("name") == Some("gpu")) {
            if gres.peek("nodename").is_none()
                || gres.take_hosts("nodename").iter().any(|host| names.contains(host))
            {
                types.extend(gres.take_text("type"));
                gres.accept(&["name", "file", "count", "autodetect"]);
            }
        }
        types.dedup();
        if let [model] = types[..] {
            options.push(format!("--label {}", quoted(&format!("gres={model}"))));
        }
        let features = node
            .take_text("feature")
            .or(node.take_text("features"))
            .into_iter()
            .flat_map(|list| list.split(','));
        options.extend(features.map(|feature| format!("--label {}", quoted(&format!("{feature}=true")))));
        let names = super::compress_host_list(names);
        self.machines
            .push(format!("{names} in pool {pool}: tidegate worker join TOKEN {}", options.join(" ")));
    }
}

/// Returns the unit of quota that counts one of Slurm's trackable resources.
fn name_unit(resource: &str) -> Option<String> {
    Some(match resource {
        "cpu" => "vcpus".to_owned(),
        "mem" => "memory".to_owned(),
        "gres/gpu" => "gpus".to_owned(),
        _ => format!("gpus:{}", resource.strip_prefix("gres/gpu:")?),
    })
}
