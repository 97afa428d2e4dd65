//! A cloud that is implemented by a program of the operator. Each call starts one process, with JSON as input and
//! output. `docs/reference/clouds.md` has the contract.

use crate::check::CheckFinding;
use crate::cloud::{
    CloudResult, RentingCloud, TaggedVm, VmOrder, find_time_since, listed, refused, uncertain,
};
use crate::offers::SizeOffer;
use crate::quota::QuotaUsage;
use crate::settings::{AccountSettings, micros};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;
use tidegate_os::command::exchange;
use tidegate_scheduler::command::CloudLimit;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::policy::Scarcity;
use tidegate_scheduler::rental::{CallFailure, FailureKind, ListedVm, VmEnd, VmState};
use tidegate_scheduler::resources::{Resources, VmSize};
use tidegate_scheduler::time::Millis;

const TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) struct CommandCloud(pub(crate) AccountSettings);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CommandVm {
    id: String,
    owner: String,
    /// The node's ID, as a number or as a string of digits, which is how cloud tags store it.
    node: Value,
    state: CommandVmState,
    #[serde(default)]
    zone: String,
    #[serde(default)]
    address: String,
    notice_s: Option<f64>,
    reason: Option<CommandVmEnd>,
    /// The Unix time at which the cloud stopped billing the VM.
    billed_until: Option<f64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum CommandVmEnd {
    Evicted,
    StockOut,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum CommandVmState {
    Running,
    Stopped,
    Ending,
    Gone,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CommandSize {
    name: String,
    family: Option<String>,
    vcpu: u32,
    memory_mib: u64,
    #[serde(default)]
    gpus: u16,
    gpu_model: Option<String>,
    #[serde(default)]
    price: f64,
    #[serde(default)]
    low_priority_price: f64,
}

impl CommandCloud {
    /// Runs the program for `action`, and returns `field` of its response. Returns `None` if the program reports that
    /// it does not support the action.
    fn call<T: DeserializeOwned>(&self, action: &str, input: &Value, field: &str) -> CloudResult<Option<T>> {
        let call = format!("`{} {action}`", self.0.program.join(" "));
        let mut command = Command::new(&self.0.program[0]);
        let output =
            exchange(command.args(&self.0.program[1..]).arg(action), input.to_string().into_bytes(), TIMEOUT);
        let output = output.map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound | std::io::ErrorKind::PermissionDenied => {
                refused(format!("cannot start {call}: {error}"))
            }
            _ => uncertain(format!("{call}: {error}")),
        })?;
        let mut response: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        if let Some(error) = response["error"].as_str() {
            let kind = match error {
                "unsupported" => return Ok(None),
                "stock_out" => FailureKind::StockOut,
                "quota" => FailureKind::Quota(Scarcity::Family),
                "throttled" => FailureKind::Throttled { wait: Millis(0) },
                "refused" => FailureKind::Refused,
                _ => FailureKind::Uncertain,
            };
            return Err(CallFailure {
                kind,
                message: response["message"].as_str().unwrap_or(error).to_owned(),
            });
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        let last = stderr.trim().lines().last().unwrap_or_default();
        match response.get_mut(field).filter(|_| output.status.success()) {
            Some(value) => serde_json::from_value(value.take())
                .map_err(|error| uncertain(format!("{call}: `{field}`: {error}"))),
            None => Err(uncertain(format!(
                "{call} printed no JSON object with `{field}` ({}): {last}",
                output.status
            ))),
        }
    }

    fn require<T: DeserializeOwned>(&self, action: &str, input: &Value, field: &str) -> CloudResult<T> {
        self.call(action, input, field)?
            .ok_or_else(|| refused(format!("{} must answer `{action}` with `{field}`", self.0.program[0])))
    }
}

fn parse_vm(vm: &Value) -> CloudResult<TaggedVm> {
    let CommandVm { id, owner, node, state, zone, address, notice_s, reason, billed_until } =
        CommandVm::deserialize(vm)
            .map_err(|error| uncertain(format!("VM {} of `list`: {error}", vm["id"])))?;
    let state = match state {
        CommandVmState::Running => VmState::Live,
        CommandVmState::Stopped => VmState::Stopped,
        CommandVmState::Ending => VmState::Ending,
        CommandVmState::Gone => VmState::Gone,
    };
    let end = reason.map(|reason| match reason {
        CommandVmEnd::Evicted => VmEnd::Evicted,
        CommandVmEnd::StockOut => VmEnd::Shortage("the provider's program says `stock_out`".to_owned()),
    });
    let notice = notice_s.map(|seconds| Millis((seconds * 1000.0) as u64));
    let number = node.as_u64().or_else(|| node.as_str()?.parse().ok());
    let number =
        number.ok_or_else(|| uncertain(format!("`node` of VM {id} is {node}, not what `create` got")))?;
    let unbilled_for = billed_until.and_then(find_time_since);
    let vm = ListedVm { id, node: NodeId(number), state, zone, address, notice, end, unbilled_for };
    Ok(TaggedVm { owner, vm })
}

impl RentingCloud for CommandCloud {
    fn list(&self, _: Option<&str>, _: bool) -> CloudResult<Vec<TaggedVm>> {
        let all: Vec<Value> = self.require("list", &json!({}), "vms")?;
        // Skip VMs without an owner, which do not belong to Tidegate.
        all.iter().filter(|vm| vm.get("owner") != Some(&Value::Null)).map(parse_vm).collect()
    }

    fn describe(&self, id: &str) -> CloudResult<Option<ListedVm>> {
        let found: Vec<Value> = self.require("describe", &json!({"id": id}), "vms")?;
        found.iter().find(|vm| vm["id"] == id).map(|vm| Ok(parse_vm(vm)?.vm)).transpose()
    }

    fn create(&self, order: &VmOrder) -> CloudResult<ListedVm> {
        let mut input = json!(order);
        input["name"] = order.name().into();
        let id: String = self.require("create", &self.0.customise(input)?, "id")?;
        Ok(ListedVm { zone: order.zone.clone(), ..listed(&id, order.node, VmState::Live) })
    }

    fn delete(&self, id: &str) -> CloudResult<bool> {
        self.require("delete", &json!({"id": id}), "gone")
    }

    fn boot_log(&self, id: &str) -> CloudResult<String> {
        self.call("log", &json!({"id": id}), "log")?
            .ok_or_else(|| refused("the provider's program has no action `log`"))
    }

    fn sizes(&self) -> CloudResult<Vec<SizeOffer>> {
        let offer = |size: CommandSize| SizeOffer {
            low_priority_price: micros(size.low_priority_price.min(1e6)),
            gpu_model: size.gpu_model,
            ..SizeOffer::of(VmSize {
                family: size.family.unwrap_or_else(|| size.name.clone()),
                name: size.name,
                capacity: Resources {
                    vcpu: size.vcpu,
                    memory_mib: size.memory_mib,
                    gpu_milli: 1000 * u32::from(size.gpus),
                },
                hourly_price_micros: micros(size.price.min(1e6)),
            })
        };
        Ok(self.require::<Vec<CommandSize>>("sizes", &json!({}), "sizes")?.into_iter().map(offer).collect())
    }

    /// Does nothing, because the program reports prices together with the sizes.
    fn price(&self, _: &mut [SizeOffer]) -> CloudResult<()> {
        Ok(())
    }

    fn quotas(&self) -> CloudResult<Vec<QuotaUsage>> {
        let limits: Vec<CloudLimit> = self.call("quota", &json!({}), "limits")?.unwrap_or_default();
        Ok(limits.into_iter().map(QuotaUsage::unknown).collect())
    }

    fn probe(&self, _: &VmOrder) -> Vec<CheckFinding> {
        Vec::new()
    }
}
