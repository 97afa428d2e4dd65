//! The keys of a deployment about scale, requests, probes, resources and collected data.

use std::ops::RangeInclusive;

use serde_json::{Map, Value, json};
use tidegate_types::serving::ScaleRules;
use tidegate_types::time::Millis;

use super::reading::without_effect;
use crate::diagnostics::error::SpecError;
use crate::reader::fields::{Field, Fields, MapSchema};
use crate::values::size::MemorySize;

const fn schema(known: &'static [&'static str]) -> MapSchema {
    MapSchema { known, read_only: &[] }
}

const SCALE: MapSchema =
    schema(&["type", "min_instances", "max_instances", "target_utilization_percentage", "polling_interval"]);
const REQUESTS: MapSchema =
    schema(&["request_timeout_ms", "max_concurrent_requests_per_instance", "max_queue_wait_ms"]);
const PROBE: MapSchema =
    schema(&["initial_delay", "period", "timeout", "success_threshold", "failure_threshold"]);
const RESOURCES: MapSchema = schema(&["cpus", "memory", "gpus", "requests", "limits"]);
const AMOUNTS: MapSchema = schema(&["cpu", "memory", "nvidia.com/gpu", "gpu"]);
const COLLECTOR: MapSchema = schema(&["collections", "sampling_rate", "rolling_rate", "request_logging"]);
const COLLECTION: MapSchema = schema(&["enabled", "data", "client_id"]);
const DATA: MapSchema = schema(&["name", "path", "version"]);
const LOGGING: MapSchema = schema(&["capture_headers"]);

const MAX_INSTANCES: i64 = 200;
const DAY_MS: i64 = 86_400_000;

/// The default limits for a scoring script or an image, which follow Azure ML's.
const SCORING_LIMITS: RequestLimits = RequestLimits {
    concurrency: 1,
    timeout_ms: 5000,
    queue_wait_ms: 30_000,
    start_wait_ms: 120_000,
    queue: 100,
    body_bytes: 10 << 20,
};
/// The default limits for a custom command, which often serves a language model. OpenAI's clients wait ten minutes for
/// one.
const COMMAND_LIMITS: RequestLimits = RequestLimits {
    timeout_ms: 600_000,
    queue_wait_ms: 600_000,
    start_wait_ms: 600_000,
    queue: 1000,
    ..SCORING_LIMITS
};

/// The limits on the requests to a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestLimits {
    pub concurrency: u32,
    pub timeout_ms: u64,
    /// How long a request waits for a free slot. `start_wait_ms` is how long it waits for the first instance.
    pub queue_wait_ms: u64,
    pub start_wait_ms: u64,
    /// The maximum number of requests that may wait at one controller.
    pub queue: u32,
    pub body_bytes: u64,
}

/// The settings for when a probe is sent, and when it counts as failed. Times are in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeSpec {
    pub initial_delay: u64,
    pub period: u64,
    pub timeout: u64,
    pub success_threshold: u32,
    pub failure_threshold: u32,
}

/// The settings for which requests and responses are collected.
#[derive(Debug, Clone, PartialEq)]
pub struct CollectorSpec {
    pub requests: bool,
    pub responses: bool,
    /// The fraction of requests that are collected, from 0 to 1.
    pub sampling_rate: f64,
    /// The name of the data asset that stores the samples, if the file names one.
    pub data: Option<String>,
    /// The number of time components, out of year, month, day, hour and minute, in the path of a file's folder.
    pub folder_depth: usize,
    pub headers: Vec<String>,
    pub every_seconds: u64,
}

/// Reads the whole number at `key` of `map`, which must be in `allowed`. Returns `None` if the map or the key is
/// absent.
pub(super) fn read_number(
    map: Option<&Fields<'_>>,
    key: &str,
    allowed: RangeInclusive<i64>,
) -> Result<Option<u64>, SpecError> {
    map.and_then(|map| map.get(key))
        .map(|field| Ok(field.integer(*allowed.start(), *allowed.end())? as u64))
        .transpose()
}

pub(super) fn seconds(map: Option<&Fields<'_>>, key: &str) -> Result<Option<u64>, SpecError> {
    map.and_then(|map| map.get(key)).map(|field| field.duration(1)).transpose()
}

