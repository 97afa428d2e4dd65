//! The output of `squeue --json`, with the keys and types of Slurm 22.05, whose schema is `openapi/v0.0.38`.

use super::record::SlurmJob;
use serde_json::{Value, json};
use tidegate_client::ClientError;
use tidegate_console::error::CliError;
use tidegate_console::output::print_line;

pub(crate) fn print_jobs(jobs: &[SlurmJob]) -> Result<(), CliError> {
    let jobs = jobs.iter().map(describe_job).collect::<Result<Vec<_>, _>>()?;
    let meta = json!({"plugin": {"type": "openapi/v0.0.38", "name": "Tidegate"}});
    print_line(&format!("{:#}", json!({"meta": meta, "errors": [], "jobs": jobs})))
}

/// Returns a job's ID as a number. A run that was not submitted as a script keeps its name.
fn convert_id(id: &str) -> Value {
    id.parse::<u64>().map_or_else(|_| json!(id), Value::from)
}

/// Describes a job. As in Slurm, an unknown time is 0 and a missing text is empty.
fn describe_job(job: &SlurmJob) -> Result<Value, ClientError> {
    let (details, (code, signal)) = (job.details()?, job.find_exit());
    let values = [
        ("job_id", convert_id(&job.number())),
        ("array_job_id", job.task.as_ref().map_or(json!(0), |task| convert_id(&task.array))),
        ("array_task_id", json!(job.task.as_ref().map(|task| task.index))),
        ("name", json!(job.name())),
        ("user_name", json!(job.summary().owner)),
        ("account", json!(job.find_account()?.unwrap_or_default())),
        ("cluster", json!(job.run.cluster.name())),
        ("partition", json!(job.find_partition()?)),
        ("qos", json!(job.find_qos()?)),
        ("priority", json!(details.priority)),
        ("job_state", json!(job.state()[0])),
        ("state_reason", json!(job.find_reason()?)),
        ("dependency", json!(job.format_dependencies()?.unwrap_or_default())),
        ("exit_code", json!(code * 256 + signal)),
        ("restart_cnt", json!(job.count_restarts()?)),
        ("submit_time", json!(job.submit_time().unwrap_or(0))),
        ("start_time", json!(job.predict_start()?.unwrap_or(0))),
        ("end_time", json!(job.predict_end()?.unwrap_or(0))),
        ("time_limit", json!(job.find_time_limit()?.map(|seconds| seconds.div_ceil(60)))),
        ("nodes", json!(job.format_machines()?)),
        ("batch_host", json!(job.list_machines()?.first().map_or("", String::as_str))),
        ("node_count", json!(job.count_nodes())),
        ("tasks", json!(job.count_tasks()?)),
        ("cpus", json!(job.count_cpus()?)),
        ("memory_per_node", json!(Some(details.need.memory_mib).filter(|mebibytes| *mebibytes > 0))),
        ("tres_per_node", json!(job.format_gpus()?.unwrap_or_default())),
        ("tres_req_str", json!(job.format_resources()?)),
        ("command", json!(job.format_command()?.unwrap_or_default())),
        ("comment", json!(details.description.as_deref().unwrap_or_default())),
        ("current_working_directory", json!(job.find_directory()?)),
        ("standard_output", json!(job.format_output_path(false)?)),
        ("standard_error", json!(job.format_output_path(true)?)),
    ];
    Ok(values.into_iter().collect())
}
