//! Reads the options of `sbatch` and `srun`, as `getopt_long` does.

use crate::diagnostics::suggestion::nearest;

/// The options that need a value. A letter after `/` is the short form.
const WITH_VALUE: &str = "account/A acctg-freq array/a batch bb bbf begin/b chdir/D cluster-constraint clusters/M comment \
    constraint/C container container-image container-mounts core-spec/S cores-per-socket cpu-bind cpu_bind cpu-freq cpus-per-gpu \
    cpus-per-task/c deadline delay-boot dependency/d distribution/m epilog error/e exclude/x export export-file extra \
    extra-node-info/B gid gpu-bind gpu-freq gpus/G gpus-per-node gpus-per-socket gpus-per-task gres gres-flags het-group hint \
    input/i job-name/J jobid kill-on-invalid-dep licenses/L mail-type mail-user mcs-label mem mem-bind mem-per-cpu mem-per-gpu \
    mincpus mpi network nodefile/F nodelist/w nodes/N ntasks/n ntasks-per-core ntasks-per-gpu ntasks-per-node ntasks-per-socket \
    open-mode output/o partition/p prefer priority profile prolog qos/q relative/r reservation signal sockets-per-node switches \
    task-epilog task-prolog tasks-per-node thread-spec threads-per-core time/t time-min tmp tres-per-task uid wait-all-nodes wckey \
    workdir wrap accel-bind mem_bind tres-bind";
/// The options that have a value only if it is attached, as in `--nice=5`.
const MAYBE_WITH_VALUE: &str = "bcast exclusive get-user-env kill-on-bad-exit/K nice no-kill/k propagate";
const WITHOUT_VALUE: &str = "contiguous exact external-launcher hold/H ignore-pbs label/l multi-prog no-requeue no-shell overcommit/O \
    overlap oversubscribe/s parsable preserve-env/E pty quiet/Q quit-on-interrupt reboot requeue spread-job test-only unbuffered/u use-min-nodes \
    verbose/v whole";

/// The ways to ask for memory, of which a job may use only one.
pub const SLURM_MEMORY_OPTIONS: [&str; 3] = ["mem", "mem-per-cpu", "mem-per-gpu"];

/// A parsed option of `sbatch` or `srun`, with its full name, without the leading dashes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlurmOption {
    pub name: &'static str,
    /// The option's value, or empty if it has none.
    pub value: String,
}

/// An error for an option that Slurm would refuse too.
#[derive(Debug, thiserror::Error)]
pub enum SlurmOptionError {
    #[error("unknown or ambiguous option `{option}`{}", nearest.as_ref().map(|name| format!("; did you mean `--{name}`?")).unwrap_or_default())]
    Unknown { option: String, nearest: Option<String> },
    #[error("--{0} needs a value")]
    NoValue(&'static str),
    #[error("--{}: expected {expected}, found `{}`", option.name, option.value)]
    Invalid { option: SlurmOption, expected: &'static str },
    #[error("--begin: {0}")]
    Begin(#[from] crate::values::local_time::LocalTimeError),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OptionValue {
    Required,
    Attached,
    Never,
}

/// Parses the options at the start of `args`, and returns them with the remaining arguments. `--wait` has a value only
/// for `srun`.
///
/// # Errors
/// An option is unknown or lacks its value.
pub fn parse_slurm_options(
    mut args: &[String],
    is_srun: bool,
) -> Result<(Vec<SlurmOption>, &[String]), SlurmOptionError> {
    let mut options = Vec::new();
    while let [arg, rest @ ..] = args
        && let Some(mut chars) = arg.strip_prefix('-').filter(|chars| !chars.is_empty())
    {
        args = rest;
        if chars == "-" {
            break;
        }
        while let Some(c) = chars.chars().next() {
            let (written, after) = match c {
                '-' => chars.split_once('=').unwrap_or((chars, "")),
                _ => chars.split_at(c.len_utf8()),
            };
            let (name, takes) = find(written, is_srun)?;
            let mut value = after;
            chars = "";
            if takes == OptionValue::Never && c != '-' {
                value = "";
                chars = after;
            } else if takes == OptionValue::Required && after.is_empty() && !arg.ends_with('=') {
                let (next, rest) = args.split_first().ok_or(SlurmOptionError::NoValue(name))?;
                value = next.as_str();
                args = rest;
            }
            let name = match name {
                "tasks-per-node" => "ntasks-per-node",
                "workdir" => "chdir",
                name => name,
            };
            options.push(SlurmOption { name, value: value.to_owned() });
        }
    }
    Ok((options, args))
}

/// Looks up an option, and returns its full name and whether it takes a value. `written` is a letter, or a dash and a
/// unique prefix of a name.
fn find(written: &str, is_srun: bool) -> Result<(&'static str, OptionValue), SlurmOptionError> {
    let lists = [
        (WITH_VALUE, OptionValue::Required),
        (MAYBE_WITH_VALUE, OptionValue::Attached),
        (WITHOUT_VALUE, OptionValue::Never),
        ("wait/W", if is_srun { OptionValue::Required } else { OptionValue::Never }),
    ];
    let all = lists
        .into_iter()
        .flat_map(|(list, takes)| {
            list.split(' ').map(move |entry| (entry.split_once('/').unwrap_or((entry, "")), takes))
        })
        .filter(|((name, _), _)| is_srun || !["jobid", "no-shell", "quit-on-interrupt"].contains(name));
    let long = written.strip_prefix('-');
    let exact = all.clone().find(|((name, short), _)| Some(*name) == long || *short == written);
    let mut candidates = all.clone().filter(|((name, _), _)| long.is_some_and(|long| name.starts_with(long)));
    let found = exact.or(candidates.next().filter(|_| candidates.next().is_none()));
    found.map(|((name, _), takes)| (name, takes)).ok_or_else(|| SlurmOptionError::Unknown {
        option: format!("-{written}"),
        nearest: long.and_then(|long| nearest(long, all.map(|((name, _), _)| name))).map(str::to_owned),
    })
}
