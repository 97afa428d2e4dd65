//! Builds a node's Pod from the operator's template, and interprets a Pod as a VM.

use super::UNSCHEDULED;
use super::api::find_storage_overuse;
use crate::boot_log::PREFIX;
use crate::cloud::{CloudResult, OWNER_TAG, TaggedVm, VmOrder, refused};
use crate::http::{items, text};
use crate::offers::SizeOffer;
use crate::settings::{AccountSettings, micros};
use crate::tags::is_label;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use tidegate_os::env_vars;
use tidegate_scheduler::gpus::Gpus;
use tidegate_scheduler::ids::Fence;
use tidegate_scheduler::machine::OVER_MEMORY_PREFIX;
use tidegate_scheduler::rental::{VmEnd, VmState};
use tidegate_scheduler::resources::{Resources, Tier, VmSize};
use tidegate_scheduler::time::Millis;
use tidegate_spec::MemorySize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The mount path of the volume that holds the Tidegate program and the runs.
pub(crate) const ROOT: &str = "/tidegate";
const BOOT: &str = "/tidegate-boot";
/// The annotation that names the agent's container, which is needed because a webhook may insert other containers
/// before it.
const AGENT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";
const KILLED_EXIT_CODE: u64 = 137;
const NVIDIA_GPU: &str = "nvidia.com/gpu";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The reasons for waiting that mean that a container will never start. A kubelet would retry such a container for
/// ever.
const CANNOT_START: [&str; 4] =
    ["ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull", "CreateContainerConfigError"];

/// An entry of `sizes`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PodSize {
    /// The number of CPUs, as a whole number.
    cpus: u32,
    /// The amount of memory, with its unit.
    memory: String,
    /// The local storage that a Pod requests and may use, such as `100Gi`. Default: none is requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    ephemeral_storage: Option<String>,
    /// The number of GPUs or other accelerators. Default: 0.
    #[serde(default)]
    gpus: u16,
    /// The GPU model, which `--gpus MODEL:N` matches to choose a size.
    #[serde(skip_serializing_if = "Option::is_none")]
    gpu_model: Option<String>,
    /// The device plugin's name for `gpus`, such as `amd.com/gpu`; see [accelerators](gpu-models.md#accelerators). Default:
    /// `nvidia.com/gpu`.
    gpu_resource: Option<String>,
    /// Labels that the Pod's machine must have.
    #[serde(default)]
    node_selector: BTreeMap<String, String>,
    /// The price in US dollars per hour. Default: 0.
    #[serde(default)]
    pub(crate) price: f64,
}

impl PodSize {
    pub(crate) fn gpu_resource(&self) -> &str {
        self.gpu_resource.as_deref().unwrap_or(NVIDIA_GPU)
    }

    fn parse_storage_mib(&self, name: &str) -> CloudResult<Option<u64>> {
        let parse = |text: &String| {
            let mib = text.parse::<MemorySize>().ok().map(|size| size.mib()).filter(|mib| *mib >= 1024);
            mib.ok_or_else(|| {
                refused(format!("sizes.{name}: `ephemeral_storage` is an amount from 1Gi, such as \"100Gi\""))
            })
        };
        self.ephemeral_storage.as_ref().map(parse).transpose()
    }

    pub(crate) fn offer(&self, name: &str) -> CloudResult<SizeOffer> {
        let wrong = |what: &str| refused(format!("sizes.{name}: {what}"));
        let memory = self.memory.parse::<MemorySize>().ok().filter(|memory| memory.mib() >= 64);
        let memory_mib =
            memory.ok_or_else(|| wrong("`memory` is an amount from 64Mi, such as \"8Gi\""))?.mib();
        if self.cpus == 0 || usize::from(self.gpus) > Gpus::COUNT || !(0.0..1e6).contains(&self.price) {
            return Err(wrong(&format!(
                "`cpus` is at least 1, `gpus` at most {}, and `price` at least 0",
                Gpus::COUNT
            )));
        }
        if self.gpus == 0 && self.gpu_resource.is_some() {
            return Err(wrong("`gpu_resource` needs `gpus`, which says how many"));
        }
        self.parse_storage_mib(name)?;
        let capacity = Resources { vcpu: self.cpus, memory_mib, gpu_milli: 1000 * u32::from(self.gpus) };
        let price = micros(self.price);
        let size =
            VmSize { name: name.to_owned(), family: name.to_owned(), capacity, hourly_price_micros: price };
        // A run that requests a GPU but no specific size expects an NVIDIA GPU.
        let is_general = self.gpu_resource() == NVIDIA_GPU;
        Ok(SizeOffer {
            low_priority_price: price,
            is_general,
            gpu_model: self.gpu_model.clone(),
            ..SizeOffer::of(size)
        })
    }
}

