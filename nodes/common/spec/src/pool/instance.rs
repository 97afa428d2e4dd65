//! Azure ML's compute instance, as a pool of at most one node.

use super::PoolSpec;
use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::reader::fields::{Field, Fields, MAX_SECONDS};
use crate::reader::source_map::SourceMap;
use crate::reader::tree::Value;
use crate::values::duration::parse_iso8601;

const ON_DEMAND: &str = "the node starts for a run, and is released when it is idle";
const WITHOUT_EFFECT: [(&str, &str); 7] = [
    ("schedules", ON_DEMAND),
    ("release_quota_on_stop", ON_DEMAND),
    ("create_on_behalf_of", "every contributor of the workspace may use a pool"),
    ("custom_applications", "a run has `services`, such as Jupyter"),
    ("enable_sso", "users enter their runs with their tokens"),
    ("enable_root_access", "the server's configuration says as which user runs execute"),
    ("enable_os_patching", "each node is new, and has the system of its image"),
];
const IDLE: [&str; 2] = ["idle_time_before_shutdown_minutes", "idle_time_before_shutdown"];
const READ_ONLY: [&str; 5] = ["type", "state", "last_operation", "services", "os_image_metadata"];

impl PoolSpec {
    pub(crate) fn read_instance(root: &Field<'_>) -> Result<PoolSpec, SpecError> {
        let fields = Fields::of(root)?;
        if let Some(field) = fields.get("setup_scripts") {
            let what = "scripts from the file share of Azure's workspace".to_owned();
            let advice =
                Some("write them as `tidegate.setup` of a pool of VMs, or `tidegate.prepare` of a job");
            return Err(field.error(SpecProblem::Unsupported { what, advice }));
        }
        if let Some(field) = fields.get("enable_root_access").filter(|field| field.node.to_json() == false) {
            let what = "a node that denies its runs root".to_owned();
            let advice = Some("a run that has a rented VM alone is root there, so remove this key");
            return Err(field.error(SpecProblem::Unsupported { what, advice }));
        }
        if let Some(field) = fields.get("min_instances").or(fields.get("max_instances")) {
            return Err(
                field.contradiction("a compute instance is one node; write `type: amlcompute` for more")
            );
        }
        let mut shared = root.node.clone();
        if let Value::Map(entries) = &mut shared.value {
            let own = [&WITHOUT_EFFECT.map(|(key, _)| key)[..], &IDLE, &READ_ONLY].concat();
            entries.retain(|entry| !own.contains(&entry.key.as_str()));
        }
        let pool = PoolSpec::read(&Field::root(&shared, root.source()))?;
        let minutes = fields.read(IDLE[0], |field| field.integer(0, MAX_SECONDS as i64 / 60))?;
        let seconds = fields.read(IDLE[1], |field| {
            let seconds = parse_iso8601(&field.text()?).filter(|seconds| *seconds <= MAX_SECONDS);
            seconds.ok_or_else(|| field.invalid("a duration such as PT30M"))
        })?;
        let idle = minutes.map(|minutes| minutes.unsigned_abs() * 60).or(seconds);
        Ok(PoolSpec {
            max_instances: Some(1),
            idle_time_before_scale_down: idle.or(pool.idle_time_before_scale_down),
            unused: WITHOUT_EFFECT.into_iter().filter(|(key, _)| fields.get(key).is_some()).collect(),
            source_map: SourceMap::of(root),
            ..pool
        })
    }
}
