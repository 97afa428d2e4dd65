//! Reads the `SBATCH_*` variables, with which a shell profile gives every job an account or a partition.

use tidegate_spec::{SLURM_MEMORY_OPTIONS, SbatchCall, SlurmOption, SpecError};

const PREFIX: &str = "SBATCH_";
/// The options whose variable has their name, in capitals and with underscores.
const WITH_VALUE: &str = "account acctg-freq batch cluster-constraint clusters constraint container core-spec cpus-per-gpu \
    delay-boot distribution error export gpu-bind gpu-freq gpus gpus-per-node gpus-per-socket gpus-per-task gres gres-flags hint \
    input job-name mem-bind mem-per-cpu mem-per-gpu network open-mode output partition profile qos reservation signal \
    thread-spec threads-per-core tres-per-task wckey";
/// The same for the options that need no value.
const FLAGS: &str =
    "exclusive get-user-env ignore-pbs no-kill no-requeue overcommit requeue spread-job use-min-nodes wait";
/// The other variables, each with its option.
const RENAMED: [(&str, &str); 6] = [
    ("array-inx", "array"),
    ("burst-buffer", "bb"),
    ("cpu-freq-req", "cpu-freq"),
    ("mem-per-node", "mem"),
    ("req-switch", "switches"),
    ("timelimit", "time"),
];

/// Adds the options that this process's variables set. As in Slurm, they override the `script`, but not the command line.
pub(super) fn add_options(call: &mut SbatchCall, script: &str) -> Result<(), SpecError> {
    let mut options = Vec::from_iter(
        std::env::vars_os().filter_map(|(name, value)| translate(name.to_str()?, &value.to_string_lossy())),
    );

    // One way to ask for memory replaces the variables of the others, even if it is in the script.
    for name in SLURM_MEMORY_OPTIONS {
        if call.find_option(script, name)?.is_some() {
            options.retain(|option| option.name == name || !SLURM_MEMORY_OPTIONS.contains(&option.name));
        }
    }
    call.options.splice(..0, options);
    Ok(())
}

/// Returns the option that a variable sets. As in Slurm, a variable with any other name means nothing.
fn translate(variable: &str, value: &str) -> Option<SlurmOption> {
    let written = variable.strip_prefix(PREFIX)?.to_lowercase().replace('_', "-");
    if let Some(name) = FLAGS.split(' ').find(|name| *name == written) {
        let is_off = ["0", "no", "off"].contains(&value);
        return (!is_off).then(|| SlurmOption { name, value: value.to_owned() });
    }

    let mut names = WITH_VALUE.split(' ').map(|name| (name, name)).chain(RENAMED);
    let (_, name) = names.find(|(known, _)| *known == written)?;
    (!value.is_empty()).then(|| SlurmOption { name, value: value.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sbatch_variables_set_options() {
        for (variable, value, option) in [
            ("SBATCH_TIMELIMIT", "5", Some("time")),
            ("SBATCH_GPUS_PER_NODE", "2", Some("gpus-per-node")),
            ("SBATCH_GPUS", "", None),
            ("SBATCH_NO_REQUEUE", "", Some("no-requeue")),
            ("SBATCH_WAIT", "0", None),
            ("SBATCH_SCRIPT", "job.sh", None),
            ("PATH", "/bin", None),
        ] {
            assert_eq!(translate(variable, value).map(|option| option.name), option, "{variable}");
        }
    }
}
