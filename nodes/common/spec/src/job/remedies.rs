//! Derives remedies from the last lines of a failed run, and from how the run differs from the shell that submitted it.

use super::shell_record::ShellRecord;
use crate::{CommandJob, is_logged_address};
use serde_json::Value;
use tidegate_wire::run_text::HOST_PROGRAMS;

/// What may repair a submission.
#[derive(Debug, Default)]
pub struct SubmissionRemedies {
    /// A sentence for each difference that may explain the failure. They can quote the log.
    pub lines: Vec<String>,
    /// Whether the command needs packages, and the job has no environment that installs any.
    pub lacks_packages: bool,
}

/// Returns the remedies for `job`, whose log ends with `log`. `environment` describes that of the failed attempt, and is
/// `None` for a pipeline or sweep.
pub fn suggest_remedies(job: &Value, environment: Option<&str>, log: &str) -> SubmissionRemedies {
    let properties = job["properties"].as_object().into_iter().flatten();
    let properties = properties.map(|(name, value)| (name.clone(), value.as_str().map(str::to_owned)));
    let mut record = ShellRecord::take_from(&mut properties.collect());
    let is_on_host = environment == Some(HOST_PROGRAMS);
    // A copied run inherits the original's shell record, so ignore the recorded environment if the run had its own.
    if environment.is_some() && !is_on_host {
        record.environment = None;
    }

    let job = CommandJob::from_json(job).ok();
    if let Some(earlier) = job.as_ref().and_then(find_unused_predecessor)
        && let Some(remedy) = record.suggest_earlier_run(earlier, log)
    {
        return SubmissionRemedies { lines: vec![remedy], lacks_packages: false };
    }

    let mut lines = record.explain_failure(log);
    if [r"\r'", r"\r’", "^M: bad interpreter"].iter().any(|sign| log.contains(sign))
        && !log.contains("Traceback")
    {
        lines.push("a script seems to have Windows line endings (CRLF); save it with LF".to_owned());
    }
    let misses_module = log.contains("ModuleNotFoundError");
    if misses_module && !is_on_host {
        lines.extend(job.as_ref().and_then(suggest_extras));
    }

    // If the submitting shell had no active environment either, only the log reveals that packages are missing.
    let lacks_packages = misses_module && is_on_host && record.environment.is_none();
    SubmissionRemedies { lines, lacks_packages }
}

/// Returns the last run that `job` waits for, unless the job has the files of some run.
fn find_unused_predecessor(job: &CommandJob) -> Option<&str> {
    let pins = job.pins.models.values().chain(job.pins.data.values());
    let has_files = pins.filter_map(super::AssetPin::as_address).any(is_logged_address);
    job.tidegate.after.last().filter(|_| !has_files).map(|after| after.run.as_str())
}

/// Returns a hint that names the extras and groups of the job's project that were not selected.
fn suggest_extras(job: &CommandJob) -> Option<String> {
    let project = job.environment.definition()?.project.as_ref()?;
    if project.package.is_some() {
        let hint = "if the module is in another member of the workspace, submit from the workspace's root with \
                    `--environment MEMBER/pyproject.toml`; add `[NAME]` to that for an extra or a group";
        return Some(hint.to_owned());
    }
    let whole: toml::Table = project.pyproject.parse().ok()?;
    let tables = [
        whole.get("project").and_then(|keys| keys.get("optional-dependencies")),
        whole.get("dependency-groups"),
    ];
    let mut selected: Vec<String> = project.extras.iter().chain(&project.groups).cloned().collect();
    let names = tables.into_iter().flatten().filter_map(toml::Value::as_table).flat_map(toml::Table::keys);
    let others: Vec<String> = names
        .map(|name| name.to_lowercase().replace(['_', '.'], "-"))
        .filter(|name| !selected.contains(name))
        .collect();
    selected.push(others.first()?.clone());
    let hint = format!(
        "the module may be in one of the project's extras or groups ({}); select them as in `--environment 'pyproject.toml[{}]'`",
        others.join(", "),
        selected.join(",")
    );
    Some(hint)
}
