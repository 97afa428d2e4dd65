//! Refuses valid settings that Tidegate cannot run yet, instead of ignoring them.

use crate::addresses::data_address::{DataAddress, OWN_DATASTORE};
use crate::addresses::data_path::DataPath;
use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::job::{
    CommandJob, ContainerOptions, DataInput, Distribution, DistributionKind, JobInput, JobOutput,
    JobResources, JobTier, OutputMode, PREPARE, UnknownContainerOption,
};
use crate::pool::{PoolSpec, machines};

/// The maximum number of processes that a run starts on one instance.
pub(crate) const PROCESSES_MAX: u32 = 1024;

/// Checks that Tidegate can run a job.
///
/// # Errors
/// The first error of [`find_unsupported`].
pub fn check_supported(job: &CommandJob) -> Result<(), SpecError> {
    first(find_unsupported(job))
}

/// Returns an error at the key of each setting of `job` that Tidegate cannot run yet. Also reports an invalid name and
/// errors in the command.
pub fn find_unsupported(job: &CommandJob) -> Vec<SpecError> {
    let mut findings = UnsupportedKeys::default();
    if let Some(DataPath::Uri(uri)) = &job.code {
        findings.add("code", format!("code from `{uri}`"), Some("give a local file or directory"));
    }
    for (name, input) in &job.inputs {
        if let JobInput::Data(data) = input {
            check_input(&format!("inputs.{name}"), data, &mut findings);
        }
    }
    for (name, output) in &job.outputs {
        check_output(&format!("outputs.{name}"), output, &mut findings);
    }
    if let Some(resources) = &job.resources {
        check_resources(resources, job.pool().is_some(), &mut findings);
    }
    check_placement(job, &mut findings);
    if job.tidegate.slurm.is_some() && job.distribution.is_some() {
        findings.add(
            "distribution",
            "a distribution for a batch script",
            Some("start its tasks with `srun`"),
        );
    }
    for (name, service) in job.services.iter().flatten() {
        if service.properties.as_ref().is_some_and(|properties| !properties.is_empty()) {
            findings.add(
                &format!("services.{name}.properties"),
                "properties of a service",
                Some("remove `properties`"),
            );
        }
    }
    let mut errors: Vec<SpecError> =
        findings.0.into_iter().map(|(key, problem)| job.source_map.error(&key, problem)).collect();
    errors.extend(invalid_name(job.name.as_deref()).map(|problem| job.source_map.error("name", problem)));
    if job.command.trim().is_empty() {
        let problem = SpecProblem::Contradiction { what: "the command is empty".to_owned() };
        errors.push(job.source_map.error("command", problem));
    }
    errors.extend(zero_bytes(job));
    errors.extend(job.find_range_error());
    errors.extend(crate::job::spark::misfit(job));
    errors.extend(job.template().and_then(|_| job.parse_resumed_command()).err());
    errors.extend(job.parse_preparation().err());
    errors.extend(job.variable_errors());
    errors
}

/// An input whose path is an address. A server may have a local file or folder for it; otherwise `error` applies.
#[derive(Debug, Clone)]
pub struct InputFromAddress {
    pub address: String,
    pub error: SpecError,
}

/// Returns the inputs of `job` whose paths are addresses, each with its error from [`find_unsupported`].
pub fn inputs_from_addresses(job: &CommandJob) -> Vec<InputFromAddress> {
    let address = |error: &SpecError| {
        let name = error.place().key.as_deref()?.strip_prefix("inputs.")?.strip_suffix(".path")?;
        match &job.inputs.get(name)?.data()?.path {
            DataPath::Uri(uri) => Some(uri.clone()),
            DataPath::Local(_) | DataPath::Blob(_) => None,
        }
    };
    let errors = find_unsupported(job).into_iter();
    errors.filter_map(|error| Some(InputFromAddress { address: address(&error)?, error })).collect()
}

/// Returns an error if the command, its preparation or a literal input contains a zero byte, which no program accepts
/// as an argument. In YAML, `\0` in double quotes is a zero byte.
fn zero_bytes(job: &CommandJob) -> Option<SpecError> {
    let input = |(name, input): (&String, &JobInput)| match input {
        JobInput::Literal(literal) if literal.to_text().contains('\0') => Some(format!("inputs.{name}")),
        JobInput::Literal(_) | JobInput::Data(_) => None,
    };
    let has_one = |text: &String| text.contains('\0');
    let command = has_one(&job.command).then(|| "command".to_owned());
    let preparation = job.tidegate.prepare.as_ref().filter(|text| has_one(text)).map(|_| PREPARE.to_owned());
    let key = command.or(preparation).or_else(|| job.inputs.iter().find_map(input))?;
    let what =
        "contains a zero byte, which cannot be passed to a program; in double quotes write `\\\\0` for `\\0`";
    Some(job.source_map.error(&key, SpecProblem::Contradiction { what: what.to_owned() }))
}

