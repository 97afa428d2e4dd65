//! Warns about commands that will not behave as they appear to, because they use unset variables or scripts for other
//! schedulers.

use super::command_line::{file_head, first_variable, is_shell_line, variable_as_text};
use std::path::Path;
use tidegate_console::command_faults::{is_set_or_optional, list_variables};
use tidegate_os::env_vars::{self, PATH, TIDEGATE_ARRAY_INDEX};
use tidegate_spec::{CommandJob, LocalPathRole};

/// The beginnings of the lines with which scripts ask other schedulers for resources.
const DIRECTIVES: [&str; 4] = ["#SBATCH", "#PBS", "#BSUB", "#$ -"];
/// The space-separated variables that a script expects to get from its node, and not from the submitting shell.
const OF_EVERY_RUN: &str = "PATH HOME USER LANG SHELL PWD OLDPWD TMPDIR HOSTNAME CUDA_VISIBLE_DEVICES _";
/// Credentials that libraries read from the environment, so that no command names them.
const LIBRARY_SECRETS: [&str; 2] = [env_vars::HF_TOKEN, env_vars::WANDB_API_KEY];
/// The variables other than credentials that configure the Hugging Face and Weights & Biases libraries.
const LIBRARY_SETTINGS: [&str; 7] = [
    env_vars::HF_HOME,
    env_vars::HF_HUB_CACHE,
    env_vars::HF_ENDPOINT,
    env_vars::WANDB_BASE_URL,
    env_vars::WANDB_ENTITY,
    env_vars::WANDB_PROJECT,
    env_vars::WANDB_MODE,
];
/// The number of leading tokens of a command that are checked for being scripts.
const MAX_SCRIPTS: usize = 20;

/// Returns the warnings about the command of `job`, whose paths are relative to `folder`. `args` are the arguments of a
/// command that was typed on the command line.
pub(crate) fn command_warnings(
    job: &CommandJob,
    folder: &Path,
    args: &[String],
    is_array: bool,
) -> Vec<String> {
    let mut warnings = if is_array { Vec::new() } else { warn_of_array_variables(job) };
    warnings.extend(warn_shell_syntax(args));
    let has_shell = job.shell_variables.is_some();
    if !has_shell && (!args.is_empty() || job.tidegate.slurm.is_some()) {
        warnings.extend(warn_unpassed_vars(job));
    }
    let code = job.local_paths(folder).into_iter().find(|local| local.role == LocalPathRole::Code);
    if let Some(slurm) = &job.tidegate.slurm {
        if job.code.is_some() && (slurm.chdir.is_some() || slurm.output.is_some()) {
            let copy = "the script writes into a copy of this directory, which `tidegate download` fetches; with an absolute \
                        --chdir it works in place";
            warnings.push(copy.to_owned());
        }
        if !has_shell {
            warnings.extend(not_exported(job));
        }
        let has_module = has_shell && std::env::var_os(env_vars::MODULE_FUNCTION).is_some();
        if !has_module && job.command.lines().any(|line| line.trim_start().starts_with("module ")) {
            let modules = "`module` works only on nodes that have Lmod or Environment Modules; elsewhere name the packages with \
                           `tidegate submit --environment`";
            warnings.push(modules.to_owned());
        }
    } else if let Some(code) = code {
        let tokens = job.command.split(|c: char| c.is_whitespace() || "'\";".contains(c));
        warnings
            .extend(tokens.take(MAX_SCRIPTS).filter_map(|token| directives(&code.path.join(token), token)));
    }
    for (name, value) in job.environment_variables.iter().map(|(name, value)| (name, value.to_text())) {
        let is_previous = |part: &&str| *part == format!("${name}") || *part == format!("${{{name}}}");
        let value_without_own =
            value.split(':').filter(|part| !is_previous(part)).collect::<Vec<_>>().join(":");
        if let Some(other) = first_variable(&value_without_own) {
            warnings.push(format!(
                "`{other}` in the variable {name} stays text; set {name} in the command itself"
            ));
        } else if name == PATH && value_without_own == value && !job.environment.is_host() {
            warnings.push(format!(
                "{PATH} replaces that of the run's environment; to add to it, write `--env '{PATH}=FOLDER:${PATH}'`, \
                 in single quotes"
            ));
        }
    }
    warnings
}

