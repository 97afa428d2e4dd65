//! Translates a Batch AI cluster into a pool.

use serde_json::json;

use super::{BatchAiTranslation, each, parse_variable_name, quoted};
use crate::diagnostics::error::SpecError;
use crate::reader::fields::{Field, Fields, MapSchema};

const CLUSTER: MapSchema = MapSchema {
    known: &[
        "vmSize",
        "vmPriority",
        "scaleSettings",
        "virtualMachineConfiguration",
        "nodeSetup",
        "userAccountSettings",
        "subnet",
    ],
    read_only: &[
        "creationTime",
        "provisioningState",
        "provisioningStateTransitionTime",
        "allocationState",
        "allocationStateTransitionTime",
        "errors",
        "currentNodeCount",
        "nodeStateCounts",
    ],
};

impl BatchAiTranslation {
    pub(super) fn translate_cluster(&mut self, root: &Field<'_>, name: &str) -> Result<(), SpecError> {
        if let Some(disks) = Fields::of(root)?.get("dataDisks") {
            return Err(disks.contradiction(
                "a file server is a datastore here; add one of its name with `tidegate datastore apply`",
            ));
        }
        let cluster = root.read_map(&CLUSTER)?;
        self.keys = json!({"type": "amlcompute", "name": name});
        // These keys are optional, because `az batchai` also took them as options. A REST request gets no warning,
        // since it may update a pool that already has them.
        for (key, what) in [
            (
                "vmSize",
                "has no `vmSize`; without `--set size=SIZE` the pool gets the default size, and keeps it",
            ),
            (
                "scaleSettings",
                "has no `scaleSettings`; `--set min_instances=N --set max_instances=N` replace the defaults",
            ),
        ] {
            self.warn(
                (cluster.get(key).is_none() && !root.source().name.is_empty()).then(|| root.clone()),
                what,
            );
        }
        if let Some(size) = cluster.text("vmSize")? {
            let other = successor(&size);
            if let Some(other) = &other {
                self.warn(
                    cluster.get("vmSize"),
                    format!(
                        "Azure has retired {size}; {other} has as many vCPUs and GPUs, and takes its place"
                    ),
                );
            }
            self.keys["size"] = other.unwrap_or(size).into();
        }
        let tiers = [("dedicated", "dedicated"), ("lowpriority", "low_priority")];
        if let Some(tier) =
            cluster.read("vmPriority", |field| field.parse_choice(&tiers, str::to_lowercase))?
        {
            self.keys["tier"] = tier.into();
        }
        cluster.read("scaleSettings", |field| self.scale(field))?;
        self.warn(
            cluster.get("userAccountSettings"),
            "no account is made; `tidegate ssh RUN` leads into a run",
        );
        self.refuse(
            cluster.get("virtualMachineConfiguration"),
            "the image of a Batch AI cluster",
            "remove it; a pool of rented VMs names its image as `tidegate.image`",
        );
        self.refuse(
            cluster.get("subnet"),
            "the subnet of a cluster",
            "remove it, and give it to the provider's account in the server's configuration",
        );
        self.translate_node_setup(&cluster)
    }

    fn translate_node_setup(&mut self, cluster: &Fields<'_>) -> Result<(), SpecError> {
        let schema = keys!["setupTask", "mountVolumes", "performanceCountersSettings"];
        let Some(node) = cluster.read("nodeSetup", |field| field.read_map(schema))? else { return Ok(()) };
        self.warn(
            node.get("performanceCountersSettings"),
            "is left out; `tidegate top` and /metrics have the counters",
        );
        for (path, mount) in self.translate_volumes(&node)? {
            let nested = node.get("mountVolumes").filter(|_| path.contains('/'));
            self.refuse(
                nested,
                &format!("a cluster's mount in a subfolder, `{path}`"),
                "mount it in the job, or at a plain name",
            );
            self.keys["tidegate"]["mounts"][path.replace('/', "_")] = mount;
        }
        node.read("setupTask", |field| self.setup(field)).map(drop)
    }

    fn scale(&mut self, field: &Field<'_>) -> Result<(), SpecError> {
        let scale = field.read_map(keys!["manual", "autoScale"])?;
        let (min, max) = match (scale.get("manual"), scale.get("autoScale")) {
            (Some(manual), None) => {
                let manual = manual.read_map(keys!["targetNodeCount", "nodeDeallocationOption"])?;
                let stops = manual
                    .get("nodeDeallocationOption")
                    .filter(|field| field.node.to_json() != "waitforjobcompletion");
                self.warn(stops, "a pool that shrinks always waits for its runs");
                let count = manual.required("targetNodeCount")?.count(0)?;
                (count, count)
            }
            (None, Some(auto)) => {
                let auto =
                    auto.read_map(keys!["minimumNodeCount", "maximumNodeCount", "initialNodeCount"])?;
                let min = auto.required("minimumNodeCount")?.count(0)?;
                if auto.read("initialNodeCount", |field| field.count(0))? > Some(min) {
                    self.warn(
                        auto.get("initialNodeCount"),
                        "the pool begins with its minimum, and grows when runs wait",
                    );
                }
                (min, auto.required("maximumNodeCount")?.count(min)?)
            }
            _ => return Err(field.contradiction("give either `manual` or `autoScale`")),
        };
        self.keys["min_instances"] = min.into();
        self.keys["max_instances"] = max.into();
        Ok(())
    }

    fn setup(&mut self, field: &Field<'_>) -> Result<(), SpecError> {
        let task = field.read_map(keys![
            "commandLine",
            "environmentVariables",
            "secrets",
            "stdOutErrPathPrefix",
            "stdOutErrPathSuffix",
            "runElevated",
        ])?;
        let mut script = String::new();
        for variable in each(&task, "environmentVariables", keys!["name", "value"])? {
            let name = parse_variable_name(&variable.required("name")?)?;
            let value = variable.required("value")?.text()?;
            script += &format!("export {name}={}\n", quoted(&value));
        }
        // Use a separate shell, which continues after a failed command, as Batch AI's shell did.
        script += &format!("bash -c {}", quoted(&task.required("commandLine")?.name("a command")?));
        let advice = "only runs have them, so move these commands to `jobPreparation`";
        let uses_mounts = task.get("commandLine").filter(|_| script.contains("AZ_BATCHAI_MOUNT_ROOT"));
        self.refuse(uses_mounts, "mounts in a setup task", advice);
        self.refuse(
            task.get("secrets").filter(|field| field.node.to_json() != json!([])),
            "secrets in a setup task",
            advice,
        );
        self.warn(task.get("stdOutErrPathPrefix"), "the output goes to `setup.log` in the node's directory");
        let as_user = task.get("runElevated").filter(|field| field.node.to_json() == false);
        self.warn(as_user, "the task always has the rights of the node's agent");
        self.keys["tidegate"]["setup"] = script.into();
        Ok(())
    }
}

/// Returns the current VM size that replaces `size`, if that is a size with K80, P100, P40 or M60 GPUs.
fn successor(size: &str) -> Option<String> {
    let size = size.to_uppercase();
    let (series, rest) = size.strip_prefix("STANDARD_")?.trim_end_matches("_PROMO").split_at_checked(2)?;
    let vcpu = rest.trim_end_matches("_V2").trim_end_matches(['R', 'S']);
    (["NC", "ND", "NV"].contains(&series) && ["6", "12", "24"].contains(&vcpu))
        .then(|| format!("Standard_NC{vcpu}s_v3"))
}
