//! Reads a Python project: its `pyproject.toml`, with the `uv.lock` beside it if there is one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use toml::{Table, Value};

use super::requirements::{RELATIVE_INDEX, is_relative};
use super::{InlineEnvironment, PythonProject};
use crate::diagnostics::error::{ErrorLocation, SpecError, SpecProblem};
use crate::reader::load::read_source;
use crate::reader::source::SourceText;

/// The advice for a project whose packages only `uv` can determine.
const LOCK: &str = "run `uv lock` beside it, and submit again";

/// The other files that `uv` reads in a project's folder.
const FURTHER_FILES: [&str; 2] = [".python-version", "uv.toml"];

/// Reads the Python project in `folder` as an environment.
pub(super) fn read(folder: &Path) -> Result<InlineEnvironment, SpecError> {
    let project = read_source(&folder.join("pyproject.toml"))?;
    let table = parse_table(&project)?;
    let dependencies = table.get("project").and_then(|project| project.get("dependencies")?.as_array());
    if dependencies.is_none() && table.get("tool").is_some_and(|tool| tool.get("poetry").is_some()) {
        let what = "its packages are in Poetry's own table; run `poetry export -o requirements.txt`, and name that file";
        return Err(refuse(&project, what.to_owned()));
    }
    let mut files = BTreeMap::new();
    let lock = folder.join("uv.lock");
    // Check the indexes only without a lock file, because a lock file records each package's URL.
    if !lock.exists() {
        check_indexes(&project, table.get("tool").and_then(|tool| tool.get("uv")?.as_table()))?;
    }
    for name in FURTHER_FILES.into_iter().filter(|name| folder.join(name).exists()) {
        let source = read_source(&folder.join(name))?;
        if name == "uv.toml" && !lock.exists() {
            check_indexes(&source, Some(&parse_table(&source)?))?;
        }
        files.insert(name.to_owned(), source.text.clone());
    }
    let with_lock = |lock: String| {
        let project = Some(PythonProject { pyproject: project.text.clone(), lock });
        InlineEnvironment { project, files, ..InlineEnvironment::default() }
    };
    if !lock.exists() {
        return check_unlocked(&project, &table).map(|()| with_lock(String::new()));
    }
    let lock = read_source(&lock)?;
    check_sources(&lock)?;
    let locked = parse_table(&lock)?;
    if let Some(line) =
        dependencies.into_iter().flatten().filter_map(Value::as_str).find(|line| !is_locked(line, &locked))
    {
        return Err(refuse(&project, format!("`{line}` is not in uv.lock, which is older; {LOCK}")));
    }
    Ok(with_lock(lock.text.clone()))
}

/// Returns `true` if `lock` was made for `dependency`, judging by its name and plain version limits. Nodes install the
/// lock file without checking with an index whether it still fits.
fn is_locked(dependency: &str, lock: &Table) -> bool {
    let plain = |name: &str| name.to_lowercase().replace(['_', '.'], "-");
    // Normalize versions, because uv compares them numerically: 2023.07.0 equals 2023.7.
    let limit = |text: &str| {
        let (operator, version) = text.split_at(text.find(|c: char| c.is_ascii_digit()).unwrap_or(0));
        let numbers: Vec<&str> = version.split('.').map(|number| number.trim_start_matches('0')).collect();
        format!("{operator}{}", numbers.join(".").trim_end_matches('.'))
    };
    let limits = |text: &str| {
        text.replace(' ', "").split(',').filter(|one| !one.is_empty()).map(limit).collect::<BTreeSet<_>>()
    };
    let end = dependency.find(|c: char| !c.is_alphanumeric() && !"-_.".contains(c));
    let (name, rest) = dependency.split_at(end.unwrap_or(dependency.len()));
    let is_plain = rest.chars().all(|c| c.is_ascii_digit() || " .,<>=!~*".contains(c));
    let mut packages = lock.get("package").and_then(Value::as_array).into_iter().flatten();
    let is_project = |package: &&Value| {
        let source = package.get("source").and_then(Value::as_table);
        source.is_some_and(|source| source.values().any(|place| place.as_str() == Some(".")))
    };
    let Some(project) = packages.find(is_project) else { return true };
    let requirements = project.get("metadata").and_then(|metadata| metadata.get("requires-dist")?.as_array());
    requirements.into_iter().flatten().any(|requirement| {
        let text = |key: &str| requirement.get(key).and_then(Value::as_str).unwrap_or_default();
        // The lock file has no version specifier for a package from git, a URL or a path.
        let has_source = ["git", "url", "path"].iter().any(|key| requirement.get(key).is_some());
        plain(text("name")) == plain(name)
            && (!is_plain || has_source || limits(text("specifier")) == limits(rest))
    })
}