/// Returns a warning for each variable of arrays that the command of a single run reads. One command may serve both.
fn warn_of_array_variables(job: &CommandJob) -> Vec<String> {
    let prefix = TIDEGATE_ARRAY_INDEX.trim_end_matches("INDEX");
    let names = list_variables(&job.command).into_iter();
    let unset = names.filter(|name| name.starts_with(prefix) && !is_set_or_optional(job, name));
    let advice = "make the run an array with --count, --array or --each";
    unset.map(|name| format!("the run has no variable {name}, so it is empty; {advice}")).collect()
}

/// Returns a warning for each variable of this shell that a batch script reads but the run does not get. Only
/// `tidegate sbatch` passes on all variables.
fn not_exported(job: &CommandJob) -> Vec<String> {
    let is_missing = |name: &&str| {
        let assigns = |line: &str| {
            let value = line.trim_start().trim_start_matches("export ").strip_prefix(&format!("{name}="));
            value.is_some_and(|value| !value.contains(*name))
        };
        let is_set =
            OF_EVERY_RUN.split(' ').any(|own| own == *name) || job.environment_variables.contains_key(*name);
        !is_set && std::env::var_os(name).is_some() && !job.command.lines().any(assigns)
    };
    let warning = |name| {
        format!(
            "the run does not get ${name} of this shell; pass it with `submit --env {name}` or `sbatch --export=ALL`"
        )
    };
    list_variables(&job.command).into_iter().filter(is_missing).map(warning).collect()
}

/// Returns a warning if variables of well-known libraries are set in this shell but are not passed to the run.
fn warn_unpassed_vars(job: &CommandJob) -> Option<String> {
    let stays_behind = |name: &&str| {
        std::env::var_os(name).is_some_and(|value| !value.is_empty())
            && !job.environment_variables.contains_key(*name)
            && !job.command.contains(&format!("{name}="))
    };
    let names: Vec<&str> = LIBRARY_SECRETS.into_iter().chain(LIBRARY_SETTINGS).filter(stays_behind).collect();
    let option = |name: &&str| {
        if LIBRARY_SECRETS.contains(name) {
            format!("--env '{name}=${{{{secrets.{}}}}}'", name.to_lowercase())
        } else {
            format!("--env {name}")
        }
    };
    let secrets = if LIBRARY_SECRETS.contains(names.first()?) {
        "; `tidegate secret set NAME` stores a secret"
    } else {
        ""
    };
    Some(format!(
        "the job does not take {} from this shell; if the run needs that, submit it with `{}`{secrets}",
        names.join(", "),
        names.iter().map(option).collect::<Vec<_>>().join(" ")
    ))
}

/// Returns a warning if a typed command has an argument that only a shell would interpret, and no shell receives it.
fn warn_shell_syntax(args: &[String]) -> Option<String> {
    let is_shell = |arg: &String| {
        arg.rsplit('/').next().is_some_and(|name| ["sh", "bash", "dash", "zsh"].contains(&name))
    };
    let is_line_option = |arg: &String| arg.starts_with('-') && !arg.starts_with("--") && arg.ends_with('c');
    if args.iter().skip_while(|arg| !is_shell(arg)).any(is_line_option) {
        return None;
    }
    let text = args.iter().skip(usize::from(is_shell_line(args))).find_map(|arg| {
        if ["&&", "||", "|", ">", ">>"].contains(&arg.as_str()) {
            Some(arg.as_str())
        } else {
            variable_as_text(arg)
        }
    })?;
    Some(format!(
        "the program gets `{text}` as text; to have a shell read it, put the whole command into one pair of quotes"
    ))
}

/// Returns a warning if `script` contains directives for another scheduler.
pub(crate) fn directives(script: &Path, name: &str) -> Option<String> {
    let head = file_head(script)?;
    let found = head.lines().find_map(|line| DIRECTIVES.iter().find(|begin| line.starts_with(**begin)))?;
    if *found == "#SBATCH" {
        return Some(format!(
            "the `#SBATCH` lines of {name} have no effect in a command; they have with `tidegate sbatch {name}`"
        ));
    }
    Some(format!(
        "the `{}` lines of {name} have no effect. Give them as options of `tidegate submit`: --pool, --time, --array, --nodes, \
         --cpus, --memory, --gpus. An element of an array finds its index in {TIDEGATE_ARRAY_INDEX}",
        found.trim_end_matches([' ', '-'])
    ))
}