/// Returns an error at the key of each setting of `pool` that Tidegate does not support yet.
pub fn find_unsupported_in_pool(pool: &PoolSpec) -> Vec<SpecError> {
    let mut findings = UnsupportedKeys::default();
    if pool.network_settings.is_some() {
        findings.add(
            "network_settings",
            "virtual networks",
            Some("remove `network_settings`: the provider's account in the server's file names the subnet"),
        );
    }
    if !pool.enable_node_public_ip && pool.rented().is_none() {
        findings.add(
            "enable_node_public_ip",
            "nodes without public IP addresses",
            Some("remove `enable_node_public_ip`"),
        );
    }
    if pool.resource_id.is_some() {
        findings.add("resource_id", "attaching existing VMs", Some("remove `resource_id`"));
    }
    let mut errors: Vec<SpecError> =
        findings.0.into_iter().map(|(key, problem)| pool.source_map.error(&key, problem)).collect();
    errors.extend(machines::without_effect(pool));
    errors.extend(invalid_name(Some(&pool.name)).map(|problem| pool.source_map.error("name", problem)));
    errors
}

#[derive(Default)]
struct UnsupportedKeys(Vec<(String, SpecProblem)>);

impl UnsupportedKeys {
    fn add(&mut self, key: &str, what: impl Into<String>, advice: Option<&'static str>) {
        self.0.push((key.to_owned(), SpecProblem::Unsupported { what: what.into(), advice }));
    }
}

fn first(errors: Vec<SpecError>) -> Result<(), SpecError> {
    errors.into_iter().next().map_or(Ok(()), Err)
}

/// Returns a problem if `name` is invalid. The rules are strict because a name appears in URLs, folders and file names.
fn invalid_name(name: Option<&str>) -> Option<SpecProblem> {
    let name = name?;
    let fine = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.len() <= 255
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
    (!fine).then(|| SpecProblem::Invalid {
        expected: "up to 255 letters, digits, `-` and `_`, starting with a letter or digit".to_owned(),
        found: format!("`{}`", crate::reader::tree::shorten(name)),
        nearest: None,
    })
}

fn check_input(key: &str, data: &DataInput, findings: &mut UnsupportedKeys) {
    let child = |name: &str| format!("{key}.{name}");
    if let DataPath::Uri(uri) = &data.path
        && !data.is_registered_model()
        && !crate::is_logged_address(uri)
        && DataAddress::parse(uri).is_none()
    {
        let kind = data.kind().name();
        let what = format!("an input of type {kind} from `{uri}`");
        let advice = if uri.starts_with("models:/")
            || kind.ends_with("_model") && uri.starts_with("azureml:") && !uri.contains('/')
        {
            "name a version or an alias too, as in `azureml:NAME:3` or `models:/NAME@champion`"
        } else if uri.starts_with("azureml:") {
            "write `azureml:NAME:1` or `azureml:NAME@latest` for a data asset, or `azureml://datastores/NAME/paths/PATH`"
        } else {
            "give a local file or directory or a path in a datastore, or map the address to one below `mirrors` in the server's configuration"
        };
        findings.add(&child("path"), what, Some(advice));
    }
    if data.path_on_compute.is_some() {
        findings.add(
            &child("path_on_compute"),
            "choosing the path of an input on the node",
            Some("remove `path_on_compute`"),
        );
    }
    if data.datastore.as_deref().is_some_and(|name| crate::job::compute_name(name) != OWN_DATASTORE) {
        let advice =
            Some("remove `datastore`, or copy the files there with `tidegate data cp` and name that path");
        findings.add(&child("datastore"), "choosing the datastore of an upload", advice);
    }
}

fn check_output(key: &str, output: &JobOutput, findings: &mut UnsupportedKeys) {
    let child = |name: &str| format!("{key}.{name}");
    let is_place = |path: &str| !matches!(DataAddress::parse(path), None | Some(DataAddress::Asset { .. }));
    match &output.path {
        Some(path) if !is_place(path) => {
            let advice = Some("write `azureml://datastores/NAME/paths/PATH`, or remove `path`");
            findings.add(&child("path"), format!("storing an output at `{path}`"), advice);
        }
        None if output.mode == Some(OutputMode::Direct) => {
            findings.add(
                &child("mode"),
                "the mode `direct` without a `path`",
                Some("use `rw_mount` or `upload`"),
            );
        }
        _ => {}
    }
}