pub(super) fn read_limits(fields: &Fields<'_>, own: Option<&Fields<'_>>) -> Result<RequestLimits, SpecError> {
    let settings = fields.read("request_settings", |field| field.read_map(&REQUESTS))?;
    let settings = settings.as_ref();
    let body = own.and_then(|own| own.get("max_body")).map(|field| {
        let bytes = field.text()?.parse().map(MemorySize::bytes).ok().filter(|bytes| *bytes <= 256 << 20);
        bytes.ok_or_else(|| field.invalid("an amount such as 10Mi, up to 256Mi"))
    });
    let default =
        if own.is_some_and(|own| own.get("command").is_some()) { COMMAND_LIMITS } else { SCORING_LIMITS };
    Ok(RequestLimits {
        concurrency: read_number(settings, "max_concurrent_requests_per_instance", 1..=1000)?
            .map_or(default.concurrency, |count| count as u32),
        timeout_ms: read_number(settings, "request_timeout_ms", 1..=DAY_MS)?.unwrap_or(default.timeout_ms),
        queue_wait_ms: read_number(settings, "max_queue_wait_ms", 1..=DAY_MS)?
            .unwrap_or(default.queue_wait_ms),
        start_wait_ms: seconds(own, "start_wait")?.map_or(default.start_wait_ms, |seconds| seconds * 1000),
        queue: read_number(own, "max_queue", 1..=1000)?.map_or(default.queue, |count| count as u32),
        body_bytes: body.transpose()?.unwrap_or(default.body_bytes),
    })
}

pub(super) fn scale(
    fields: &Fields<'_>,
    own: Option<&Fields<'_>>,
    concurrency: u32,
    warnings: &mut Vec<SpecError>,
) -> Result<ScaleRules, SpecError> {
    let count = read_number(Some(fields), "instance_count", 0..=MAX_INSTANCES)?.unwrap_or(1);
    let settings = fields.read("scale_settings", |field| field.read_map(&SCALE))?;
    let mut min = count;
    let mut max = count;
    if let Some(settings) = &settings {
        let kinds = [("default", false), ("target_utilization", true)];
        let kind = settings.read("type", |field| field.parse_choice(&kinds, str::to_lowercase))?;
        let bound = settings.get("min_instances").or(settings.get("max_instances"));
        if let Some(bound) = bound.as_ref().filter(|_| kind == Some(false)) {
            return Err(bound.contradiction("a range of instances needs `type: target_utilization`"));
        }
        if kind == Some(true) || bound.is_some() {
            min = read_number(Some(settings), "min_instances", 0..=MAX_INSTANCES)?.unwrap_or(1);
            max = read_number(Some(settings), "max_instances", min.max(1) as i64..=MAX_INSTANCES)?
                .unwrap_or(min.max(1));
            warnings.extend(without_effect(fields, &[("instance_count", "`scale_settings` decides")]));
        }
        warnings
            .extend(without_effect(settings, &[("polling_interval", "the load is measured all the time")]));
    }
    let percent = read_number(settings.as_ref(), "target_utilization_percentage", 1..=100)?.unwrap_or(70);
    Ok(ScaleRules {
        min: min as u32,
        max: max as u32,
        target_load: u64::from(concurrency) * percent * 10,
        idle: Millis::seconds(seconds(own, "idle_time")?.unwrap_or(300)),
        surge: read_number(own, "max_surge", 0..=MAX_INSTANCES)?.unwrap_or(1) as u32,
    })
}

/// Reads the settings of the probe at `key`, with Azure ML's defaults.
pub(super) fn probe(fields: &Fields<'_>, key: &str) -> Result<ProbeSpec, SpecError> {
    let settings = fields.read(key, |field| field.read_map(&PROBE))?;
    let read = |key, min, default| {
        Ok::<_, SpecError>(read_number(settings.as_ref(), key, min..=86_400)?.unwrap_or(default))
    };
    Ok(ProbeSpec {
        initial_delay: read("initial_delay", 0, 10)?,
        period: read("period", 1, 10)?,
        timeout: read("timeout", 1, 2)?,
        success_threshold: read("success_threshold", 1, 1)? as u32,
        failure_threshold: read("failure_threshold", 1, 30)? as u32,
    })
}