pub(super) fn name(order: &VmOrder) -> String {
    order.name().to_lowercase()
}

fn metadata(order: &VmOrder) -> Value {
    // Tags that are not valid label values, such as a pool name with a `/`, become annotations.
    let (labels, annotations): (BTreeMap<_, _>, BTreeMap<_, _>) =
        order.all_tags().into_iter().partition(|(key, value)| key == OWNER_TAG || is_label(value));
    json!({"name": name(order), "labels": labels, "annotations": annotations})
}

/// Builds the Secret with the order's user data. The user data is kept out of the Pod because it holds a join token,
/// and many users may read Pods.
pub(super) fn secret(order: &VmOrder) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata(order), "immutable": true, "stringData": {"boot": order.user_data}})
}

pub(super) fn secret_as_leftover(secret: &Value) -> Option<TaggedVm> {
    let metadata = &secret["metadata"];
    let id = format!("{UNSCHEDULED}{}", text(&metadata["name"]));
    TaggedVm::of(&id, VmState::Leftover, |label| metadata["labels"][label].as_str())
}

/// Builds the Pod manifest for `order` from the template. The template is read for each Pod, so a change needs no
/// restart.
pub(super) fn build_manifest(settings: &AccountSettings, order: &VmOrder) -> CloudResult<Value> {
    let path = settings.template.as_deref().unwrap_or(Path::new(""));
    let template =
        tidegate_spec::read_keys(path).map_err(|error| refused(format!("the template: {error}")))?;
    fill(Value::Object(template), settings, order)
        .map_err(|failure| refused(format!("{}: {failure}", path.display())))
}

fn fill(mut pod: Value, settings: &AccountSettings, order: &VmOrder) -> CloudResult<Value> {
    let size = settings.sizes.get(&order.size);
    let size =
        size.ok_or_else(|| refused(format!("the provider's `sizes` no longer have {}", order.size)))?;
    let grace = pod["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap_or(30);
    let grace = settings.eviction_notice.map_or(grace, |notice| notice.min(grace));
    if !pod["spec"]["containers"][0].is_object() {
        return Err(refused("it has no `spec.containers`; write the manifest of a Pod"));
    }
    let first = &mut pod["spec"]["containers"][0];
    if !first["command"].is_null() || !first["args"].is_null() {
        return Err(refused(
            "the first container executes the agent; remove its `command` and `args`, and use `setup` of a pool",
        ));
    }
    if !first["resources"]["limits"][size.gpu_resource()].is_null() {
        return Err(refused(format!(
            "remove the limit of {}; `gpus` of a size sets it",
            size.gpu_resource()
        )));
    }
    if !order.image.is_empty() {
        first["image"] = json!(order.image);
    }
    merge(first, build_container(size, order, grace)?, ".spec.containers[0]")?;
    let mut own = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata(order), "spec": {
        "restartPolicy": "Never",
        "nodeSelector": size.node_selector,
        "volumes": [
            {"name": "tidegate", "emptyDir": {"sizeLimit": format!("{}Gi", order.disk_gb)}},
            {"name": "tidegate-boot", "secret": {"secretName": name(order)}},
        ],
    }});
    own["metadata"]["annotations"][AGENT_CONTAINER] = first["name"].clone();
    if !order.zone.is_empty() {
        own["spec"]["nodeSelector"][ZONE_LABEL] = json!(order.zone);
    }
    // Runs execute user code, so disable the service account token and service links unless the template enables them.
    for key in ["automountServiceAccountToken", "enableServiceLinks"] {
        if pod["spec"][key].is_null() {
            own["spec"][key] = false.into();
        }
    }
    if let Some(class) = settings.low_priority_class.as_ref().filter(|_| order.tier == Tier::LowPriority) {
        pod["spec"]["priorityClassName"] = json!(class);
    }
    // Drop the template's name, which is there only because manifest validators require one.
    if let Some(metadata) = pod["metadata"].as_object_mut() {
        metadata.remove("name");
    }
    merge(&mut pod, own, "")?;
    Ok(pod)
}