fn check_resources(resources: &JobResources, has_pool: bool, findings: &mut UnsupportedKeys) {
    if resources.instance_type.is_some() && has_pool {
        let advice = Some("remove `compute`, or name a pool of that size");
        findings.add("resources.instance_type", "another VM size than that of its pool", advice);
    }
    if let Err(UnknownContainerOption { key, what }) = ContainerOptions::of(resources) {
        findings.add(key, what, Some("remove it"));
    }
    if resources.locations.as_ref().is_some_and(|locations| !locations.is_empty()) {
        findings.add(
            "resources.locations",
            "regions for a single run",
            Some("set `compute` to a pool in the region"),
        );
    }
    if resources.properties.as_ref().is_some_and(|properties| !properties.is_empty()) {
        findings.add("resources.properties", "settings for special capacity", Some("remove `properties`"));
    }
}

fn check_placement(job: &CommandJob, findings: &mut UnsupportedKeys) {
    let local = job.compute.as_deref().is_some_and(|compute| compute.eq_ignore_ascii_case("local"));
    if local {
        let advice = Some("remove `compute` to use the default pool");
        findings.add("compute", "running on the submitting machine", advice);
    }
    if let Some(queue) = &job.queue_settings
        && let Some(tier @ (JobTier::Spot | JobTier::Basic | JobTier::Premium)) = queue.job_tier
        && job.pool().is_some()
    {
        let what = format!("the job tier `{}` together with a pool", format!("{tier:?}").to_lowercase());
        let advice = Some("remove `compute`, or name a pool of that tier");
        findings.add("queue_settings.job_tier", what, advice);
    }
    if let Some(key) = job.tidegate.find_bounding_key().filter(|_| job.pool().is_some()) {
        let advice = Some("remove the key, or `compute`: a pool has one VM size, at its own price");
        findings.add(key, "a bound on the VMs of a run in a named pool", advice);
    } else if job.instance_type().is_some() && !job.tidegate.vm_sizes.is_empty() {
        let advice = Some("remove one of them");
        findings.add("tidegate.vm_sizes", "this key together with `resources.instance_type`", advice);
    }
    let has_mpirun = |distribution: &Distribution| {
        matches!(distribution.kind, DistributionKind::Mpi { .. })
            && distribution.processes_per_instance().max(job.max_instance_count()) > 1
    };
    if job.tidegate.own_mpirun == Some(true) && !job.distribution.as_ref().is_some_and(has_mpirun) {
        findings.add(
            "tidegate.own_mpirun",
            "this key without several ranks of `type: mpi`",
            Some("remove it"),
        );
    }
    if let Some(distribution) = &job.distribution {
        check_distribution(distribution, job.instance_count(), findings);
    }
}

fn check_distribution(distribution: &Distribution, instances: u32, findings: &mut UnsupportedKeys) {
    if distribution.processes_per_instance() > PROCESSES_MAX {
        let what = format!("more than {PROCESSES_MAX} processes per instance");
        findings.add("distribution.process_count_per_instance", what, Some("request more instances"));
    }
    match &distribution.kind {
        DistributionKind::TensorFlow { parameter_server_count, worker_count }
            if parameter_server_count.unwrap_or(0) > 0
                || worker_count.is_some_and(|workers| workers != instances) =>
        {
            let advice =
                Some("set `worker_count` to the number of instances, and `parameter_server_count` to 0");
            findings.add("distribution", "anything but one TensorFlow worker per instance", advice);
        }
        DistributionKind::Ray { address: Some(_), .. } => {
            let advice = Some("remove `address`: the command finds it in `RAY_ADDRESS`");
            findings.add("distribution.address", "choosing the address of a Ray cluster", advice);
        }
        DistributionKind::Spark { conf } => {
            for (key, _) in conf.iter().filter(|(_, value)| value.contains("${{")) {
                let advice = Some("put it into `environment_variables`, and write `${env:NAME}` here");
                findings.add(&format!("distribution.conf.{key}"), "an expression in this place", advice);
            }
        }
        DistributionKind::PyTorch { .. }
        | DistributionKind::Dask
        | DistributionKind::Mpi { .. }
        | DistributionKind::TensorFlow { .. }
        | DistributionKind::Ray { .. } => {}
    }
}

#[cfg(test)]
mod tests;
