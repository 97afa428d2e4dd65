//! Reads the `SBATCH_*` variables, with which a shell profile gives every job an account or a partition.

use crate::commands::slurm_tools::is_strict;
use crate::output::note;
use tidegate_os::env_vars::TIDEGATE_SLURM_DEFAULTS;
use tidegate_spec::SlurmOption;

const PREFIX: &str = "SBATCH_";
/// The variables that can be obeyed, without their prefix, each with its option.
const OPTIONS: [(&str, &str); 14] = [
    ("ACCOUNT", "account"),
    ("CONSTRAINT", "constraint"),
    ("ERROR", "error"),
    ("EXPORT", "export"),
    ("GPUS", "gpus"),
    ("GRES", "gres"),
    ("JOB_NAME", "job-name"),
    ("MEM_PER_CPU", "mem-per-cpu"),
    ("MEM_PER_NODE", "mem"),
    ("OUTPUT", "output"),
    ("PARTITION", "partition"),
    ("QOS", "qos"),
    ("RESERVATION", "reservation"),
    ("TIMELIMIT", "time"),
];

#[derive(Debug, PartialEq, thiserror::Error)]
#[error("${variable} has no effect here; {advice}")]
struct IgnoredVariable {
    variable: String,
    advice: String,
}

/// Returns the options that this process's variables set, and warns of the variables that have no effect.
pub(super) fn read_options() -> Vec<SlurmOption> {
    let mut options = Vec::new();
    for (name, value) in std::env::vars_os() {
        match translate(&name.to_string_lossy(), &value.to_string_lossy(), is_strict()) {
            Ok(option) => options.extend(option),
            Err(ignored) => note(format!("warning: {ignored}")),
        }
    }
    options
}

/// Returns the option that a variable sets, or why it has no effect. Earlier releases ignored all of these variables, so
/// they only count with `is_obeyed`.
fn translate(variable: &str, value: &str, is_obeyed: bool) -> Result<Option<SlurmOption>, IgnoredVariable> {
    let Some(suffix) = variable.strip_prefix(PREFIX) else { return Ok(None) };
    let advice = match OPTIONS.iter().find(|(known, _)| *known == suffix) {
        Some(&(_, name)) if is_obeyed => {
            return Ok((!value.is_empty()).then(|| SlurmOption { name, value: value.to_owned() }));
        }
        Some((_, name)) => format!("give --{name}, or set {TIDEGATE_SLURM_DEFAULTS}=2"),
        None => "give the option itself".to_owned(),
    };
    Err(IgnoredVariable { variable: variable.to_owned(), advice })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sbatch_variables_set_options_or_get_a_warning() {
        let time = SlurmOption { name: "time", value: "5".to_owned() };
        assert_eq!(translate("SBATCH_TIMELIMIT", "5", true), Ok(Some(time)));
        assert!(translate("SBATCH_TIMELIMIT", "5", false).unwrap_err().to_string().contains("--time"));
        assert!(translate("SBATCH_WCKEY", "a", true).unwrap_err().to_string().contains("no effect"));
        assert_eq!(translate("PATH", "/bin", true), Ok(None));
    }
}
