//! Reads an environment from a file: a definition as in Azure ML, a conda file, a list of Python packages, a project, a
//! script with inline dependencies, or a Dockerfile.

use std::path::Path;
use std::sync::Arc;

use super::{Build, InlineEnvironment, conda, project, requirements, script};
use crate::addresses::data_path::DataPath;
use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::reader::fields::{Field, Fields};
use crate::reader::load::read_source;
use crate::reader::source::SourceText;
use crate::reader::tree::{Value, parse_yaml};

/// Reads the definition of an environment from the file at `path`. Its relative paths stay relative to the file's
/// folder.
///
/// # Errors
/// When the file cannot be read or describes no environment. The error has its position.
pub fn read_environment(path: &Path) -> Result<InlineEnvironment, SpecError> {
    let (path, selected) = project::split_selection(path);
    read(&read_source(path)?, path, Path::new(""), &selected)
}

/// Reads the file that a job's `environment` names. Relative paths in it become relative to the job's folder.
pub(super) fn read_for_job(
    field: &Field<'_>,
    path: &Path,
    folder: Option<&Path>,
) -> Result<InlineEnvironment, SpecError> {
    let Some(folder) = folder else {
        return Err(field
            .invalid("an environment without a `file:` reference, because a request body has no directory"));
    };
    let (path, selected) = project::split_selection(path);
    let whole = folder.join(path);
    let source = read_source(&whole).map_err(|error| {
        let what = format!("the environment file `{}` {}", path.display(), error.problem());
        field.error(SpecProblem::LocalPath { what })
    })?;
    read(&source, &whole, path.parent().unwrap_or(Path::new("")), &selected)
}

/// Reads an environment from `source`, the text of the file at `path`. `folder` is prepended to its relative paths.
/// `selected` has the extras and groups of a project.
fn read(
    source: &Arc<SourceText>,
    path: &Path,
    folder: &Path,
    selected: &[&str],
) -> Result<InlineEnvironment, SpecError> {
    let beside = path.parent().unwrap_or(Path::new(""));
    match path.file_name().and_then(|name| name.to_str()) {
        Some("pyproject.toml" | "uv.lock") => return project::read(beside, selected),
        Some(name) if name.starts_with("Dockerfile") || name.starts_with("Containerfile") => {
            let path = Some(DataPath::parse(".").rebase(folder));
            let build = Some(Build { path, dockerfile_path: Some(name.to_owned()) });
            return Ok(InlineEnvironment { build, ..InlineEnvironment::default() });
        }
        Some(name) if name.ends_with(".py") || script::has_metadata(source) => return script::read(source),
        Some(name) if is_list(&name.to_lowercase()) => return requirements::read(source, path),
        _ => {}
    }
    let tree = parse_yaml(source)?;
    let root = Field::root(&tree, source);
    if !is_conda_file(&root) {
        return InlineEnvironment::read(&root, folder);
    }
    conda::read(&root, beside)
}

/// Returns `true` if `name` is the file name of a list for pip, such as `requirements.txt`, `dev.in` of pip-tools, or
/// `requirements.lock`.
fn is_list(name: &str) -> bool {
    let ending = name.rsplit_once('.').map(|(_, ending)| ending);
    matches!(ending, Some("txt" | "in" | "pip"))
        || name.starts_with("requirements") && !matches!(ending, Some("yml" | "yaml" | "json"))
}

