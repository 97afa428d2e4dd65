//! Projects of `uv`. Their dependencies are in the environment that runs share. The project's own package is in a run's code, so
//! each run installs it, as `uv run` does.

use std::{
    collections::VecDeque,
    fmt, fs,
    path::{Path, PathBuf},
};

use tidegate_os::env_vars;
use tidegate_spec::PythonProject;
use toml::{Table, Value};

use super::{
    conda_file::CondaFileContent,
    indexes::PackageIndexes,
    recipe::{Described, Recipe},
    steps::EnvironmentBuilder,
    uv_workspace,
};

/// The folder in an environment that has the project's settings for `uv`, with local addresses.
pub(super) const SETTINGS: &str = ".project";
/// A script that copies the project's settings to the folder that is its argument.
pub(super) const KEEP_SETTINGS: &str =
    r#"mkdir -m 700 "$1" && cp pyproject.toml "$1" && { [ ! -e uv.toml ] || cp uv.toml "$1"; }"#;
/// The maximum number of folders of a run's code that are searched for its project.
const MAX_FOLDERS: usize = 2000;
/// A shell script that installs the project's own packages, and then executes the command. Its arguments are `uv`, the
/// settings, Python, the projects' directories, `--`, and the command.
const INSTALL: &str = r#"
install_all() {
  eval "$TIDEGATE_PROJECT_SETTINGS"
  uv=$1 settings=$2 python=$3
  shift 3
  while [ "$1" != -- ]; do
    "$uv" pip install --quiet --no-deps --no-sources --directory "$settings" --python "$python" --editable "$1" ||
      { echo "tidegate: the project's own package cannot be installed; to run without it, set tool.uv.package = false"; exit 1; }
    shift
  done
}
(install_all "$@") >&2 || exit
unset TIDEGATE_PROJECT_SETTINGS
while [ "$1" != -- ]; do shift; done
shift
exec "$@"
"#;

/// What is wrong with a `pyproject.toml`.
#[derive(Debug, thiserror::Error)]
pub(super) enum PyprojectError {
    #[error(transparent)]
    Read(#[from] toml::de::Error),
    #[error(transparent)]
    Write(#[from] toml::ser::Error),
}

/// Strips a `pyproject.toml` down to what determines its dependencies. Links for readers, the settings of other tools and
/// fields that need the project's other files are removed.
pub(super) fn for_uv(pyproject: &str, is_unlocked: bool) -> Result<String, PyprojectError> {
    let mut content: Table = toml::from_str(pyproject)?;
    if let Some(Value::Table(project)) = content.get_mut("project") {
        for key in ["urls", "readme", "license", "license-files", "description"] {
            project.remove(key);
        }
        if is_unlocked && project.remove("dynamic").is_some() {
            project.entry("version").or_insert_with(|| "0".into());
        }
    }
    if let Some(Value::Table(tools)) = content.get_mut("tool") {
        tools.retain(|name, _| name == "uv");
    }
    Ok(toml::to_string(&content)?)
}

/// Returns the value at the path `keys` in the text of a `pyproject.toml`, if there is one.
fn find(pyproject: &str, keys: &[&str]) -> Option<Value> {
    let whole = Value::Table(pyproject.parse().ok()?);
    keys.iter().try_fold(&whole, |table, key| table.get(*key)).cloned()
}

fn text(pyproject: &str, key: &str) -> Option<String> {
    find(pyproject, &["project", key])?.as_str().map(str::to_owned)
}

pub(super) fn has_own_index(recipe: &Recipe) -> bool {
    let Described::Project { pyproject, .. } = &recipe.content else { return false };
    let settings =
        recipe.files.get("uv.toml").map_or_else(|| find(pyproject, &["tool", "uv"]), |own| find(own, &[]));
    settings
        .as_ref()
        .and_then(Value::as_table)
        .is_some_and(|settings| PackageIndexes::from_uv(settings).default.is_some())
}

/// Returns a conda file that installs the project's Python, or `None` if that Python is of a kind that only `uv` has,
/// such as `pypy@3.10`.
pub(super) fn python_for_conda(pyproject: &str, recipe: &Recipe) -> Option<CondaFileContent> {
    let pinned = recipe.files.get(".python-version").and_then(|text| text.split_whitespace().next());
    let version =
        match pinned.map(|pinned| pinned.trim_start_matches("cpython").trim_start_matches(['@', '-'])) {
            Some(pinned) if pinned.chars().all(|c| c.is_ascii_digit() || c == '.') => {
                format!("={pinned}")
            }
            Some(_) => return None,
            None => text(pyproject, "requires-python").unwrap_or_default().replace(' ', ""),
        };
    Some(CondaFileContent { packages: vec![format!("python{version}")], ..CondaFileContent::default() })
}

/// Converts a project without a lock file to a conda file, for a node without `uv`. Returns `None` if the recipe cannot
/// be converted.
pub(super) fn as_conda_file(recipe: &Recipe) -> Option<CondaFileContent> {
    let Described::Project { pyproject, lock } = &recipe.content else { return None };
    let python =
        python_for_conda(pyproject, recipe).filter(|_| lock.is_empty() && recipe.sync_options.is_empty())?;
    let dependencies = find(pyproject, &["project", "dependencies"]);
    let dependencies = dependencies.iter().filter_map(Value::as_array).flatten().filter_map(Value::as_str);
    Some(CondaFileContent { pip: dependencies.map(str::to_owned).collect(), ..python })
}

/// The package of a project and the local packages that it needs, and how they are installed.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct OwnPackage {
    pub(crate) names: Vec<String>,
    pub(crate) uv: PathBuf,
    settings: PathBuf,
    /// Shell commands that export the machine's variables for `uv`. They may contain passwords.
    variables: String,
}

impl fmt::Debug for OwnPackage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.names.join(", "))
    }
}

