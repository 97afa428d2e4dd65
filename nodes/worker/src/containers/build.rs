//! Builds images from a Dockerfile.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::Mutex,
};

use tidegate_scheduler::{ids::RunId, message::End};
use tidegate_spec::{Build, DataPath, ImageName, OutsideAccess};

use super::{
    cannot_start,
    dockerfile::Dockerfile,
    engine::ImageEngine,
    fetch::{EngineImage, ImageFetch, lock_image},
    login::LoginFile,
    private::ImageLogins,
    short_digest,
};
use crate::environments::EnvironmentUser;

const MAX_DOCKERFILE_BYTES: u64 = 1 << 20;
/// How many pairs of run and tag a node remembers.
const REMEMBERED_TAGS: usize = 1000;

/// The tags that a node has looked up in their registries, by run. The elements of an array ask once: registries limit requests.
#[derive(Debug, Default)]
pub(super) struct RequestedTags(Mutex<BTreeSet<(RunId, ImageName)>>);

impl RequestedTags {
    fn is_first(&self, run: RunId, image: &ImageName) -> bool {
        let mut requested = tidegate_os::locked(&self.0);
        if requested.len() >= REMEMBERED_TAGS {
            requested.pop_first();
        }
        requested.insert((run, image.clone()))
    }
}

/// Builds one image for an attempt.
pub(super) struct ImageBuild<'a> {
    pub(super) engine: &'a ImageEngine,
    pub(super) outside: &'a OutsideAccess,
    /// Where the machine unpacks images.
    pub(super) folder: &'a Path,
    pub(super) requested: &'a RequestedTags,
    pub(super) requester: EnvironmentUser<'a>,
}

impl ImageBuild<'_> {
    /// Builds the image, unless the engine has it, and returns it with its name. The last part of `build.path` tells folders with
    /// other files apart.
    pub(super) async fn run(&self, build: Option<&Build>) -> Result<(String, EngineImage), End> {
        let Self { engine, folder, requester: EnvironmentUser { log, logins, .. }, .. } = *self;
        let build =
            build.ok_or_else(|| cannot_start("the environment names neither an image nor a build"))?;
        let Some(DataPath::Local(context)) = &build.path else {
            return Err(cannot_start("`build.path` must be a directory with a Dockerfile"));
        };
        let context = PathBuf::from(context);
        let written = build.dockerfile_path.as_deref().unwrap_or("Dockerfile");
        let original = read_in(&context, written)
            .map_err(|error| cannot_start(format!("cannot read the Dockerfile `{written}`: {error}")))?;
        let Dockerfile { text, images } = Dockerfile::read(&original, self.outside).map_err(cannot_start)?;
        let mut key = format!("{}\n{written}\n{text}", context.file_name().unwrap_or_default().display());
        for (image, is_fetched) in &images {
            let id = self.find_base_image(image, *is_fetched).await?;
            key.extend(id.filter(|_| *is_fetched));
        }
        let images: Vec<ImageName> = images.into_keys().collect();
        // A build with a login may contain a private image, so it is not shared with other logins.
        let login = LoginFile::fetch(logins, &images).await?;
        key.extend(login.as_ref().map(LoginFile::fingerprint));
        let digits = short_digest(key.as_bytes());
        let name = format!("localhost/tidegate-build:{digits}");
        let _lock = lock_image(folder, &ImageName::parse(&name), log).await?;
        if engine.inspect(&name).await.map_err(cannot_start)?.is_none() {
            // podman passes a file of such a name through `cpp`, whose `#include` reads the node's files.
            let file = if text == original && !written.ends_with(".in") {
                context.join(written)
            } else {
                write_copy(&context, written, &text, &digits)?
            };
            log.line("building the image");
            let built = engine.build(&name, &file, &context, login.as_ref(), log).await;
            built.map_err(|printed| cannot_start(format!("the image cannot be built: {printed}")))?;
        }
        let facts = engine.inspect(&name).await.map_err(cannot_start)?;
        let facts =
            facts.ok_or_else(|| cannot_start(format!("{} does not know the image {name}", engine.name())))?;
        if login.is_some() {
            ImageLogins::of(&folder.join(facts.id_digits())).restrict("")?;
        }
        Ok((name.clone(), EngineImage { facts, own_names: vec![name] }))
    }

    /// The id of an image that the Dockerfile names, if the engine has it and the requester may use it.
    async fn find_base_image(&self, name: &ImageName, is_fetched: bool) -> Result<Option<String>, End> {
        let Self { engine, folder, requester, .. } = *self;
        let facts = if is_fetched {
            let fetch = ImageFetch { engine, name, requester, folder, shared_folder: None };
            let is_first = || requester.logins.is_none_or(|source| self.requested.is_first(source.run, name));
            Some(fetch.fetch_newest(is_first).await?)
        } else {
            engine.inspect(&name.to_string()).await.map_err(cannot_start)?
        };
        let Some(facts) = facts else { return Ok(None) };
        ImageLogins::of(&folder.join(facts.id_digits()))
            .admit(|| Ok(engine.clone()), name, requester)
            .await?;
        Ok(Some(facts.id))
    }
}

/// Reads a file of the user's folder. The agent may be root, so links must not lead out of it.
fn read_in(context: &Path, name: &str) -> std::io::Result<String> {
    let file = context.join(name).canonicalize()?;
    if !file.starts_with(context.canonicalize()?) {
        return Err(std::io::Error::other("it is outside of the directory of the build"));
    }
    if fs::metadata(&file)?.len() > MAX_DOCKERFILE_BYTES {
        return Err(std::io::Error::other("it has more than 1 MiB"));
    }
    Ok(String::from_utf8_lossy(&fs::read(file)?).into_owned())
}

/// Writes the changed Dockerfile beside the user's folder, where no `COPY` takes it, with the ignore file that has its name.
fn write_copy(context: &Path, written: &str, text: &str, digits: &str) -> Result<PathBuf, End> {
    let file = context.with_file_name(format!("{digits}.Dockerfile"));
    let write = || {
        match read_in(context, &format!("{written}.dockerignore")) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            rules => fs::write(file.with_extension("Dockerfile.dockerignore"), rules?)?,
        }
        fs::write(&file, text)
    };
    write().map_err(|error| End::System { reason: format!("cannot write {}: {error}", file.display()) })?;
    Ok(file)
}