/// Returns `true` if `root` is a conda file. A conda file has `dependencies` or `channels`, which a definition does not
/// have.
fn is_conda_file(root: &Field<'_>) -> bool {
    matches!(root.node.value, Value::Map(_))
        && Fields::of(root)
            .is_ok_and(|fields| fields.get("dependencies").or(fields.get("channels")).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The environment in the first file, or the error without the folder's path.
    fn load_environment(files: &[(&str, &str)]) -> Result<serde_json::Value, String> {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let read = read_environment(&folder.path().join(files[0].0));
        let shown = format!("{}/", folder.path().display());
        read.map(|environment| json!(environment)).map_err(|error| error.to_string().replace(&shown, ""))
    }

    #[test]
    fn requirements_file_converts_to_a_conda_file() {
        let requirements = "# what training needs\nnumpy==2.1.0  # fixed\n\n-r more/extra.txt\n--extra-index-url \
                            https://h/simple\npandas \\\n  >=2\n-e git+https://h/x.git#egg=x\n";
        let found = load_environment(&[
            ("requirements.txt", requirements),
            ("more/extra.txt", "-r ../requirements.txt\n-c pins.txt\nrich\n"),
            ("more/pins.txt", "idna==3\n"),
        ]);
        let packages = [
            "numpy==2.1.0",
            "-c tidegate-list-1.txt",
            "rich",
            "--extra-index-url https://h/simple",
            "pandas   >=2",
            "-e git+https://h/x.git#egg=x",
        ];
        let expected = json!({"conda_file": {"dependencies": ["python", "pip", {"pip": packages}]},
            "files": {"tidegate-list-1.txt": "idna==3"}});
        assert_eq!(found, Ok(expected));
    }

    #[test]
    fn local_packages_are_refused_with_their_line() {
        for line in ["-e .", "./wheels/a.whl", "a @ file:///a", "../lib", "a.whl", "--find-links wheels"] {
            let error = load_environment(&[("requirements.txt", &format!("numpy\n{line}\n"))]).unwrap_err();
            assert!(error.starts_with("requirements.txt:2:1: "), "{error}");
            assert!(error.contains(&format!("`{line}`")) && error.contains("`code`"), "{error}");
        }
        let missing = load_environment(&[("requirements.txt", "-r other.txt\n")]).unwrap_err();
        assert!(missing.starts_with("requirements.txt:1:1: `other.txt` cannot be read"), "{missing}");
    }

    #[test]
    fn conda_variables_keep_their_text() {
        let conda = "{dependencies: [python], variables: {A: 3.10, B: NO}}";
        for text in [conda.to_owned(), format!("conda_file: {conda}")] {
            let found = load_environment(&[("c.yml", &text)]).unwrap();
            assert_eq!(found["conda_file"]["variables"], json!({"A": "3.10", "B": "NO"}));
        }
    }

    #[test]
    fn conda_file_includes_the_requirements_files_it_references() {
        let conda = "name: sk\nchannels: [conda-forge]\ndependencies:\n  - python=3.10\n  - pip:\n    - -r requirements.txt\n    \
                     - rich\n";
        let found = load_environment(&[("conda.yml", conda), ("requirements.txt", "numpy\n")]);
        let dependencies = json!(["python=3.10", {"pip": ["numpy", "rich"]}]);
        let expected = json!({"name": "sk", "channels": ["conda-forge"], "dependencies": dependencies});
        assert_eq!(found, Ok(json!({"conda_file": expected})));
        let local =
            load_environment(&[("conda.yml", &conda.replace("-r requirements.txt", "-e ."))]).unwrap_err();
        assert!(local.starts_with("conda.yml:6:7: dependencies[1].pip[0]: `-e .` "), "{local}");
    }

    #[test]
    fn a_project_is_read_with_its_lock_file() {
        let project =
            "[project]\nname = \"train\"\nrequires-python = \">=3.10, <4\"\ndependencies = [\"numpy>=2\"]\n";
        let lock = "version = 1\n[[package]]\nname = \"train\"\nsource = { virtual = \".\" }\n\
                    metadata.requires-dist = [{ name = \"numpy\", specifier = \">=2\" }]\n";
        let expected = json!({"project": {"pyproject": project, "lock": lock}});
        for first in ["pyproject.toml", "uv.lock"] {
            let mut files = [("pyproject.toml", project), ("uv.lock", lock)];
            files.sort_by_key(|(name, _)| *name != first);
            assert_eq!(load_environment(&files), Ok(expected.clone()));
        }
        let member = lock.replace("virtual = \".\"", "editable = \"../lib\"");
        let refused = load_environment(&[("pyproject.toml", project), ("uv.lock", &member)]).unwrap_err();
        assert!(refused.starts_with("uv.lock: ") && refused.contains("`../lib`"), "{refused}");
    }

    #[test]
    fn script_with_inline_metadata_is_read_as_a_project() {
        let script = "#!/usr/bin/env python\r\n# /// script\r\n# requires-python = '>=3.11'\r\n# dependencies = [\r\n\
                      #   'rich',\r\n# ]\r\n#\r\n# [tool.uv]\r\n# prerelease = 'allow'\r\n# ///\r\n# A comment.\r\nimport rich";
        let expected = "project = { name = 'script', version = '0', requires-python = '>=3.11', dependencies = ['rich'] }\n\
                        tool.uv.prerelease = 'allow'";
        for name in ["train.py", "train"] {
            let found = load_environment(&[(name, script)]).unwrap();
            let found = found["project"]["pyproject"].as_str().unwrap().parse::<toml::Table>();
            assert_eq!(found, expected.parse());
        }
        for (script, expected) in [
            ("import rich", "has no `# /// script` block"),
            ("# /// script\n# dependencies = []\nimport rich\n# ///", "does not end with"),
            ("x = 1\n# /// script\n# dependencies = rich\n# ///", "train.py:3:18: "),
        ] {
            let refused = load_environment(&[("train.py", script)]).unwrap_err();
            assert!(refused.contains(expected), "{refused}");
        }
    }

    #[test]
    fn project_without_a_lock_file_is_left_for_uv_to_resolve() {
        let project =
            "[project]\nname = \"train\"\nrequires-python = \">=3.10, <4\"\ndependencies = [\"numpy>=2\"]\n";
        let expected = json!({"project": {"pyproject": project}, "files": {".python-version": "3.12"}});
        assert_eq!(
            load_environment(&[("pyproject.toml", project), (".python-version", "3.12")]),
            Ok(expected)
        );
        for other in
            ["[tool.other]\nname = \"x\"\n", "[project]\nname = \"x\"\ndynamic = [\"dependencies\"]\n"]
        {
            let refused = load_environment(&[("pyproject.toml", other)]).unwrap_err();
            assert!(refused.contains("`uv lock`"), "{refused}");
        }
    }
}
