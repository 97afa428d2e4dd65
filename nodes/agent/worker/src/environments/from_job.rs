//! Makes the environments that jobs describe: packages, projects, and images.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Instant,
};

use tidegate_os::{
    atomic_file::{self, Durability, PRIVATE},
    env_vars,
};
use tidegate_spec::{
    CondaFile, EnvironmentRef, InlineEnvironment, OutsideForbidden, PythonProject, azure_environment,
};
use tidegate_types::{build_tools::BuildTools, message::End};

use super::{
    BuildError, ChosenEnvironment, EnvironmentUser, NodeEnvironments, activation,
    addresses::resolve_all,
    conda_file::CondaFileContent,
    make_once,
    once::on_thread,
    project,
    recipe::{Described, Recipe, short_digest},
    uv_workspace,
};
use crate::{containers::PreparedImage, folder::make_traversable};

/// The name that users are shown for an environment without a name.
pub(super) const NAMELESS: &str = "the packages of the job";

/// Returns the recipe for `wanted` if it names one of the environments that Azure ML offers under its own names.
fn azure_packages(wanted: &EnvironmentRef) -> Option<Recipe> {
    let found = azure_environment(wanted)?;
    Some(Recipe::of(Described::Conda(CondaFileContent::from_index(found.python, found.packages))))
}

impl NodeEnvironments {
    /// Resolves an environment that a job describes and that is not in the node's table, building it if necessary.
    pub(super) async fn resolve_described(
        &self,
        wanted: &EnvironmentRef,
        requester: EnvironmentUser<'_>,
        again: Option<&str>,
    ) -> Result<ChosenEnvironment, End> {
        self.check_tools(wanted)?;
        let name = &display_name(wanted);
        let EnvironmentRef::Inline(environment) = wanted else {
            let found = azure_packages(wanted).ok_or_else(|| {
                refuse(format!(
                    "no environment {name} is known: `tidegate environment apply` registers one, `environments` in the server's \
                     file maps a name to packages, and the environment `host` has the machine's own"
                ))
            })?;
            return self.make_python(wanted, found, None, requester, again).await;
        };
        let python = self.read(name, environment)?;
        let image = if environment.has_image() {
            Some(self.images.prepare(environment, requester).await?)
        } else {
            None
        };
        let mut chosen = match python {
            Some(python) => self.make_python(wanted, python, image.as_ref(), requester, again).await?,
            None => ChosenEnvironment::default(),
        };
        if let Some(image) = image {
            let separator = if chosen.name.is_empty() { "" } else { ", with " };
            chosen.name = format!("{}{separator}{}", image.name, chosen.name);
            chosen.image = Some(image);
        }
        Ok(chosen)
    }

    /// Fails unless this node may build `wanted`, and has the tools. Only a probe shows whether `venv` can do it.
    fn check_tools(&self, wanted: &EnvironmentRef) -> Result<(), End> {
        let (needed, live) = (wanted.list_build_tools(), self.live());
        let missing = needed.without(self.find_tools()).without(BuildTools::PIP);
        let why = if needed.overlaps(BuildTools::CONTAINERS) && !live.containers {
            "has an image, and `preparation.containers` is off for this node".to_owned()
        } else if !needed.without(BuildTools::CONTAINERS).is_empty() && !live.conda {
            "has packages, and `preparation.conda` is off for this node".to_owned()
        } else if !missing.is_empty() {
            format!("needs {missing}, which this node lacks; install that there")
        } else {
            return Ok(());
        };
        Err(refuse(format!("its environment {why}; the environment `host` has the machine's own packages")))
    }

