//! Builds images from a Dockerfile.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use tidegate_scheduler::message::End;
use tidegate_spec::{Build, DataPath, ImageName, OutsideAccess, OutsideForbidden};

use super::{
    cannot_start,
    engine::ImageEngine,
    fetch::{EngineImage, ImageFetch, take_turn},
    login::LoginFile,
    private::ImageLogins,
    short_digest,
};
use crate::environments::EnvironmentUser;

/// Builds the image, unless the engine has it, and returns it with its name. The last part of `build.path` tells folders with other
/// files apart.
pub(super) async fn build(
    engine: &ImageEngine,
    build: Option<&Build>,
    outside: &OutsideAccess,
    folder: &Path,
    requester: EnvironmentUser<'_>,
) -> Result<(String, EngineImage), End> {
    let EnvironmentUser { log, logins, .. } = requester;
    let build = build.ok_or_else(|| cannot_start("the environment names neither an image nor a build"))?;
    let Some(DataPath::Local(context)) = &build.path else {
        return Err(cannot_start("`build.path` must be a folder with a Dockerfile"));
    };
    let context = PathBuf::from(context);
    let wanted = context.join(build.dockerfile_path.as_deref().unwrap_or("Dockerfile"));
    let text = fs::read_to_string(&wanted)
        .map_err(|error| cannot_start(format!("cannot read the Dockerfile {}: {error}", wanted.display())))?;
    let (text, bases) = with_local_images(&text, outside).map_err(cannot_start)?;
    let files = context.file_name().unwrap_or_default().display();
    // An image that is built with a login is one of its own, since it may contain a private one.
    let private = LoginFile::fetch(logins, &bases).await?.map(|login| login.fingerprint().to_owned());
    let digits =
        short_digest(format!("{files}\n{text}{}", private.as_deref().unwrap_or_default()).as_bytes());
    let name = format!("localhost/tidegate-build:{digits}");
    let _turn = take_turn(folder, &ImageName::parse(&name), log).await?;
    if engine.inspect(&name).await.map_err(cannot_start)?.is_none() {
        let file = folder.join(format!("{digits}.Dockerfile"));
        fs::write(&file, text)
            .map_err(|error| End::System { reason: format!("cannot write {}: {error}", file.display()) })?;
        for base in &bases {
            match engine.inspect(&base.to_string()).await.map_err(cannot_start)? {
                None if private.is_some() && !base.has_no_registry() => {
                    drop(
                        ImageFetch { engine, name: base, requester, folder, shared_folder: None }
                            .run()
                            .await?,
                    );
                }
                None => {}
                Some(facts) => {
                    let allowed = ImageLogins::of(&folder.join(facts.id_digits()));
                    allowed.admit(|| Ok(engine.clone()), base, requester).await?;
                }
            }
        }
        log.line("building the image");
        let login = LoginFile::fetch(logins, &bases).await?;
        let (file, context) = (file.display().to_string(), context.display().to_string());
        let arguments = ["build", "--tag", &name, "--file", &file, &context];
        let built = engine.execute(&arguments, login.as_ref(), log).await;
        built.map_err(|printed| cannot_start(format!("the image cannot be built: {printed}")))?;
    }
    let facts = engine.inspect(&name).await.map_err(cannot_start)?;
    let facts =
        facts.ok_or_else(|| cannot_start(format!("{} does not know the image {name}", engine.name())))?;
    if private.is_some() {
        ImageLogins::of(&folder.join(facts.id_digits())).restrict("")?;
    }
    Ok((name.clone(), EngineImage { facts, own_names: vec![name] }))
}

/// A Dockerfile needs an image from outside of the cluster, where nothing may be asked.
#[derive(Debug, thiserror::Error)]
enum DockerfileError {
    #[error("the Dockerfile says `{line}`: write the image without a variable, so that a local one is found")]
    VariableImage { line: String },
    #[error(transparent)]
    Outside(#[from] OutsideForbidden),
}

/// The Dockerfile with the local images in place of those from outside, and these images.
fn with_local_images(
    dockerfile: &str,
    outside: &OutsideAccess,
) -> Result<(String, Vec<ImageName>), DockerfileError> {
    let mut stages = BTreeSet::from(["scratch".to_owned()]);
    let (mut lines, mut bases) = (Vec::new(), Vec::new());
    for line in dockerfile.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let is_from = words.first().is_some_and(|word| word.eq_ignore_ascii_case("from"));
        let image = words.iter().skip(1).find(|word| !word.starts_with("--")).filter(|_| is_from);
        let Some(image) = image else {
            lines.push(line.to_owned());
            continue;
        };
        if image.contains('$') && !outside.allowed {
            return Err(DockerfileError::VariableImage { line: line.to_owned() });
        }
        let is_known = stages.contains(&image.to_lowercase()) || image.contains('$');
        lines.push(if is_known {
            line.to_owned()
        } else {
            let local = ImageName::resolve(image, outside)?;
            let line = line.replacen(image, &local.to_string(), 1);
            bases.push(local);
            line
        });
        if let [.., word, stage] = words[..]
            && word.eq_ignore_ascii_case("as")
        {
            stages.insert(stage.to_lowercase());
        }
    }
    Ok((lines.join("\n") + "\n", bases))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dockerfile_is_built_from_local_images() {
        let mirrors = [("docker.io/library/".to_owned(), "localhost:5000/".to_owned())].into();
        let closed = OutsideAccess { allowed: false, mirrors };
        let text = "FROM --platform=linux/amd64 python:3 AS base\nRUN echo from x\nfrom base\nFROM scratch";
        let expected = text.replace("python:3", "localhost:5000/python:3") + "\n";
        let bases = vec![ImageName::parse("localhost:5000/python:3")];
        assert_eq!(with_local_images(text, &closed).unwrap(), (expected, bases));
        assert!(with_local_images("FROM quay.io/x", &closed).unwrap_err().to_string().contains("quay.io/x"));
        assert!(with_local_images("ARG V\nFROM python:$V", &closed).is_err());
    }
}