/// Returns the project's own packages, or `None` if `uv` would install none from a local directory.
pub(super) fn own_package(project: &PythonProject, maker: &EnvironmentBuilder<'_>) -> Option<OwnPackage> {
    let pyproject = &project.pyproject;
    let is_package = find(pyproject, &["tool", "uv", "package"]).and_then(|value| value.as_bool());
    let is_package = is_package.unwrap_or_else(|| find(pyproject, &["build-system"]).is_some());
    let root = text(pyproject, "name");
    let names = uv_workspace::list_needed_packages(project)
        .unwrap_or_else(|| root.into_iter().filter(|_| is_package).collect());
    if names.is_empty() {
        return None;
    }
    let uv = maker.build_uv_step().ok()?;
    let is_for_uv = |name: &str| {
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        let is_of_host = maker.image.is_some() && name == env_vars::UV_CACHE_DIR;
        let is_network_related = name.starts_with("SSL_CERT_") || name.to_lowercase().ends_with("_proxy");
        is_plain
            && !is_of_host
            && (name.starts_with("UV_") || is_network_related || name == env_vars::XDG_CONFIG_HOME)
    };
    let variables = maker.programs.variables.iter().chain(&uv.variables).filter(|(name, _)| is_for_uv(name));
    let variables = variables
        .map(|(name, value)| format!("export {name}={}\n", tidegate_spec::shell::quoted(value)))
        .collect();
    let settings = maker.place.join(SETTINGS);
    Some(OwnPackage { names, uv: uv.program, settings, variables })
}

impl OwnPackage {
    /// Returns the project's folder in a run's `code`: the one nearest to the top whose `pyproject.toml` has the
    /// package's `name`. Returns `None` if none is found. This function blocks.
    pub(crate) fn find(name: &str, code: &Path) -> Option<PathBuf> {
        let normalize = |name: &str| name.to_lowercase().replace(['_', '.'], "-");
        let mut folders = VecDeque::from([code.to_owned()]);
        for _ in 0..MAX_FOLDERS {
            let folder = folders.pop_front()?;
            let file = folder.join("pyproject.toml");
            let is_file = file
                .symlink_metadata()
                .is_ok_and(|found| found.is_file() && found.len() <= tidegate_spec::FILE_LIMIT);
            if is_file
                && fs::read_to_string(file).is_ok_and(|found| {
                    text(&found, "name").is_some_and(|found| normalize(&found) == normalize(name))
                })
            {
                return Some(folder);
            }
            let entries = fs::read_dir(folder).into_iter().flatten().flatten();
            let mut inner = Vec::from_iter(
                entries
                    .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
                    .map(|entry| entry.path()),
            );
            inner.sort();
            folders.extend(inner);
        }
        None
    }

    /// Returns a prefix for the command line that installs the packages in `projects` into `venv`, and the environment
    /// variable that the prefix needs.
    pub(crate) fn installer(
        &self,
        shell: &str,
        projects: &[PathBuf],
        venv: &Path,
    ) -> (Vec<String>, (String, String)) {
        let python = venv.join("bin/python");
        let paths = [&self.uv, &self.settings, &python].into_iter().chain(projects);
        let paths = paths.map(|path| path.display().to_string()).chain(["--".to_owned()]);
        let args = [shell, "-c", INSTALL, "tidegate-project"].map(str::to_owned).into_iter().chain(paths);
        (args.collect(), (env_vars::TIDEGATE_PROJECT_SETTINGS.to_owned(), self.variables.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_starts_only_if_the_own_package_is_installed() {
        for (uv, expected) in [("true", "started\n"), ("false", "")] {
            let package = OwnPackage {
                names: Vec::new(),
                uv: uv.into(),
                settings: "/".into(),
                variables: String::new(),
            };
            let (args, _) = package.installer("sh", &["/code".into()], Path::new("/venv"));
            let ran = std::process::Command::new(&args[0])
                .args(&args[1..])
                .args(["echo", "started"])
                .output()
                .unwrap();
            assert_eq!((ran.stdout, ran.status.success()), (expected.into(), !expected.is_empty()));
        }
    }

    #[test]
    fn urls_unrelated_to_dependencies_are_removed_from_pyproject() {
        let text = "[project]\nname = \"x\"\ndependencies = [\"numpy\"]\n[project.urls]\nHome = \"https://x\"\n\
                    [tool.other]\nsite = \"https://y\"\n";
        let kept = for_uv(text, false).unwrap();
        assert!(kept.contains("numpy") && !kept.contains("https"), "{kept}");
        assert!(matches!(for_uv("[project", false), Err(PyprojectError::Read(_))));
    }
}
