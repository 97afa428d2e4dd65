//! The names by which an environment is looked up and shown.

use super::{CondaFile, EnvironmentRef, InlineEnvironment};
use crate::diagnostics::suggestion::nearest;

impl EnvironmentRef {
    /// The name that refers to the version that was added last.
    pub const LATEST: &str = "latest";

    /// Returns the name among `known` that is most similar to the environment's, if one is similar enough to be meant.
    pub fn similar<'a>(&self, known: &'a [String]) -> Option<&'a str> {
        let keys = self.lookup_keys();
        keys.iter().rev().find_map(|key| nearest(key, known.iter().map(String::as_str)))
    }

    /// Returns the name under which users see the environment: the reference as written, `name:version`, the image, or
    /// a description of what it is made of.
    pub fn title(&self) -> String {
        let environment = match self {
            EnvironmentRef::Reference(written) => return written.clone(),
            EnvironmentRef::Inline(environment) => environment,
        };
        let InlineEnvironment { name, version, image, conda_file, project, .. } = environment.as_ref();
        match (name, image, conda_file) {
            (Some(name), _, _) => match version {
                Some(version) => format!("{name}:{version}"),
                None => name.clone(),
            },
            (None, Some(image), _) => image.clone(),
            (None, None, Some(conda)) => match conda.name() {
                Some(name) => format!("conda:{name}"),
                None => "the packages of the job".to_owned(),
            },
            (None, None, None) if project.is_some() => "the locked packages of the job".to_owned(),
            (None, None, None) => "the image that the job builds".to_owned(),
        }
    }

    /// Returns the name and version if this is a reference to an environment of the workspace: `azureml:NAME`,
    /// `azureml:NAME:VERSION` or `azureml:NAME@latest`. The first and the last mean the version
    /// [`LATEST`](EnvironmentRef::LATEST). Returns `None` for anything else.
    pub fn in_workspace(&self) -> Option<(&str, &str)> {
        let EnvironmentRef::Reference(written) = self else { return None };
        let bare = written.strip_prefix("azureml:").filter(|rest| !rest.contains('/') && !self.is_host())?;
        match bare.split_once(':').or_else(|| bare.split_once('@')) {
            Some((_, label)) if label != Self::LATEST && !bare.contains(':') => None,
            Some(named) => Some(named),
            None => Some((bare, Self::LATEST)),
        }
    }

    /// Returns the keys by which a node looks the environment up in its table, the most specific first.
    ///
    /// A reference gives: the text as written, `name:version` or `name@label`, `name`. An inline definition gives: the
    /// image with and without its tag, each also without `docker.io/` and `library/`; its own name; `conda:NAME` with
    /// the name in an inline conda file. If it has packages, the image comes last, because that says nothing about them.
    pub fn lookup_keys(&self) -> Vec<String> {
        let mut keys = Vec::new();
        match self {
            EnvironmentRef::Reference(written) => {
                keys.push(written.clone());
                let (name, version) = split_reference(written);
                keys.extend(version.map(|version| format!("{name}{version}")));
                keys.push(name.to_owned());
            }
            EnvironmentRef::Inline(environment) => {
                let (of_image, own) = (environment.list_image_keys(), environment.list_own_keys());
                keys = if environment.has_packages() { [own, of_image] } else { [of_image, own] }.concat();
            }
        }
        let mut seen = std::collections::BTreeSet::new();
        keys.retain(|key| seen.insert(key.clone()));
        keys
    }
}

impl InlineEnvironment {
    /// Returns `true` if the environment has a conda file or a project.
    pub fn has_packages(&self) -> bool {
        self.conda_file.is_some() || self.project.is_some()
    }

    /// Returns the [keys](EnvironmentRef::lookup_keys) that name the whole environment, and not only its image.
    pub fn list_own_keys(&self) -> Vec<String> {
        let mut keys = Vec::new();
        if let Some(name) = &self.name {
            keys.extend(self.version.as_ref().map(|version| format!("{name}:{version}")));
            keys.push(name.clone());
        }
        keys.extend(self.conda_file.as_ref().and_then(CondaFile::name).map(|name| format!("conda:{name}")));
        keys
    }

