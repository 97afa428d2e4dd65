//! The tools with which a node builds an environment.

use tidegate_types::build_tools::BuildTools;

use super::{CondaFile, EnvironmentRef, InlineEnvironment, PythonProject};
use crate::azure_environments::azure_environment;

impl EnvironmentRef {
    /// Returns the tools that build the environment, unless the server's table maps it to another.
    pub fn list_build_tools(&self) -> BuildTools {
        let environment = match self {
            EnvironmentRef::Inline(environment) => environment,
            curated if azure_environment(curated).is_some() => return BuildTools::PYTHONS,
            EnvironmentRef::Reference(_) => return BuildTools::NONE,
        };
        match environment.choose_installer() {
            installer if !environment.has_image() => installer,
            // The machine's own Python is of no use inside an image.
            BuildTools::PIP => BuildTools::CONTAINERS.union(BuildTools::PYTHONS),
            installer => BuildTools::CONTAINERS.union(installer),
        }
    }
}

impl InlineEnvironment {
    /// Returns `true` if the command runs in a container.
    pub fn has_image(&self) -> bool {
        self.image.is_some() || self.build.is_some()
    }

    /// Returns the tool that installs the environment's packages, if it has any.
    pub fn choose_installer(&self) -> BuildTools {
        match (&self.project, &self.conda_file) {
            (Some(project), _) if project.is_plain_list() && !self.files.contains_key("uv.toml") => {
                BuildTools::PIP
            }
            (Some(_), _) => BuildTools::UV,
            (None, Some(file)) if file.has_conda_packages() => BuildTools::CONDA,
            (None, Some(_)) => BuildTools::PIP,
            (None, None) => BuildTools::NONE,
        }
    }
}

impl CondaFile {
    /// Returns `true` if the file has packages that only conda can install: any but Python and what comes with it.
    fn has_conda_packages(&self) -> bool {
        let CondaFile::Inline(content) = self else { return false };
        let packages =
            content.get("dependencies").and_then(serde_json::Value::as_array).into_iter().flatten();
        let mut names = packages
            .filter_map(|package| package.as_str()?.trim().split([' ', '=', '<', '>', '~', '!']).next());
        names.any(|name| !["python", "pip", "setuptools", "wheel"].contains(&name))
    }
}

impl PythonProject {
    /// Returns `true` if the project is no more than its `dependencies`, so that pip installs what uv would.
    fn is_plain_list(&self) -> bool {
        let Ok(whole) = self.pyproject.parse::<toml::Table>() else { return false };
        let has_uv_settings = whole.get("tool").is_some_and(|tools| tools.get("uv").is_some());
        let has_default_group =
            whole.get("dependency-groups").is_some_and(|groups| groups.get("dev").is_some());
        let has_selection = !self.extras.is_empty() || !self.groups.is_empty();
        self.lock.is_empty()
            && !(has_uv_settings || has_default_group || has_selection || whole.contains_key("build-system"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CommandJob;
    use serde_json::json;

    #[test]
    fn each_kind_of_environment_needs_its_own_tools() {
        let list = json!({"dependencies": ["python=3.11", "pip", {"pip": ["six"]}]});
        let project =
            |more: &str| json!({"project": {"pyproject": format!("[project]\nname = 'p'\n{more}")}});
        for (environment, tools) in [
            (json!("host"), BuildTools::NONE),
            (json!("venv:/srv/lab"), BuildTools::NONE),
            (json!("azureml:AzureML-sklearn-1.5@latest"), BuildTools::PYTHONS),
            (json!({"conda_file": list}), BuildTools::PIP),
            (json!({"conda_file": {"dependencies": ["r-base"]}}), BuildTools::CONDA),
            (json!({"image": "i"}), BuildTools::CONTAINERS),
            (json!({"image": "i", "conda_file": list}), BuildTools::CONTAINERS.union(BuildTools::PYTHONS)),
            (project("dependencies = ['six']"), BuildTools::PIP),
            (project("[build-system]"), BuildTools::UV),
            (project("[dependency-groups]\ndev = ['pytest']"), BuildTools::UV),
            (project("[tool.uv]\nconstraint-dependencies = ['six<1.16']"), BuildTools::UV),
        ] {
            let job = CommandJob::from_json(&json!({"command": "x", "environment": environment})).unwrap();
            assert_eq!(job.environment.list_build_tools(), tools, "{environment}");
        }
    }
}
