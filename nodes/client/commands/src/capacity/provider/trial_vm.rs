//! `provider check --vm` rents one VM, or two for an all-reduce, and tests them with a run.

use super::all_reduce;
use crate::capacity::cost::{describe_spent_budget, dollars};
use serde_json::{Value, json};
use std::thread;
use std::time::{Duration, Instant};
use tidegate_api::{PoolView, ProviderFinding, RunState, SubmitRequest};
use tidegate_client::{Client, LogAttempts, RunLogReader, RunOutputStream};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::table::span;
use tidegate_spec::Accelerator;
use tidegate_types::ids::DEFAULT_WORKSPACE;
use tidegate_wire::run_text::{CUDA_FAILED_CODE, CUDA_WORKS};

const POLL: Duration = Duration::from_millis(500);
/// The time limit of the test run in seconds, so that a download that hangs does not keep the VM for ever.
const RUN_SECONDS: u32 = 900;
/// How many of the last lines of a run's output are read.
const LOG_LINES: usize = 200;
/// The package that the test installs: a small one that every mirror has.
const PACKAGE: &str = "packaging";
/// A command that imports the test package, and fails if the package comes from the image and not from the run's
/// environment.
const IMPORT: &str = r#"python -c 'import os, packaging
assert packaging.__file__.startswith(os.environ.get("VIRTUAL_ENV") or os.environ["CONDA_PREFIX"])'"#;

pub(super) fn finding(subject: &str, result: &str, text: String) -> ProviderFinding {
    ProviderFinding { subject: subject.to_owned(), result: result.to_owned(), text }
}

/// Rents and tests a VM of the pool or the size named `wanted`.
///
/// The VM is in a pool of its own, so that it is new and no other run takes it. That pool has no minimum size, so even
/// if this command is interrupted, the VM is released when the run has ended.
pub(super) fn check(
    client: &Client,
    provider: &str,
    wanted: &str,
    with_all_reduce: bool,
) -> Result<Vec<ProviderFinding>, CliError> {
    let workspace = client.workspace().unwrap_or_else(|| DEFAULT_WORKSPACE.to_owned());
    let is_wanted = |pool: &PoolView| {
        pool.workspace == workspace && pool.provider == provider && pool.name.eq_ignore_ascii_case(wanted)
    };
    let original = client.pools()?.items.into_iter().find(is_wanted);
    if with_all_reduce && original.is_none() {
        return Err(CliError::Usage(format!(
            "`--all-reduce` tests the network of a pool, and provider {provider} has no pool {wanted} in this workspace"
        )));
    }
    // Check the original pool's monthly budget, because the temporary copy of the pool would start with nothing spent.
    if let Some(spent) =
        original.as_ref().and_then(|pool| describe_spent_budget(&pool.rental.as_ref()?.spending))
    {
        return Ok(vec![finding("VM", "failed", format!("none was rented: pool {wanted} {spent}"))]);
    }
    let name = format!("check-{provider}-{:04x}", std::process::id() & 0xffff);
    let mut file = match original.clone() {
        Some(pool) => {
            PoolView { name: name.clone(), min_instances: 0, headroom: 0, fallbacks: Vec::new(), ..pool }
                .file()
        }
        None => {
            note(format_args!(
                "provider {provider} has no pool {wanted} in this workspace, so it is taken as a size"
            ));
            json!({"type": "amlcompute", "size": wanted, "tidegate": {"provider": provider}})
        }
    };
    let (count, vms) = if with_all_reduce { (2, "two") } else { (1, "one") };
    file["max_instances"] = count.into();
    // For an all-reduce, the first VM must stay up while it waits for the second.
    file["idle_time_before_scale_down"] = if with_all_reduce { RUN_SECONDS } else { 0 }.into();
    let by_default = client.status()?.preparation.is_some_and(|made| made.conda);
    let with_package =
        original.as_ref().is_some_and(|pool| pool.tidegate["conda"].as_bool().unwrap_or(by_default));

    let pool = client.apply_pool(&name, &file)?;
    let price = pool.rental.as_ref().and_then(|rental| rental.hourly_price);
    let price =
        price.map(|price| format!(" for {} an hour", dollars(price * f64::from(count)))).unwrap_or_default();
    note(format_args!("renting {vms} {}{price}; `tidegate pool delete {name} --force` ends that", pool.size));
    let found = if with_all_reduce {
        all_reduce::measure(client, &pool, with_package)
    } else {
        try_pool(client, &pool, with_package)
    };
    client.delete_pool(&name, true)?;
    let mut found = found?;
    if original.is_some() && !with_package && !with_all_reduce {
        found.push(finding("packages", "warning", "none was tried, because `conda` is turned off".into()));
    }
    note("waiting until the cloud has deleted the VM");
    while client.pools()?.items.iter().any(|known| known.name == name) {
        thread::sleep(POLL);
    }
    Ok(found)
}

