//! Warns about a script that relies on something for which Tidegate keeps its own default in place of Slurm's.
//!
//! Each warning depends on the script's text or options, so most submissions print none.

use serde_json::Value;
use tidegate_console::output::note;
use tidegate_os::env_vars::{CUDA_VISIBLE_DEVICES, TMPDIR};

/// Prints the warnings about the script `text` and its converted `job`. `exports_all` tells whether `--export` has `ALL`.
pub(super) fn warn(text: &str, job: &Value, exports_all: bool) {
    for warning in list_warnings(text, job, exports_all) {
        note(format_args!("warning: {warning}"));
    }
}

/// Warns if the value of `--nodes` is a range, of which Slurm allocates as many nodes as it can.
pub(super) fn warn_about_node_range(nodes: Option<&str>) {
    if let Some((min, max)) = nodes.and_then(|range| range.split_once('-'))
        && min != max
    {
        note(format_args!(
            "warning: --nodes={min}-{max} gets only the minimum, where Slurm may give more; for the maximum, use --nodes={max}"
        ));
    }
}

fn list_warnings(text: &str, job: &Value, exports_all: bool) -> Vec<String> {
    let lines = || text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let has = |part: &str| lines().any(|line| line.contains(part));
    let inherits = |name: &str| {
        (has(&format!("${name}")) || has(&format!("${{{name}")))
            && !has(&format!("{name}="))
            && job["environment_variables"][name].is_null()
    };
    let mut warnings = Vec::from_iter(describe_even_spread(job));
    if inherits(TMPDIR) {
        warnings.push(format!(
            "${TMPDIR} is the job's own directory, and not /tmp; for /tmp, add --export=ALL,{TMPDIR}=/tmp"
        ));
    }
    let has_gpus = !job["resources"]["gpus"].is_null() || job["tidegate"]["slurm"]["exclusive"] == true;
    if !has_gpus && inherits(CUDA_VISIBLE_DEVICES) {
        warnings.push(format!(
            "the job asks for no GPU, so ${CUDA_VISIBLE_DEVICES} can be empty where Slurm leaves it unset; for a GPU, add \
             --gres=gpu:1"
        ));
    }
    if !exports_all && has("srun ") && !has("--export") && !has("SLURM_EXPORT_ENV") {
        warnings.push(
            "Slurm would apply --export to `srun` too, but here tasks get the script's PATH and other variables; to limit \
             them, give `srun` its own --export"
                .to_owned(),
        );
    }
    warnings
}

/// Returns a warning if the job leaves open how many tasks each node gets. Slurm then fills the first nodes.
fn describe_even_spread(job: &Value) -> Option<String> {
    let slurm = &job["tidegate"]["slurm"];
    let (nodes, tasks) = (job["resources"]["instance_count"].as_u64()?, slurm["ntasks"].as_u64()?);
    // No warning is needed if tasks are tied to GPUs, or with `--exclusive`, where Slurm also spreads them evenly.
    let is_decided = !slurm["ntasks_per_node"].is_null()
        || !slurm["gpus_per_task"].is_null()
        || !job["environment_variables"]["SLURM_NTASKS_PER_GPU"].is_null()
        || slurm["exclusive"] == true;
    (nodes > 1 && tasks > nodes && !is_decided).then(|| {
        format!(
            "the {tasks} tasks are spread evenly over {nodes} nodes, but Slurm may put more on the first; \
             --ntasks-per-node={} means the same in both",
            tasks.div_ceil(nodes)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_spec::SbatchCall;

    #[test]
    fn sbatch_warns_only_about_slurm_differences_that_affect_the_script() {
        for (options, line, expected) in [
            ("-N2 -n2", "srun python train.py # plain", None),
            ("-N2 -n5", "true", Some("--ntasks-per-node=3")),
            ("-N2 -n4 --ntasks-per-node=2", "true", None),
            ("-N2 -n4 --gpus-per-task=1", "true", None),
            ("-n4", "cp data ${TMPDIR}", Some("own directory")),
            ("--export=ALL,TMPDIR=/tmp", "cp data $TMPDIR", None),
            ("-n1", "# cp data $TMPDIR", None),
            ("-n1", "echo $CUDA_VISIBLE_DEVICES", Some("no GPU")),
            ("-G1", "echo $CUDA_VISIBLE_DEVICES", None),
            ("--export=NONE", "srun python train.py", Some("its own --export")),
            ("--export=NONE", "srun --export=ALL python train.py", None),
        ] {
            let text = format!("#!/bin/bash\n#SBATCH {options}\n{line}\n");
            let job = SbatchCall::default().convert_text(&text, "job.sh").unwrap().keys;
            let warnings = list_warnings(&text, &job, !options.contains("NONE"));
            assert_eq!(warnings.len(), expected.iter().count(), "{text}{warnings:?}");
            assert!(expected.is_none_or(|part| warnings[0].contains(part)), "{warnings:?}");
        }
    }
}
