//! Makes the environments that jobs describe: packages, projects, and images.

use std::{
    path::{Path, PathBuf},
    time::Instant,
};

use tidegate_os::env_vars;
use tidegate_scheduler::message::End;
use tidegate_spec::{
    CondaFile, EnvironmentRef, InlineEnvironment, OutsideForbidden, PythonProject, azure_environment,
};

use super::{
    BuildError, ChosenEnvironment, EnvironmentUser, NodeEnvironments, activation, addresses::resolve_all,
    conda_file::CondaFileContent, make_once, once::on_thread, recipe::Recipe,
};
use crate::folder::let_pass;

/// What users are shown for an environment without a name.
pub(super) const NAMELESS: &str = "the packages of the job";

/// What a job's environment contains beside an image.
pub(super) enum Described {
    Conda(CondaFileContent),
    Project { pyproject: String, lock: String },
}

/// The packages of an environment that Azure ML offers under a name of its own.
fn azure_packages(wanted: &EnvironmentRef) -> Option<CondaFileContent> {
    azure_environment(wanted).map(|found| CondaFileContent::of_index(found.python, found.packages))
}

impl NodeEnvironments {
    /// The environment that a job describes, and that the node's table does not have.
    pub(super) async fn described(
        &self,
        wanted: &EnvironmentRef,
        requester: EnvironmentUser<'_>,
    ) -> Result<ChosenEnvironment, End> {
        let name = &name_of(wanted);
        let EnvironmentRef::Inline(environment) = wanted else {
            let found = azure_packages(wanted).ok_or_else(|| {
                refuse(format!(
                    "no environment {name} is known: `tidegate environment apply` registers one, and `environments` in the server's \
                     file maps a name to packages"
                ))
            })?;
            return self.make_python(name, Described::Conda(found), false, requester).await;
        };
        let of_image = environment.image.as_deref();
        let image = of_image.or(environment.build.as_ref().map(|_| "of its Dockerfile"));
        let runs_in_image = image.is_some() && self.settings.containers;
        let python = match self.read(name, environment)? {
            None if !runs_in_image && self.settings.conda => azure_packages(wanted).map(Described::Conda),
            python => python,
        };
        let prepared =
            if runs_in_image { Some(self.images.prepare(environment, requester).await?) } else { None };
        let mut chosen = match (python, image) {
            (Some(python), _) => self.make_python(name, python, runs_in_image, requester).await?,
            (None, Some(image)) if !runs_in_image => {
                return Err(refuse(format!(
                    "the job runs in the image {image}, but this node runs no containers: set `containers = true` below \
                     `[preparation]` in the server's file, or map the image to packages in its `environments`"
                )));
            }
            (None, _) => ChosenEnvironment::default(),
        };
        match (prepared, image) {
            (Some(prepared), _) => {
                let separator = if chosen.name.is_empty() { "" } else { ", with " };
                chosen.name = format!("{}{separator}{}", prepared.name, chosen.name);
                chosen.image = Some(prepared);
            }
            (None, Some(image)) => {
                chosen.note = Some(format!(
                    "the image {image} is not used, since this node runs no containers: only the packages of its environment are"
                ));
            }
            (None, None) => {}
        }
        Ok(chosen)
    }

    fn read(&self, name: &str, environment: &InlineEnvironment) -> Result<Option<Described>, End> {
        let of_environment = |reason: String| refuse(format!("the environment `{name}`: {reason}"));
        let outside = &self.settings.outside;
        let forbidden = |error: OutsideForbidden| of_environment(error.to_string());
        if let Some(PythonProject { pyproject, lock }) = &environment.project {
            let pyproject = without_links(pyproject)
                .map_err(|error| of_environment(format!("its pyproject.toml is invalid: {error}")))?;
            let pyproject = resolve_all(&pyproject, outside).map_err(forbidden)?;
            let lock = resolve_all(lock, outside).map_err(forbidden)?;
            return Ok(Some(Described::Project { pyproject, lock }));
        }
        match &environment.conda_file {
            None => Ok(None),
            Some(CondaFile::Path(_)) => Err(of_environment(
                "the content of its conda file was not sent with the job: submit the job again with a `tidegate` of this release".to_owned(),
            )),
            Some(CondaFile::Inline(content)) => {
                let content = CondaFileContent::read(content);
                let content =
                    content.map_err(|reason| of_environment(format!("its conda file: {reason}")))?;
                Ok(Some(Described::Conda(content.with_local_addresses(outside).map_err(forbidden)?)))
            }
        }
    }