fn try_pool(client: &Client, pool: &PoolView, with_package: bool) -> Result<Vec<ProviderFinding>, CliError> {
    let mut job = json!({"compute": pool.name, "limits": {"timeout": RUN_SECONDS}});
    let mut script = vec!["set -ex".to_owned()];
    let mut passed = Vec::new();
    if with_package {
        job["environment"] = json!({"conda_file": {"dependencies": ["python", "pip", {"pip": [PACKAGE]}]}});
        script.push(IMPORT.to_owned());
        passed.push(finding("packages", "ok", format!("the run installed and imported `{PACKAGE}`")));
    }
    if pool.gpus > 0.0 {
        job["resources"] = json!({"gpus": pool.gpus});
        script.push(format!("[ \"$({})\" -ge {} ]", count_devices(pool), pool.gpus));
        passed.push(finding("GPUs", "ok", format!("the run saw {0} of {0}", pool.gpus)));
    }
    let kind = pool.tidegate["accelerator"]["kind"].as_str();
    let tries_cuda = pool.gpus > 0.0 && matches!(kind, None | Some(Accelerator::NVIDIA | Accelerator::MIG));
    if tries_cuda {
        script.push(format!("tidegate check-cuda || [ $? != {CUDA_FAILED_CODE} ]"));
    }
    job["command"] = script.join("\n").into();
    let started = Instant::now();
    let (run, failure) = run_on(client, &pool.name, job)?;
    if let Some(failure) = failure {
        return Ok(vec![finding("VM", "failed", failure)]);
    }
    if tries_cuda {
        passed.push(if read_output(client, &run)?.lines().any(|line| line == CUDA_WORKS) {
            finding("CUDA", "ok", "the run called cuInit".into())
        } else {
            finding("CUDA", "warning", format!("it was not tried; see `tidegate run logs {run}`"))
        });
    }
    let took = span(started.elapsed().as_secs_f64());
    passed.insert(0, finding("VM", "ok", format!("it joined and ran a command within {took}")));
    Ok(passed)
}

/// Returns the end of what a run has printed.
pub(super) fn read_output(client: &Client, run: &str) -> Result<String, CliError> {
    let mut log = Vec::new();
    let mut reader = RunLogReader::new(client, (run, None), LogAttempts::Latest, RunOutputStream::Stdout);
    reader.read_present(Some(LOG_LINES), |_, chunk| {
        log.extend(chunk);
        Ok::<_, CliError>(())
    })?;
    Ok(String::from_utf8_lossy(&log).into_owned())
}

/// Returns a shell command that prints how many devices a run in `pool` sees.
fn count_devices(pool: &PoolView) -> &'static str {
    match pool.tidegate["accelerator"]["kind"].as_str() {
        None | Some(Accelerator::NVIDIA | Accelerator::AMD) => {
            "if [ -e /dev/kfd ]; then ls /dev/dri | grep -c renderD; else nvidia-smi -L | grep -c ^GPU; fi"
        }
        Some(Accelerator::MIG) => "nvidia-smi -L | grep -c MIG-",
        Some(_) => r#"echo "$TIDEGATE_DEVICES" | tr , '\n' | grep -c ."#,
    }
}

/// Submits `job` and waits for its end. Returns the name of its run, and the reason if the run did not complete.
pub(super) fn run_on(client: &Client, pool: &str, job: Value) -> Result<(String, Option<String>), CliError> {
    let run = client
        .submit(&SubmitRequest { name: None, job, count: None, experiment: None, workspace: None })?
        .name;
    let failure = await_run(client, pool, &run)?;
    Ok((run, failure))
}

fn await_run(client: &Client, pool: &str, run: &str) -> Result<Option<String>, CliError> {
    loop {
        thread::sleep(POLL);
        let view = client.pool(pool)?;
        let state = client.run_status(run)?.state;
        if state == RunState::Completed {
            return Ok(None);
        }
        if state.is_over() {
            let result = client.run(run, None)?.summary.result.unwrap_or_else(|| state.to_string());
            return Ok(Some(format!(
                "it joined, but its run did not complete: {result}; see `tidegate run logs {run}`"
            )));
        }
        // Stop at the first failure, or the pool would keep renting VMs that fail in the same way.
        if view.last_failure.is_some() {
            return Ok(view.last_failure);
        }
        // If no node exists or is starting, the run would wait forever, so report why it waits.
        if state == RunState::Queued && view.nodes.coming + view.nodes.idle + view.nodes.running == 0 {
            let reasons = client.wait_reasons(run)?.advice.reasons;
            let reasons: Vec<String> = reasons.into_iter().map(|reason| reason.text).collect();
            return Ok(Some(reasons.join("; ")));
        }
    }
}
