//! Gets an image into podman or docker: from the folder that machines share, or from its registry.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use rustix::fs::{FlockOperation, flock};
use tidegate_os::atomic_file::DraftFile;
use tidegate_spec::ImageName;
use tidegate_types::message::End;

use super::{
    cannot_start,
    engine::{ImageEngine, ImageEngineError, ImageFacts},
    login::LoginFile,
    private::ImageLogins,
    pull::{pull, pull_once},
    short_digest,
};
use crate::{
    environments::{EnvironmentUser, PreparationLog, make_private},
    threads::spawn_blocking,
};

/// An image that the engine has.
#[derive(Debug)]
pub(super) struct EngineImage {
    pub(super) facts: ImageFacts,
    /// The names that the engine has only because a run needed the image. They are deleted with the unpacked files.
    pub(super) own_names: Vec<String>,
}

/// The context for fetching one image for an attempt.
pub(super) struct ImageFetch<'a> {
    pub(super) engine: &'a ImageEngine,
    pub(super) name: &'a ImageName,
    pub(super) requester: EnvironmentUser<'a>,
    /// Where the machine unpacks images.
    pub(super) folder: &'a Path,
    pub(super) shared_folder: Option<&'a Path>,
}

impl ImageFetch<'_> {
    /// Fetches the image unless the engine has it. There is no time limit: a large image may take hours, and podman and
    /// docker give up on a silent registry by themselves.
    pub(super) async fn run(&self) -> Result<EngineImage, End> {
        // Lock before looking up the image, because an image that another run is still fetching is not yet marked as
        // private.
        let _lock = lock_image(self.folder, self.name, self.requester.log).await?;
        if let Some(facts) = self.find().await? {
            return Ok(EngineImage { facts, own_names: Vec::new() });
        }
        self.fetch().await
    }

    /// Fetches the image, or updates the engine's copy if `may_query` allows a request to the registry. If that request fails,
    /// the engine's copy is used.
    pub(super) async fn fetch_newest(&self, may_query: impl FnOnce() -> bool) -> Result<ImageFacts, End> {
        let name = self.name;
        let log = self.requester.log;
        let _lock = lock_image(self.folder, name, log).await?;
        let may_query = name.digest.is_none() && !name.has_no_registry() && may_query();
        let known = match self.find().await? {
            None => return Ok(self.fetch().await?.facts),
            Some(known) if !may_query => return Ok(known),
            Some(known) => known,
        };
        let login = LoginFile::fetch(self.requester.logins, std::slice::from_ref(name)).await?;
        log.line(&format!("asking the registry for a newer {name}"));
        if pull_once(self.engine, name, login.as_ref(), log).await.is_err() {
            log.line(&format!("the registry does not give {name}: the node's own copy is used"));
        }
        let Some(newer) = self.find().await?.filter(|found| found.id != known.id) else { return Ok(known) };
        if let Some(login) = login {
            ImageLogins::of(&self.folder.join(newer.id_digits())).restrict(login.fingerprint())?;
        }
        Ok(newer)
    }

    /// Fetches an image that the engine does not have. The caller must hold the image's lock.
    async fn fetch(&self) -> Result<EngineImage, End> {
        let name = self.name;
        let engine = self.engine.name();
        if name.has_no_registry() {
            return Err(cannot_start(format!(
                "this node has no image {name}, and no registry is named: make it on the node with `{engine} build` or `{engine} \
                 load`, or write the name of a registry before it"
            )));
        }
        let is_pulled = !self.load_shared().await;
        let mut login = None;
        if is_pulled {
            login = LoginFile::fetch(self.requester.logins, std::slice::from_ref(name)).await?;
            pull(self.engine, name, login.as_ref(), self.requester.log, self.folder).await?;
        }
        let facts = self.find().await?;
        let facts = facts
            .ok_or_else(|| cannot_start(format!("{engine} has fetched {name}, but does not know it")))?;
        let private = if is_pulled {
            login.map(|login| login.fingerprint().to_owned())
        } else {
            // An unreadable marker yields an empty fingerprint, which matches no credentials.
            self.shared_file()
                .map(|file| private_marker(&file))
                .filter(|marker| marker.exists())
                .map(|marker| fs::read_to_string(marker).unwrap_or_default())
        };
        if let Some(fingerprint) = &private {
            ImageLogins::of(&self.folder.join(facts.id_digits())).restrict(fingerprint)?;
        }
        if is_pulled {
            self.share(private.as_deref()).await;
        }
        let shared_name = self.shared_file().map(|_| self.shared_name());
        Ok(EngineImage {
            facts,
            own_names: shared_name.into_iter().chain(is_pulled.then(|| name.to_string())).collect(),
        })
    }

    async fn find(&self) -> Result<Option<ImageFacts>, End> {
        match self.engine.inspect(&self.name.to_string()).await.map_err(cannot_start)? {
            None if self.shared_file().is_some() => {
                self.engine.inspect(&self.shared_name()).await.map_err(cannot_start)
            }
            found => Ok(found),
        }
    }

    /// Returns the path of the image's archive in the shared folder, or `None` if the image is not shared. Only names
    /// with a digest are shared, since a tag may differ between machines.
    fn shared_file(&self) -> Option<PathBuf> {
        let folder = self.shared_folder.filter(|_| self.name.digest.is_some())?;
        Some(folder.join("images").join(self.shared_key()).with_extension("tar"))
    }

    /// Returns the tag under which the image is shared. A tag is needed because `save` and `load` preserve tags, but
    /// not digests.
    fn shared_name(&self) -> String {
        format!("localhost/tidegate-shared:{}", self.shared_key())
    }

    fn shared_key(&self) -> String {
        short_digest(format!("{} {}", self.name, std::env::consts::ARCH).as_bytes())
    }

    /// Loads the image from the shared folder into the engine. Returns `true` if another machine had shared the image
    /// and it was loaded.
    async fn load_shared(&self) -> bool {
        let Some(file) = self.shared_file().filter(|file| file.is_file()) else { return false };
        let log = self.requester.log;
        let file = file.display().to_string();
        log.line(&format!("loading the image {}, which another machine has fetched", self.name));
        let loaded = self.engine.execute(&["load", "--input", &file], None, log).await;
        loaded.inspect_err(|_printed| log.line(&format!("{file} cannot be loaded"))).is_ok()
    }

    /// Saves the image to the shared folder for other machines. The run does not need the shared copy, so a failure is
    /// only logged.
    async fn share(&self, fingerprint: Option<&str>) {
        let Some(file) = self.shared_file() else { return };
        let log = self.requester.log;
        let tag = self.shared_name();
        let save = async {
            let draft = DraftFile::beside(&file)?;
            self.engine.execute(&["tag", &self.name.to_string(), &tag], None, log).await?;
            make_private(file.parent().unwrap_or(&file), None)?;
            if let Some(fingerprint) = fingerprint {
                fs::write(private_marker(&file), fingerprint)?;
            }
            self.engine
                .execute(&["save", "--output", &draft.path().display().to_string(), &tag], None, log)
                .await?;
            draft.publish().map_err(ImageEngineError::Io)
        };
        if let Err(why) = save.await {
            log.line(&format!("cannot share the image with other machines as {}: {why}", file.display()));
        }
    }
}

/// Returns the path of the file that holds the fingerprint of the login with which the image in `shared` was fetched.
fn private_marker(shared: &Path) -> PathBuf {
    shared.with_extension("private")
}

/// Locks `image`, waiting until no other process of this machine fetches or builds it. Dropping the returned file
/// releases the lock.
pub(super) async fn lock_image(folder: &Path, image: &ImageName, log: &PreparationLog) -> Result<File, End> {
    let lock = folder.join(short_digest(image.to_string().as_bytes())).with_extension("fetching");
    let folder = folder.to_owned();
    let log = log.clone();
    let wait = move || {
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(lock)?;
        if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
            log.line("waiting for another run on this machine that fetches or builds the same image");
            flock(&file, FlockOperation::LockExclusive)?;
        }
        Ok::<_, io::Error>(file)
    };
    let taken = spawn_blocking(wait).await.map_err(io::Error::other).flatten();
    taken.map_err(|error| End::System { reason: format!("cannot lock the directory of images: {error}") })
}