    async fn make_python(
        &self,
        name: &str,
        described: Described,
        for_image: bool,
        requester: EnvironmentUser<'_>,
    ) -> Result<ChosenEnvironment, End> {
        if !self.settings.conda {
            return Err(refuse(format!(
                "the environment `{name}` has packages, but this node makes no environments: set `conda = true` below `[preparation]` in the \
                 server's file"
            )));
        }
        let variables = match &described {
            Described::Conda(content) => content.variables.clone(),
            Described::Project { .. } => Vec::new(),
        };
        let (recipe, program) = self.recipe(&described, for_image, requester).await?;
        let (place, key) = self.place(&recipe, requester);
        let by = program.file_name().unwrap_or_default().display().to_string();
        self.make(name, &recipe, program, &place, requester).await.map_err(|error| error.into_end(name))?;
        let set = |name: &str, value: String| (name.to_owned(), value);
        let prefix = match recipe {
            Recipe::Conda { .. } => env_vars::CONDA_PREFIX,
            Recipe::Packages { .. } | Recipe::Project { .. } => env_vars::VIRTUAL_ENV,
        };
        let of_packages = activation::variables(&place);
        let own = [set(prefix, place.display().to_string()), set(env_vars::PYTHONNOUSERSITE, "1".to_owned())];
        Ok(ChosenEnvironment {
            name: format!("{name} (made by {by}, {key})"),
            venv: Some(place),
            sets: own.into_iter().chain(of_packages).chain(variables).collect(),
            ..ChosenEnvironment::default()
        })
    }

    /// The environment's folder and its name. Each Unix user has environments of its own, since the user who makes one could change it.
    pub(super) fn place(&self, recipe: &Recipe, requester: EnvironmentUser<'_>) -> (PathBuf, String) {
        let key = recipe.key();
        let folder = match requester.account {
            Some(account) => format!("u{}-{key}", account.rights.user),
            None => key.clone(),
        };
        (self.folder.join(folder), key)
    }

    async fn make(
        &self,
        name: &str,
        recipe: &Recipe,
        program: PathBuf,
        place: &Path,
        requester: EnvironmentUser<'_>,
    ) -> Result<(), BuildError> {
        make_once(place, requester.log, async {
            let (log, since) = (requester.log, Instant::now());
            log.line(&format!(
                "{} makes the environment `{name}`",
                program.file_name().unwrap_or_default().display()
            ));
            if requester.account.is_some() {
                let open = self.folder.clone();
                on_thread("let the run's user pass", move || let_pass(&open)).await?;
            }
            let maker = self.maker(program, requester);
            maker.make(recipe, place).await?;
            if let Some(downloads) = maker.downloads {
                self.measure(downloads).await?;
            }
            log.line(&format!("the environment is ready after {:.1} s", since.elapsed().as_secs_f64()));
            Ok(())
        })
        .await
    }
}

/// What users are shown as the environment's name.
fn name_of(wanted: &EnvironmentRef) -> String {
    let is_named = |key: &String| match wanted {
        EnvironmentRef::Reference(_) => true,
        // Packages are not called like the image that they are for.
        EnvironmentRef::Inline(inline) => {
            let has_packages = inline.conda_file.is_some() || inline.project.is_some();
            !has_packages || inline.name.is_some() || key.starts_with("conda:")
        }
    };
    wanted.lookup_keys().pop().filter(is_named).unwrap_or_else(|| NAMELESS.to_owned())
}

pub(super) fn refuse(reason: String) -> End {
    End::CannotStart { reason }
}

/// What is wrong with a `pyproject.toml`.
#[derive(Debug, thiserror::Error)]
enum PyprojectError {
    #[error(transparent)]
    Read(#[from] toml::de::Error),
    #[error(transparent)]
    Write(#[from] toml::ser::Error),
}

/// A project's file without addresses that are only for people.
fn without_links(pyproject: &str) -> Result<String, PyprojectError> {
    let mut content: toml::Table = toml::from_str(pyproject)?;
    if let Some(toml::Value::Table(project)) = content.get_mut("project") {
        for key in ["urls", "readme", "license", "license-files", "description"] {
            project.remove(key);
        }
    }
    Ok(toml::to_string(&content)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_of_a_project_are_no_addresses_to_ask() {
        let text =
            "[project]\nname = \"x\"\ndependencies = [\"numpy\"]\n[project.urls]\nHome = \"https://x\"\n";
        let kept = without_links(text).unwrap();
        assert!(kept.contains("numpy") && !kept.contains("https"), "{kept}");
        assert!(matches!(without_links("[project"), Err(PyprojectError::Read(_))));
    }
}
