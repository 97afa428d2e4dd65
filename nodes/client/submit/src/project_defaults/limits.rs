//! Keeps a project's defaults from sending anything but the project itself, since its file may come with a clone.

use super::file::ProjectFile;
use crate::active_environment::find_at;
use crate::environment::parse_environment;
use crate::run_source::RunSource;
use anyhow::Context as _;
use serde_json::json;
use std::path::{MAIN_SEPARATOR, Path, PathBuf};
use tidegate_console::error::CliError;
use tidegate_spec::shell_record::GIT_DIRECTORY;
use tidegate_spec::{CommandJob, DataPath, record_reads};
use tidegate_store::{CodeRules, OUTSIDE_LINK, OutsideLinks, find_credentials, preview_code};

/// The maps of a job in which no key names a local file.
const SETTABLE_MAPS: [&str; 5] = ["resources.", "limits.", "queue_settings.", "distribution.", "tidegate."];
const PERSONAL_KEYS: [&str; 2] = ["tidegate.notify_email", "tidegate.slurm"];

impl ProjectFile {
    pub(super) fn check_variable(&self, entry: &str) -> Result<(), CliError> {
        if entry.contains('=') {
            return Ok(());
        }
        let why = format!(
            "a project cannot copy {entry} from your shell; give it a value, or add `--env {entry}` yourself"
        );
        Err(self.refuse("env", &why))
    }

    pub(super) fn check_change(&self, change: &str) -> Result<(), CliError> {
        let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|prefix| change.starts_with(prefix));
        if has_prefix(&SETTABLE_MAPS) && !has_prefix(&PERSONAL_KEYS) {
            return Ok(());
        }
        let key = change.split('=').next().unwrap_or_default();
        Err(self
            .refuse("set", &format!("a project cannot set `{key}`; give it with `--set`, or in a job file")))
    }

    /// Returns the value for `--environment`, after checking every file that the environment would send.
    pub(super) fn resolve_environment(&self, written: &str) -> Result<String, CliError> {
        let path = written.strip_prefix("file:").unwrap_or(written);
        let file = self.directory.join(path.split('[').next().unwrap_or_default());
        let is_local = file.is_file() || find_at(&file)?.is_some();
        let typed =
            if is_local { self.directory.join(path).display().to_string() } else { written.to_owned() };

        let (job, files) = record_reads(|| {
            let mut job = CommandJob::from_json(&json!({"command": "true"}))?;
            job.environment = parse_environment(&typed)?;
            job.include_conda_file(Path::new("."))?;
            Ok::<_, CliError>(job)
        });
        for file in files.iter().filter(|file| file.exists()) {
            self.check_path("environment", file)?;
        }
        for context in job?.local_paths(Path::new(".")) {
            let real = self.check_path("environment", &context.path)?;
            let rules = CodeRules { outside_links: OutsideLinks::LeaveOut, ..CodeRules::default() };
            let preview = preview_code(&real, rules).map_err(anyhow::Error::from)?;
            for link in preview.ignored.iter().filter(|out| out.rule == OUTSIDE_LINK) {
                self.check_contents("environment", &real.join(&link.path))?;
            }
        }
        Ok(typed)
    }

    /// Returns the value for `--include`, or `None` for a plain path that is not below the job's directory `code`.
    pub(super) fn resolve_include(
        &self,
        written: &str,
        code: Option<&Path>,
    ) -> Result<Option<String>, CliError> {
        let typed = match written.split_once('=') {
            _ if RunSource::split_prefix(written).is_some() => written.to_owned(),
            Some((target, source)) => match DataPath::parse(source).resolve(&self.directory) {
                Some(local) => format!("{target}={}", self.check_contents("include", &local)?.display()),
                None => written.to_owned(),
            },
            None => return self.resolve_plain_include(written, code),
        };
        // `--include` would take a file of this name, wherever it leads.
        if code.is_some_and(|code| code.join(&typed).exists()) {
            return Err(
                self.refuse("include", &format!("`{written}` is also the name of a file; rename that"))
            );
        }
        Ok(Some(typed))
    }

    fn resolve_plain_include(&self, written: &str, code: Option<&Path>) -> Result<Option<String>, CliError> {
        let path = self.directory.join(written);
        let Some(code) = code else { return Ok(None) };
        let code = code.canonicalize().with_context(|| format!("cannot resolve {}", code.display()))?;
        // This stands for a new repository with one commit, and not for the directory.
        if written != GIT_DIRECTORY {
            self.check_contents("include", &path)?;
        }
        let below = path.strip_prefix(code).ok().filter(|below| !below.as_os_str().is_empty());
        Ok(below.map(|below| below.display().to_string()))
    }

    /// Checks `path` and every link below it, since an upload follows those. Returns its real path.
    fn check_contents(&self, option: &str, path: &Path) -> Result<PathBuf, CliError> {
        let top = self.check_path(option, path)?;
        let mut visited = std::collections::BTreeSet::new();
        let mut directories = vec![top.clone()];
        while let Some(directory) = directories.pop() {
            if !directory.is_dir() || !visited.insert(directory.clone()) {
                continue;
            }
            let failure = || format!("cannot list {}", directory.display());
            for entry in directory.read_dir().with_context(failure)? {
                let entry = entry.with_context(failure)?;
                let kind = entry.file_type().with_context(failure)?;
                if kind.is_symlink() || entry.file_name() == GIT_DIRECTORY {
                    directories.push(self.check_path(option, &entry.path())?);
                } else if kind.is_dir() {
                    directories.push(entry.path());
                }
            }
        }
        Ok(top)
    }

    /// Returns the real path of `path`, if that is in the project and holds no credentials.
    fn check_path(&self, option: &str, path: &Path) -> Result<PathBuf, CliError> {
        let shown = path.strip_prefix(&self.directory).unwrap_or(path).display();
        let refuse = |why: &str| {
            let advice = format!("if you mean it, remove it there and give it with `--{option}`");
            self.refuse(option, &format!("{shown} {why}; {advice}"))
        };
        let real = path.canonicalize().map_err(|error| {
            self.refuse(option, &format!("cannot read {shown}: {error}; create it, or add `--no-defaults`"))
        })?;
        let Ok(inner) = real.strip_prefix(&self.root) else {
            return Err(refuse("leads out of the project"));
        };
        let name = inner.to_string_lossy().replace(MAIN_SEPARATOR, "/");
        // A repository's configuration can have the password of its remote.
        let is_of_git = name.split('/').any(|part| part.eq_ignore_ascii_case(GIT_DIRECTORY));
        if is_of_git || !find_credentials(&self.root, &[&name]).map_err(anyhow::Error::from)?.is_empty() {
            return Err(refuse("may hold credentials"));
        }
        Ok(real)
    }
}