fn build_container(size: &PodSize, order: &VmOrder, grace: u64) -> CloudResult<Value> {
    let memory = format!("{}Mi", size.offer(&order.size)?.size.capacity.memory_mib);
    let mut amounts = json!({"cpu": size.cpus, "memory": memory});
    if let Some(mib) = size.parse_storage_mib(&order.size)? {
        amounts["ephemeral-storage"] = format!("{mib}Mi").into();
    }
    let mut env = Vec::new();
    match size.gpus {
        // Hide the GPUs explicitly, because CUDA images request all of the machine's GPUs from NVIDIA's runtime.
        0 => env.push(json!({"name": env_vars::NVIDIA_VISIBLE_DEVICES, "value": "void"})),
        gpus => amounts[size.gpu_resource()] = gpus.into(),
    }
    Ok(json!({
        "command": ["sh", format!("{BOOT}/boot"), grace.to_string()],
        "env": env,
        "resources": {"requests": amounts, "limits": amounts},
        "volumeMounts": [{"name": "tidegate", "mountPath": ROOT}, {"name": "tidegate-boot", "mountPath": BOOT, "readOnly": true}],
    }))
}

/// Merges `own` into `template`, adding to maps and lists. Fails if the template has a different value for a field,
/// instead of replacing it.
fn merge(template: &mut Value, own: Value, path: &str) -> CloudResult<()> {
    match (template, own) {
        (Value::Object(known), Value::Object(own)) => {
            for (key, value) in own {
                let path = format!("{path}.{key}");
                merge(known.entry(key).or_insert(Value::Null), value, &path)?;
            }
        }
        (Value::Array(known), Value::Array(own)) => known.extend(own),
        (known, own) if known.is_null() || *known == own => *known = own,
        (_, own) => return Err(refused(format!("remove `{path}`, which Tidegate sets to {own}"))),
    }
    Ok(())
}

pub(super) fn agent_container(pod: &Value) -> &str {
    text(&pod["metadata"]["annotations"][AGENT_CONTAINER])
}

pub(super) fn is_scheduled(pod: &Value) -> bool {
    !text(&pod["spec"]["nodeName"]).is_empty()
}

pub(super) fn unscheduled_reason(pod: &Value) -> &str {
    let condition =
        items(&pod["status"]["conditions"]).iter().find(|condition| condition["type"] == "PodScheduled");
    condition.and_then(|condition| condition["message"].as_str()).unwrap_or("no scheduler has looked at it")
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    ["initContainerStatuses", "containerStatuses"].into_iter().flat_map(|key| items(&pod["status"][key]))
}

/// Returns the kubelet's reasons and messages for `pod` and for its containers that are not running, one per line.
pub(super) fn troubles(pod: &Value) -> String {
    let states = containers(pod).flat_map(|container| {
        ["waiting", "terminated"].map(|state| (text(&container["name"]), &container["state"][state]))
    });
    let reported = states
        .chain([("Pod", &pod["status"])])
        .filter(|(_, state)| !["", "Completed"].contains(&text(&state["reason"])));
    reported
        .map(|(name, state)| {
            format!("{PREFIX}{name}: {} {}\n", text(&state["reason"]), text(&state["message"]))
        })
        .collect()
}

/// Returns the limit of its own for which `pod` was ended, if it was.
fn find_overuse(pod: &Value) -> Option<VmEnd> {
    let status = &pod["status"];
    if let Some(report) = find_storage_overuse(status) {
        let advice = "Write less, or raise `disk_gb` of the pool and `ephemeral_storage` of its size";
        return Some(VmEnd::Storage(format!("{report} {advice}")));
    }

    // The runtime also gives this reason to a container that has survived an earlier kill, and is now evicted or exits.
    let is_disrupted = !text(&status["reason"]).is_empty() || !pod["metadata"]["deletionTimestamp"].is_null();
    let agent = containers(pod).find(|container| container["name"] == agent_container(pod))?;
    let end = &agent["state"]["terminated"];
    if is_disrupted || end["reason"] != "OOMKilled" || end["exitCode"] != KILLED_EXIT_CODE {
        return None;
    }
    let suspects = text(&end["message"]).strip_prefix(OVER_MEMORY_PREFIX).unwrap_or_default();
    Some(VmEnd::Memory(
        suspects.split_whitespace().filter_map(|fence| fence.parse().ok()).map(Fence).collect(),
    ))
}