/// Returns an error if `lock` has packages in other local folders, which a node does not have. The project itself is
/// installed from the job's `code`.
fn check_sources(lock: &Arc<SourceText>) -> Result<(), SpecError> {
    let lock_table = parse_table(lock)?;
    let packages = lock_table.get("package").and_then(Value::as_array).into_iter().flatten();
    for package in packages {
        let Some(source) = package.get("source").and_then(Value::as_table) else { continue };
        let local = ["editable", "virtual", "directory", "path"].iter().find_map(|key| source.get(*key));
        if let Some(index) = source.get("registry").and_then(Value::as_str).filter(|at| is_relative(at)) {
            return Err(refuse(lock, format!("`{index}` {RELATIVE_INDEX}; then {LOCK}")));
        }
        let Some(place) = local.and_then(Value::as_str).filter(|place| *place != ".") else {
            continue;
        };
        let name = package.get("name").and_then(Value::as_str).unwrap_or_default();
        return Err(refuse(
            lock,
            format!(
                "the package `{name}` is in `{place}`, which a node does not have; submit its files with the job's `code`, and \
                 remove it from the project's dependencies"
            ),
        ));
    }
    Ok(())
}

/// Returns an error if the `settings` of `uv` name an index by a relative path, which a node would skip.
pub(super) fn check_indexes(source: &SourceText, settings: Option<&Table>) -> Result<(), SpecError> {
    let named = ["index", "index-url", "extra-index-url", "find-links"]
        .into_iter()
        .filter_map(|key| settings?.get(key));
    let indexes = named.flat_map(|one| one.as_array().map_or(std::slice::from_ref(one), Vec::as_slice));
    let relative =
        indexes.filter_map(|index| index.get("url").unwrap_or(index).as_str()).find(|at| is_relative(at));
    relative.map_or(Ok(()), |index| Err(refuse(source, format!("`{index}` {RELATIVE_INDEX}"))))
}

/// Returns an error if a node cannot lock a project without `uv.lock`, since it does not have the project's other
/// files.
fn check_unlocked(source: &SourceText, whole: &Table) -> Result<(), SpecError> {
    let Some(project) = whole.get("project").and_then(Value::as_table) else {
        return Err(refuse(source, format!("there is no table `project` with `dependencies`; {LOCK}")));
    };
    let is_dynamic = project.get("dynamic").and_then(Value::as_array);
    let is_dynamic =
        is_dynamic.is_some_and(|keys| keys.iter().any(|key| key.as_str() == Some("dependencies")));
    let sources = whole.get("tool").and_then(|tool| tool.get("uv")?.get("sources")?.as_table());
    let mut sources = sources.into_iter().flat_map(Table::values);
    let is_local = |source: &Value| source.get("path").or(source.get("workspace")).is_some();
    if is_dynamic
        || sources.any(|one| is_local(one) || one.as_array().is_some_and(|all| all.iter().any(is_local)))
    {
        return Err(refuse(source, format!("only `uv` can tell what this project needs; {LOCK}")));
    }
    Ok(())
}

pub(super) fn parse_table(source: &Arc<SourceText>) -> Result<Table, SpecError> {
    source.text.parse().map_err(|error: toml::de::Error| {
        let problem = SpecProblem::Malformed { what: error.message().to_owned() };
        match error.span() {
            Some(place) => SpecError::within(source, place, problem),
            None => SpecError::new(problem, ErrorLocation::in_file(&source.name)),
        }
    })
}

pub(super) fn refuse(source: &SourceText, what: String) -> SpecError {
    SpecError::new(SpecProblem::Contradiction { what }, ErrorLocation::in_file(&source.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn project_with_a_stale_lock_file_or_poetry_dependencies_is_refused() {
        let lock = "[[package]]\nname = \"p\"\nsource = { virtual = \".\" }\n\
                    metadata.requires-dist = [{ name = \"a-b\", specifier = \">=1,<3\" }, { name = \"c\", extras = [\"x\"] }]\n";
        for (pyproject, expected) in [
            ("project.dependencies = ['A_b <3.0, >=01', 'c[x]']", "accepted"),
            ("project.dependencies = ['a-b>=1,<3', 'idna']", "`idna` is not in uv.lock"),
            ("project.dependencies = ['a-b>=2']", "run `uv lock`"),
            ("tool.poetry.dependencies.idna = '*'", "poetry export"),
        ] {
            let folder = tempfile::tempdir().unwrap();
            std::fs::write(folder.path().join("pyproject.toml"), pyproject).unwrap();
            std::fs::write(folder.path().join("uv.lock"), lock).unwrap();
            let message =
                read(folder.path()).map_or_else(|error| error.to_string(), |_| "accepted".to_owned());
            assert!(message.contains(expected), "{pyproject}: {message}");
        }
    }
}