    fn list_image_keys(&self) -> Vec<String> {
        let mut keys = Vec::new();
        for image in self.image.iter().flat_map(|image| [image.as_str(), strip_tag(image)]) {
            let short = image.strip_prefix("docker.io/").unwrap_or(image);
            let short = short.strip_prefix("library/").unwrap_or(short);
            keys.extend([image.to_owned(), short.to_owned()]);
        }
        keys
    }
}

impl CondaFile {
    /// Returns the `name` in the conda file, if its content is inline and has one.
    fn name(&self) -> Option<&str> {
        let CondaFile::Inline(content) = self else { return None };
        content.get("name")?.as_str()
    }
}

/// Splits a reference into its name and its `:version` or `@label`.
fn split_reference(written: &str) -> (&str, Option<String>) {
    if written.contains('/') {
        // The long form is `.../environments/NAME/versions/V` or `.../environments/NAME/labels/L`.
        let mut parts = written.split('/').skip_while(|part| *part != "environments").skip(1);
        let name = parts.next().unwrap_or(written);
        return match (parts.next(), parts.next()) {
            (Some("versions"), Some(version)) => (name, Some(format!(":{version}"))),
            (Some("labels"), Some(label)) => (name, Some(format!("@{label}"))),
            _ => (name, None),
        };
    }
    let bare = written.strip_prefix("azureml:").unwrap_or(written);
    match bare.find([':', '@']) {
        Some(at) => (&bare[..at], Some(bare[at..].to_owned())),
        None => (bare, None),
    }
}

/// Removes the tag and the digest from an image name, but not the port of its registry.
fn strip_tag(image: &str) -> &str {
    let image = image.split_once('@').map_or(image, |(image, _)| image);
    match image.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => name,
        _ => image,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(written: &str) -> Vec<String> {
        EnvironmentRef::Reference(written.to_owned()).lookup_keys()
    }

    fn image_keys(image: &str) -> Vec<String> {
        let environment = InlineEnvironment { image: Some(image.to_owned()), ..InlineEnvironment::default() };
        EnvironmentRef::inline(environment).lookup_keys()
    }

    #[test]
    fn environment_reference_is_looked_up_by_its_parts() {
        assert_eq!(keys("azureml:sk@latest"), ["azureml:sk@latest", "sk@latest", "sk"]);
        assert_eq!(keys("azureml:sk:12"), ["azureml:sk:12", "sk:12", "sk"]);
        assert_eq!(keys("azureml:sk"), ["azureml:sk", "sk"]);
        let registry = "azureml://registries/azureml/environments/sklearn-1.5/labels/latest";
        assert_eq!(keys(registry), [registry, "sklearn-1.5@latest", "sklearn-1.5"]);
        let resource = "azureml:/subscriptions/s/workspaces/w/environments/e/versions/1";
        assert_eq!(keys(resource), [resource, "e:1", "e"]);
    }

    #[test]
    fn only_short_references_name_workspace_environments() {
        for (written, expected) in [
            ("azureml:torch", Some(("torch", "latest"))),
            ("azureml:torch@latest", Some(("torch", "latest"))),
            ("azureml:torch:2.1", Some(("torch", "2.1"))),
            ("azureml:torch@stable", None),
            ("azureml://registries/azureml/environments/torch/versions/1", None),
            (super::super::HOST, None),
        ] {
            assert_eq!(EnvironmentRef::Reference(written.to_owned()).in_workspace(), expected, "{written}");
        }
    }

    #[test]
    fn misspelled_environment_name_gets_a_suggestion() {
        let known = ["torch".to_owned(), "sklearn".to_owned()];
        let similar = |written: &str| EnvironmentRef::Reference(written.to_owned()).similar(&known);
        assert_eq!(similar("azureml:sklern:12"), Some("sklearn"));
        assert_eq!(similar("azureml:python@latest"), None);
    }

    #[test]
    fn an_image_is_looked_up_with_and_without_its_tag() {
        let expected = ["library/python:latest", "python:latest", "library/python", "python"];
        assert_eq!(image_keys("library/python:latest"), expected);
        assert_eq!(image_keys("host:5000/x"), ["host:5000/x"]);
        assert_eq!(image_keys("host:5000/x:1@sha256:ab"), ["host:5000/x:1@sha256:ab", "host:5000/x"]);
    }
}
