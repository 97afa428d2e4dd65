//! Parses `--environment`, and resolves it against the environments that the server knows.

use super::active_environment::{ACTIVE, HOST, find_at, require_active};
use super::destination::fetch_status;
use serde_json::json;
use std::path::Path;
use tidegate_api::Problem;
use tidegate_client::{Client, ClientError};
use tidegate_console::error::CliError;
use tidegate_spec::{CommandJob, Document, EnvironmentRef, ImageName, azure_environment, read_str};
use tidegate_types::asset::AssetKind;

/// The extensions of files that describe environments. A value with another extension is the name of a registered
/// environment, unless a file of that name exists.
const ENDINGS: [&str; 6] = ["txt", "in", "yml", "yaml", "toml", "lock"];

/// Parses the value of `--environment` into an `EnvironmentRef`.
pub fn parse_environment(written: &str) -> Result<EnvironmentRef, CliError> {
    let path = written.strip_prefix("file:").unwrap_or(written);
    // A project may be followed by extras and groups, as in `pyproject.toml[train]`.
    let file = path.strip_suffix(']').and_then(|rest| rest.rsplit_once('[')).map_or(path, |(file, _)| file);
    let is_file = Path::new(file)
        .extension()
        .is_some_and(|ending| ENDINGS.iter().any(|known| ending.eq_ignore_ascii_case(known)));
    let reference = match written.strip_prefix("azureml:") {
        Some(_) => json!(written),
        None if written.starts_with("venv:/") => json!(written),
        // Treat the value as a path only if it has a slash. Otherwise it may name a registered environment, which takes
        // precedence.
        None if written.contains('/')
            && let Some(existing) = find_at(Path::new(written))? =>
        {
            json!(existing)
        }
        // Refer to the file by its absolute path, so that paths inside it are relative to its own folder and not the
        // job's.
        None if is_file || path != written || Path::new(path).is_file() => {
            json!(format!("file:{}", std::path::absolute(path).map_err(anyhow::Error::from)?.display()))
        }
        // A value with a slash is an image, because names of registered environments have none.
        None if written.contains('/') && ImageName::parse(written).is_valid() => json!({"image": written}),
        None => json!(format!("azureml:{written}")),
    };
    let job = json!({"command": "true", "environment": reference}).to_string();
    match read_str(&job, "--environment", ".")? {
        Document::Command(job) => Ok(job.environment),
        _ => Err(CliError::Usage(format!("`{written}` is no environment"))),
    }
}

/// Returns the environment that `job` should use instead of the one that `--environment` named, or `None` to keep that
/// one. A name that the server does not know must be `active`, `host` or a directory that holds an environment.
pub fn adapt_environment(client: &Client, job: &CommandJob) -> Result<Option<EnvironmentRef>, CliError> {
    let EnvironmentRef::Reference(written) = &job.environment else {
        return Ok(None);
    };
    let Some(mut known) = list_mapped_unless_known(client, job)? else {
        return Ok(None);
    };
    let name = written.strip_prefix("azureml:").unwrap_or(written);
    if name == ACTIVE {
        return require_active(client, job).map(Some);
    }
    if name == HOST {
        return Ok(Some(EnvironmentRef::named_host()));
    }
    if let Some(existing) = find_at(Path::new(name))? {
        return Ok(Some(existing));
    }
    known.extend(client.assets(AssetKind::ENVIRONMENT)?.items.into_iter().map(|found| found.name));
    known.push(ACTIVE.to_owned());
    let advice = match job.environment.similar(&known) {
        _ if Path::new(name).is_dir() => "that directory holds no virtual or conda environment".to_owned(),
        Some(similar) => format!("did you mean `{similar}`?"),
        None => format!(
            "give a file such as requirements.txt, `{ACTIVE}`, `{HOST}`, the path of a virtual environment, or a name from \
             `tidegate environment list`"
        ),
    };
    let detail = format!("there is no environment {name}; {advice}");
    Err(Problem::new(404, "unknown-environment", "There is no such environment", detail).into())
}

/// Returns the environment names in the server's configuration if the job's environment reference matches nothing on
/// the server. Returns `None` if it matches, or if the server does not report its environments.
fn list_mapped_unless_known(client: &Client, job: &CommandJob) -> Result<Option<Vec<String>>, CliError> {
    let environment = &job.environment;
    if environment.is_preinstalled() || azure_environment(environment).is_some() {
        return Ok(None);
    }
    let Some(mapped) = fetch_status(client).and_then(|status| status.environments) else {
        return Ok(None);
    };
    if environment.lookup_keys().iter().any(|key| mapped.contains(key)) {
        return Ok(None);
    }
    let Some((name, _)) = environment.in_workspace() else { return Ok(Some(mapped)) };
    // Check only that the name is registered. A wrong version is reported on submission.
    match client.asset(AssetKind::ENVIRONMENT, name, EnvironmentRef::LATEST) {
        Ok(_) => Ok(None),
        Err(ClientError::Refused(problem)) if matches!(problem.status, 400 | 404 | 422) => Ok(Some(mapped)),
        Err(error) => Err(error.into()),
    }
}

/// Returns advice for a name such as `python:3.11`, which Tidegate reads as a registered environment but Docker reads
/// as an image. Returns `None` for other names.
fn image_advice(written: &str) -> Option<String> {
    let name = written.strip_prefix("azureml:").unwrap_or(written);
    let is_image = name.contains(':') && !name.contains('/') && ImageName::parse(name).is_valid();
    is_image.then(|| format!("for the container image of this name, write `--environment library/{name}`"))
}

/// Appends the text of `image_advice` to `error` if the server refused the name in `--environment` as unknown.
pub(crate) fn with_image_advice(mut error: CliError, written: Option<&str>) -> CliError {
    if let (CliError::Refused(problem), Some(advice)) = (&mut error, written.and_then(image_advice))
        && problem.word() == "unknown-environment"
    {
        problem.detail = format!("{}; {advice}", problem.detail);
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_flag_accepts_a_file_or_a_name() {
        let folder = tempfile::tempdir().unwrap();
        let list = folder.path().join("requirements.txt");
        std::fs::write(&list, "numpy\n").unwrap();
        assert_eq!(
            parse_environment("torch:2").unwrap(),
            EnvironmentRef::Reference("azureml:torch:2".to_owned())
        );
        assert_eq!(
            parse_environment("azureml:torch").unwrap(),
            EnvironmentRef::Reference("azureml:torch".to_owned())
        );
        let read = json!(parse_environment(&list.display().to_string()).unwrap());
        assert_eq!(read["conda_file"]["dependencies"][2], json!({"pip": ["numpy"]}));
        assert_eq!(
            json!(parse_environment("library/python:3").unwrap()),
            json!({"image": "library/python:3"})
        );
        let dockerfile = folder.path().join("Dockerfile");
        std::fs::write(&dockerfile, "FROM scratch\n").unwrap();
        let build = json!(parse_environment(&dockerfile.display().to_string()).unwrap())["build"].take();
        assert_eq!(build["path"].as_str().map(Path::new), Some(folder.path()));
        let missing = parse_environment("none/requirements.txt").unwrap_err().to_string();
        assert!(missing.contains("none/requirements.txt` cannot be read"), "{missing}");
    }
}