/// Returns the `resources` of an instance's job. What a run reserves is its limit too, so Kubernetes' `limits` take
/// precedence over `requests`.
pub(super) fn read_resources(fields: &Fields<'_>) -> Result<Value, SpecError> {
    let mut all = Map::new();
    if let Some(resources) = fields.read("resources", |field| field.read_map(&RESOURCES))? {
        for amounts in ["requests", "limits"].into_iter().filter_map(|key| resources.get(key)) {
            amounts.read_map(&AMOUNTS)?;
            for (key, amount) in amounts.entries()? {
                let text = amount.text()?;
                let (digits, scale) =
                    text.strip_suffix('m').map_or((text.as_str(), 1.0), |digits| (digits, 1000.0));
                let count = digits.parse::<f64>().map(|count| json!((count / scale).ceil() as u32));
                let count = count.map_err(|_| amount.invalid("a number, such as 2, 0.5 or 500m"));
                match key {
                    "memory" => all.insert("memory".into(), text.as_str().into()),
                    "cpu" => all.insert("cpus".into(), count?),
                    _ => all.insert("gpus".into(), count?),
                };
            }
        }
        all.extend(
            resources.map.object()?.into_iter().filter(|(key, _)| key != "requests" && key != "limits"),
        );
    }
    // On Azure ML's Kubernetes clusters, `defaultinstancetype` means that no size was chosen.
    if let Some(size) = fields.text("instance_type")?.filter(|size| size != "defaultinstancetype") {
        all.insert("instance_type".into(), size.into());
    }
    // Default to one CPU, because an instance that took a whole node would leave no space to start its replacement.
    Ok(if all.is_empty() { json!({"cpus": 1}) } else { all.into() })
}

pub(super) fn read_collector(
    field: &Field<'_>,
    own: Option<&Fields<'_>>,
    warnings: &mut Vec<SpecError>,
) -> Result<Option<CollectorSpec>, SpecError> {
    let fields = field.read_map(&COLLECTOR)?;
    let rate = |field: &Field<'_>| {
        let rate = field.text()?.parse().ok().filter(|rate| (0.0..=1.0).contains(rate));
        rate.ok_or_else(|| field.invalid("a number from 0 to 1"))
    };
    let depths = [("year", 1), ("month", 2), ("day", 3), ("hour", 4), ("minute", 5)];
    let headers = |field: &Field<'_>| {
        let names = field.read_map(&LOGGING)?.required("capture_headers")?.list()?;
        names.iter().map(|name| Ok(name.text()?.to_lowercase())).collect()
    };
    let mut spec = CollectorSpec {
        requests: false,
        responses: false,
        sampling_rate: fields.read("sampling_rate", rate)?.unwrap_or(1.0),
        data: None,
        folder_depth: fields
            .read("rolling_rate", |field| field.parse_choice(&depths, str::to_lowercase))?
            .unwrap_or(4),
        headers: fields.read("request_logging", headers)?.unwrap_or_default(),
        every_seconds: seconds(own, "collect_every")?.unwrap_or(60),
    };
    for (name, field) in fields.required("collections")?.entries()? {
        let collection = field.read_map(&COLLECTION)?;
        warnings
            .extend(without_effect(&collection, &[("client_id", "the cluster's own store gets the data")]));
        let is_enabled = collection.read("enabled", Field::boolean)?.unwrap_or(false);
        match name {
            "request" | "model_inputs" => spec.requests |= is_enabled,
            "response" | "model_outputs" => spec.responses |= is_enabled,
            _ if is_enabled => warnings.push(
                field.unhonoured("only `request` and `response` can be collected; remove this collection"),
            ),
            _ => {}
        }
        if let Some(data) = collection.read("data", |field| field.read_map(&DATA))? {
            let why = "requests and answers are stored together, in the first data asset that is named";
            warnings.extend(data.get("path").map(|path| path.unhonoured(format!("{why}; remove `path`"))));
            let unused = if spec.data.is_some() { &["version", "name"][..] } else { &["version"] };
            warnings.extend(without_effect(&data, &unused.iter().map(|key| (*key, why)).collect::<Vec<_>>()));
            spec.data = spec.data.or(data.text("name")?);
        }
    }
    Ok(Some(spec).filter(|spec| spec.requests || spec.responses))
}