pub(super) fn as_vm(pod: &Value) -> Option<TaggedVm> {
    let metadata = &pod["metadata"];
    let status = &pod["status"];
    // Check the containers rather than the Pod, because a sidecar keeps the Pod running after the agent has exited.
    let has_ended = |container: &Value| {
        CANNOT_START.contains(&text(&container["state"]["waiting"]["reason"])) && status["phase"] == "Pending"
            || container["name"] == agent_container(pod) && container["state"]["terminated"].is_object()
    };
    let (prefix, state) = if !is_scheduled(pod) {
        (UNSCHEDULED, VmState::Leftover)
    } else if ["Succeeded", "Failed"].contains(&text(&status["phase"])) || containers(pod).any(has_ended) {
        ("", VmState::Stopped)
    } else {
        ("", VmState::Live)
    };
    let id = format!("{prefix}{}", text(&metadata["name"]));
    let mut tagged = TaggedVm::of(&id, state, |label| metadata["labels"][label].as_str())?;
    tagged.vm.zone = text(&pod["spec"]["nodeSelector"][ZONE_LABEL]).to_owned();
    tagged.vm.address = text(&status["podIP"]).to_owned();
    tagged.vm.end = find_overuse(pod);
    let end = OffsetDateTime::parse(text(&metadata["deletionTimestamp"]), &Rfc3339).ok();
    tagged.vm.notice =
        end.map(|end| Millis((end - OffsetDateTime::now_utc()).whole_milliseconds().max(0) as u64));
    Some(tagged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BootOrder, CloudAccount};
    use tidegate_provider::RentedSettings;
    use tidegate_scheduler::command::PoolSettings;
    use tidegate_scheduler::ids::NodeId;

    fn fill_container(keys: &str) -> Value {
        let settings: AccountSettings = toml::from_str(&format!("kind = 'kubernetes'\n{keys}")).unwrap();
        let pool = PoolSettings::new("p", settings.sizes["s"].offer("s").unwrap().size, 1);
        let own = RentedSettings::default();
        let boot = BootOrder { node: NodeId(1), token: "", servers: &[], program: "", pool: &own };
        let order = CloudAccount::new(settings.clone(), "tidegate".into()).order("c-k", &pool, &boot);
        let template =
            json!({"spec": {"terminationGracePeriodSeconds": 60, "containers": [{"name": "node"}]}});
        fill(template, &settings, &order).unwrap()["spec"]["containers"][0].take()
    }

    #[test]
    fn ephemeral_storage_and_eviction_notice_are_set_only_if_configured() {
        let plain = fill_container("sizes.s = {cpus = 1, memory = '1Gi'}");
        assert_eq!(plain["resources"]["requests"], json!({"cpu": 1, "memory": "1024Mi"}));
        assert_eq!(plain["command"][2], "60");
        let full = fill_container(
            "eviction_notice = 15\nsizes.s = {cpus = 1, memory = '1Gi', ephemeral_storage = '2Gi'}",
        );
        assert_eq!(full["resources"]["requests"]["ephemeral-storage"], "2048Mi");
        assert_eq!(full["command"][2], "15");
    }

    #[test]
    fn pod_eviction_counts_as_overuse_only_for_its_own_storage_limit() {
        for (message, is_own) in [
            (r#"Usage of EmptyDir volume "tidegate" exceeds the limit "1Gi". "#, true),
            ("Pod ephemeral local storage usage exceeds the total limit of containers 1Gi. ", true),
            (r#"Container node exceeded its local ephemeral storage limit "1Gi". "#, true),
            (
                "The node was low on resource: ephemeral-storage. Container node was using 9Gi, request is 0. ",
                false,
            ),
        ] {
            let pod = json!({
                "metadata": {"name": "p", "labels": {"tidegate-owner": "c-k", "tidegate-node": "1"}},
                "spec": {"nodeName": "machine"},
                "status": {"phase": "Failed", "reason": "Evicted", "message": message},
            });
            let overuse = as_vm(&pod).unwrap().vm.end;
            let is_reported = matches!(overuse, Some(VmEnd::Storage(text)) if text.starts_with(message));
            assert_eq!(is_reported, is_own, "{message}");
        }
    }

    #[test]
    fn a_pod_is_out_of_memory_only_if_that_has_killed_its_agent() {
        let build = |container: &str, code: u64, reason: &str| {
            let end = json!({"reason": "OOMKilled", "exitCode": code, "message": format!("{OVER_MEMORY_PREFIX}7 9\n")});
            let statuses = json!([{"name": container, "state": {"terminated": end}}]);
            json!({"metadata": {"annotations": {AGENT_CONTAINER: "node"}}, "status": {"reason": reason, "containerStatuses": statuses}})
        };
        assert_eq!(find_overuse(&build("node", 137, "")), Some(VmEnd::Memory(vec![Fence(7), Fence(9)])));
        for pod in [build("sidecar", 137, ""), build("node", 0, ""), build("node", 137, "Evicted")] {
            assert_eq!(find_overuse(&pod), None, "{pod}");
        }
    }
}