    fn read(&self, name: &str, environment: &InlineEnvironment) -> Result<Option<Recipe>, End> {
        let of_environment = |reason: String| refuse(format!("the environment `{name}`: {reason}"));
        let forbidden = |error: OutsideForbidden| of_environment(error.to_string());
        let local = |text: &str| resolve_all(text, &self.settings.outside).map_err(forbidden);
        let content = match (&environment.project, &environment.conda_file) {
            (Some(PythonProject { pyproject, lock, .. }), _) => {
                let pyproject = project::for_uv(pyproject, lock.is_empty())
                    .map_err(|error| of_environment(format!("its pyproject.toml is invalid: {error}")))?;
                Described::Project { pyproject: local(&pyproject)?, lock: local(lock)? }
            }
            (None, None) => return Ok(None),
            (None, Some(CondaFile::Path(_))) => return Err(of_environment(
                "the content of its conda file was not sent with the job: submit the job again with a `tidegate` of this release".to_owned(),
            )),
            (None, Some(CondaFile::Inline(content))) => {
                let content = CondaFileContent::read(content);
                let content =
                    content.map_err(|reason| of_environment(format!("its conda file: {reason}")))?;
                Described::Conda(content.with_local_addresses(&self.settings.outside).map_err(forbidden)?)
            }
        };
        let mut files = BTreeMap::new();
        for (name, text) in &environment.files {
            // Drop comments, so that a URL in one is not refused as external.
            let lines: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with('#')).collect();
            files.insert(name.clone(), local(&lines.join("\n"))?);
        }
        let sync_options = environment.project.iter().flat_map(uv_workspace::list_sync_options).collect();
        Ok(Some(Recipe { files, sync_options, ..Recipe::of(content) }))
    }

    async fn make_python(
        &self,
        wanted: &EnvironmentRef,
        mut recipe: Recipe,
        image: Option<&PreparedImage>,
        requester: EnvironmentUser<'_>,
        again: Option<&str>,
    ) -> Result<ChosenEnvironment, End> {
        let name = &display_name(wanted);
        let mut chosen = ChosenEnvironment::default();
        let tools = self.find_tools();
        let needs_venv = !tools.overlaps(BuildTools::PYTHONS);
        let uv = self.uv_program();
        let conda = self.conda_program();
        // A project that needs uv has been refused by now, so this one is only a list of packages.
        if !tools.overlaps(BuildTools::UV)
            && let Some(content) = project::as_conda_file(&recipe)
        {
            recipe.content = Described::Conda(content);
        }
        if needs_venv {
            let python = self.find_venv_python(&recipe, requester).await;
            let unusable =
                |why| refuse(format!("its environment cannot be built: this node has no uv, and {why}"));
            recipe.venv_python = Some(python.map_err(unusable)?);
        }
        if matches!(&recipe.content, Described::Conda(content) if content.without_conda().is_none()) {
            recipe.cuda = self.detect_cuda().await.to_owned();
        }
        recipe.image = image.map(|image| image.root.clone());
        let (place, key) = self.make(name, &recipe, image, requester, again).await?;
        let (prefix, by) = if place.join("pyvenv.cfg").exists() {
            (env_vars::VIRTUAL_ENV, if needs_venv { Some(Path::new("venv")) } else { uv.as_deref() })
        } else {
            (env_vars::CONDA_PREFIX, conda.as_deref())
        };
        let by = by.and_then(Path::file_name).unwrap_or("a program that is gone".as_ref()).display();
        chosen.name = format!("{name} (made by {by}, {key})");
        let set = |name: &str| (name.to_owned(), place.display().to_string());
        chosen.sets = vec![set(prefix), (env_vars::PYTHONNOUSERSITE.to_owned(), "1".to_owned())];
        chosen.sets.extend(activation::variables(&place));
        match &recipe.content {
            Described::Conda(content) => chosen.sets.extend(content.variables.iter().cloned()),
            Described::Project { .. } => {
                // Point uv at this environment, so that `uv run` in the command finds its packages installed.
                chosen.sets.push(set(env_vars::UV_PROJECT_ENVIRONMENT));
                let maker = self.maker(name, &recipe, &place, image, requester);
                let definition = wanted.definition().and_then(|inline| inline.project.as_ref());
                chosen.own_package =
                    definition.and_then(|definition| project::own_package(definition, &maker));
            }
            Described::Packages { .. } => {}
        }
        Ok(ChosenEnvironment { venv: Some(place), ..chosen })
    }

    /// Builds an environment unless it exists, and returns its folder and its key. Each Unix user has separate
    /// environments, since the user who builds one could change it.
    ///
    /// `again` is the name of a run that requests a rebuild. A rebuilt environment gets a new folder, since runs may
    /// still use the old one. A file next to the first folder names the newest.
    pub(super) async fn make(
        &self,
        name: &str,
        recipe: &Recipe,
        image: Option<&PreparedImage>,
        requester: EnvironmentUser<'_>,
        again: Option<&str>,
    ) -> Result<(PathBuf, String), End> {
        let user = requester.account.map(|account| format!("u{}-", account.number())).unwrap_or_default();
        let first = recipe.key();
        let newest = self.folder.join(format!("{user}{first}.newest"));
        let key = match again {
            Some(run) => short_digest(&format!("{first} {run}")),
            None => fs::read_to_string(&newest).unwrap_or(first),
        };
        let place = self.folder.join(format!("{user}{key}"));
        let build = async {
            let since = Instant::now();
            if requester.account.is_some() {
                let open = self.folder.clone();
                on_thread("let the run's user pass", move || make_traversable(&open)).await?;
            }
            let mut maker = self.maker(name, recipe, &place, image, requester);
            maker.is_rebuild = again.is_some();
            self.keep_image(image, requester)?;
            self.install_uv(&mut maker).await?;
            maker.make().await?;
            self.seal(&place, image.is_some(), requester).await?;
            if let Some(downloads) = maker.downloads {
                self.measure(downloads).await?;
            }
            requester
                .log
                .line(&format!("the environment is ready after {:.1} s", since.elapsed().as_secs_f64()));
            Ok(())
        };
        make_once(&place, requester.log, Box::pin(build)).await.map_err(|error| error.into_end(name))?;
        if again.is_some() {
            atomic_file::write(&newest, &key, PRIVATE, Durability::Synced).map_err(|error| {
                BuildError::Io { what: "note the new directory".to_owned(), error }.into_end(name)
            })?;
        }
        Ok((place, key))
    }
}

/// Returns the name that users are shown for the environment `wanted`.
fn display_name(wanted: &EnvironmentRef) -> String {
    let mut names = match wanted.definition() {
        // An environment with packages is not named after its base image.
        Some(inline) if inline.has_packages() => inline.list_own_keys(),
        _ => wanted.lookup_keys(),
    };
    names.pop().unwrap_or_else(|| NAMELESS.to_owned())
}

fn refuse(reason: String) -> End {
    End::CannotStart { reason }
}
