//! Warns of jobs that choose GPUs by numbers which do not mean what their authors expect.

use serde_json::Value;

const VARIABLE: &str = "CUDA_VISIBLE_DEVICES";

/// A node translates the job's variable to the run's own GPUs. It cannot do that for one that the command sets.
pub(crate) fn gpu_warning(job: &Value) -> Option<String> {
    let gpus = &job["resources"]["gpus"];
    let gpus =
        gpus.as_f64().or_else(|| gpus.as_str()?.parse().ok()).filter(|gpus| *gpus > 0.0)?.ceil() as u32;
    let mut set = job["command"].as_str()?.split(VARIABLE).skip(1).filter_map(|rest| rest.strip_prefix('='));
    if set.any(|value| {
        value.trim_start_matches(['"', '\'']).starts_with(|letter: char| letter.is_ascii_digit())
    }) {
        return Some(format!(
            "the command sets {VARIABLE} to GPUs of the machine, which other runs may have; remove it, or set it with --env or in \
             `environment_variables`, where the numbers count within the run's own GPUs"
        ));
    }
    let value = &job["environment_variables"][VARIABLE];
    let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let beyond = value
        .split(',')
        .filter_map(|entry| entry.trim().parse::<u32>().ok())
        .find(|number| *number >= gpus)?;
    Some(format!(
        "{VARIABLE} names GPU {beyond}, which the run will not see: the numbers count from 0 within the run's own GPUs, and it \
         asks for {gpus}; remove the variable"
    ))
}
