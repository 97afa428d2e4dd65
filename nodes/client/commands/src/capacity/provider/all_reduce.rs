//! `provider check --all-reduce` measures the network between two VMs with PyTorch.

use super::trial_vm::{finding, read_output, run_on};
use serde::Deserialize;
use serde_json::json;
use tidegate_api::{PoolView, ProviderFinding};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_spec::shell::quoted;

const PROGRAM: &str = include_str!("all_reduce.py");
/// The prefix of the line with the program's result in its output.
const RESULT_PREFIX: &str = "all-reduce: ";
const RUN_SECONDS: u32 = 1800;

#[derive(Deserialize)]
struct AllReduceResult {
    ranks: u32,
    bytes: u64,
    seconds: f64,
    /// NCCL's name for the network that it has chosen, such as `IB` or `Socket`. Empty if NCCL has not reported one.
    network: String,
}

/// Runs an all-reduce over all GPUs of two VMs. Without `installs_torch`, the image must have PyTorch.
pub(super) fn measure(
    client: &Client,
    pool: &PoolView,
    installs_torch: bool,
) -> Result<Vec<ProviderFinding>, CliError> {
    let has_gpus = pool.gpus >= 1.0;
    let mut job = json!({
        "command": format!("python3 -c {} {}", quoted(PROGRAM), if has_gpus { "nccl" } else { "gloo" }),
        "compute": pool.name,
        "limits": {"timeout": RUN_SECONDS},
        "resources": {"instance_count": 2},
        "distribution": {"type": "pytorch", "process_count_per_instance": (pool.gpus as u32).max(1)},
    });
    if has_gpus {
        job["resources"]["gpus"] = pool.gpus.into();
    }
    if installs_torch {
        job["environment"] =
            json!({"conda_file": {"dependencies": ["python", "pip", {"pip": ["torch", "numpy"]}]}});
    }
    let (run, failure) = run_on(client, &pool.name, job)?;
    if let Some(failure) = failure {
        return Ok(vec![finding("VMs", "failed", failure)]);
    }
    let log = read_output(client, &run)?;
    let result = log.lines().find_map(|line| serde_json::from_str(line.split_once(RESULT_PREFIX)?.1).ok());
    let measured = match result {
        Some(result) => judge(&result, has_gpus && pool.tidegate["fast_network"] == true, &run),
        None => {
            finding("all-reduce", "failed", format!("it printed no result; see `tidegate run logs {run}`"))
        }
    };
    Ok(vec![finding("VMs", "ok", "both joined and ran a distributed run".into()), measured])
}

fn judge(result: &AllReduceResult, expects_fast_network: bool, run: &str) -> ProviderFinding {
    let AllReduceResult { ranks, bytes, seconds, network } = result;
    // Compute the bus bandwidth as nccl-tests defines it, which is comparable with the link speed.
    let share = 2.0 * (f64::from(*ranks) - 1.0) / f64::from(*ranks);
    let bandwidth = *bytes as f64 / seconds * share / 1e9;
    let over = if network.is_empty() { String::new() } else { format!(" over {network}") };
    let text =
        format!("{bandwidth:.2} GB/s of bus bandwidth{over}, with {ranks} ranks and {} MiB", bytes >> 20);
    let (verdict, advice) = match network.as_str() {
        "Socket" if expects_fast_network => (
            "failed",
            "; NCCL has fallen back to TCP, so give the pool an image with the network's driver and NCCL plugin",
        ),
        "" if expects_fast_network => ("warning", "; NCCL did not say which network it used"),
        _ => return finding("all-reduce", "ok", text),
    };
    finding("all-reduce", verdict, format!("{text}{advice}; see `tidegate run logs {run}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_reduce_over_tcp_fails_only_if_the_pool_requires_a_fast_network() {
        let result = AllReduceResult { ranks: 16, bytes: 1 << 30, seconds: 0.5, network: "Socket".into() };
        let plain = judge(&result, false, "r");
        assert_eq!(plain.text, "4.03 GB/s of bus bandwidth over Socket, with 16 ranks and 1024 MiB");
        assert_eq!([plain.result, judge(&result, true, "r").result], ["ok", "failed"]);
    }
}
