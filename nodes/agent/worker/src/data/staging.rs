//! Downloads or mounts each input, output and mount of an attempt before its command, and uploads what it has written
//! afterwards.

mod changes;
mod finishing;
mod tables;

use std::{
    fs::{self, DirBuilder, File},
    net::IpAddr,
    os::unix::fs::{DirBuilderExt, chown, symlink},
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use rustix::process::geteuid;
use tidegate_remote::{
    MountPlaces, RcloneMount, Remote, RemoteAccess, RemoteError, RemoteFault, RemoteListing,
    list_unsent_files, resolve_allowed,
};
use tidegate_spec::{RemotePath, RemoteStore};
use tidegate_wire::note::Note;

use super::{
    activity::TransferActivity,
    cache,
    files::{ItemMode, ItemRole, MOUNTS, StoreSecrets, TransferFailure, TransferItem, output_key},
    mounts::{self, MountFolder, is_mounted},
};
use crate::folder::plain_name;

type Staged<T> = Result<T, TransferFailure>;

pub(super) struct DataStaging<'a> {
    activity: &'a TransferActivity,
    access: RemoteAccess,
    by_rclone: Vec<LiveMount<'a>>,
    /// The mount points of the operator's commands.
    by_command: Vec<(&'a TransferItem, PathBuf)>,
}

struct LiveMount<'a> {
    item: &'a TransferItem,
    rclone: RcloneMount,
    point: PathBuf,
    has_failed: bool,
}

impl<'a> DataStaging<'a> {
    pub(super) fn new(activity: &'a TransferActivity) -> Self {
        let plan = &activity.plan;
        let access = RemoteAccess {
            allowed: plan.allowed.clone(),
            secrets: StoreSecrets::new(),
            rclone: plan.rclone.clone(),
            timeout: activity.timeout(),
            user: plan.user.clone(),
        };
        Self { activity, access, by_rclone: Vec::new(), by_command: Vec::new() }
    }

    fn mounts(&self) -> Staged<MountFolder> {
        Ok(MountFolder::of(&self.activity.folder)?)
    }

    /// Returns the folder of `item` on the node's disk.
    fn place(&self, item: &TransferItem) -> PathBuf {
        self.activity.folder.place(item)
    }

    fn cache(&self, item: &TransferItem) -> PathBuf {
        self.activity.folder.cache(item)
    }

    pub(super) fn begin(&mut self, secrets: StoreSecrets) -> Staged<()> {
        let activity = self.activity;
        let mounts = self.mounts()?;
        self.access.secrets = secrets;
        mounts.make(&activity.plan)?;
        for folder in [&activity.folder.0, &activity.folder.inputs(), &activity.folder.outputs()] {
            DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
            mounts::open_to_user(folder, &activity.plan)?;
        }
        for warning in &activity.plan.warnings {
            activity.note(Note::detail(warning.clone()));
        }
        for item in &activity.plan.items {
            activity.begin(format!("{}: {}", item.title(), item.source.address), 2);
            let path = self.stage(item, &mounts).map_err(|failure| failure.of(item))?;
            self.note_input_place(item, &path)?;
            let (key, path) = match item.role {
                ItemRole::Input => (item.name.clone(), path),
                ItemRole::Output => (output_key(&item.name), path),
                ItemRole::Mount if path == mounts.point(item) => (MOUNTS.to_owned(), mounts.named()),
                ItemRole::Mount => {
                    symlink(path, mounts.point(item)).map(|()| (MOUNTS.to_owned(), mounts.named()))?
                }
            };
            activity.change(|status| status.paths.push((key, path.display().to_string())));
        }
        activity.change(|status| {
            status.writable.retain(|path| !path.starts_with(mounts.named()));
            status.writable.push(mounts.named());
            status.is_ready = true;
        });
        Ok(())
    }

    /// Downloads or mounts one item, and returns the path or URL that the command gets for it.
    fn stage(&mut self, item: &'a TransferItem, mounts: &MountFolder) -> Staged<PathBuf> {
        let point = mounts.point(item);
        match &item.source.store {
            _ if item.mode == ItemMode::Direct => return Ok(item.source.url().into()),
            RemoteStore::Command { mount, .. } => return self.mount_by_command(item, mount, point),
            RemoteStore::Nfs { server, port, export } => {
                self.mount_nfs(item, server, *port, export, &mounts.export(item))?
            }
            _ => {}
        }
        let remote = self.open(item)?;
        let no_fuse = (item.mode == ItemMode::Mount && item.source.store.needs_rclone())
            .then(mounts::diagnose_fuse)
            .flatten();
        let can_mount = item.mode == ItemMode::Mount
            && no_fuse.is_none()
            && !matches!(item.source.store, RemoteStore::Web { .. });
        let listing = if item.is_written {
            if let Some(note) = remote.check_writing(item.is_file == Some(true))? {
                self.activity.note(Note::detail(format!("{}: {note}", item.title())));
            }
            RemoteListing::default()
        } else {
            self.list(item, &remote, can_mount)?
        };
        if let Some(why) = no_fuse.filter(|_| !listing.is_file) {
            if item.is_written && item.role == ItemRole::Mount {
                return Err(TransferFailure::transient(format!("this node cannot mount: {why}")));
            }
            let instead = if item.is_written { "uploaded after the command" } else { "downloaded" };
            self.activity.note(Note::detail(format!(
                "{} is {instead}, since this node cannot mount: {why}",
                item.title()
            )));
        }
        if can_mount && let Some((opened, real)) = remote.on_this_machine()? {
            return self.link_selected_files(
                item,
                &listing,
                self.show_folder(item, &opened, real, point, listing.is_file)?,
            );
        }
        if can_mount && !listing.is_file {
            let mount = self.mount_by_rclone(item, remote, mounts)?;
            return self.link_selected_files(item, &listing, mount);
        }
        if item.is_written {
            return self.make_output(item);
        }
        self.download(item, &remote, &listing, &point)
    }

    fn download(
        &self,
        item: &TransferItem,
        remote: &Remote,
        listing: &RemoteListing,
        point: &Path,
    ) -> Staged<PathBuf> {
        let cached = cache::fetch(self.activity, item, remote, listing)?;
        let view =
            self.show(cache::create_view(self.activity, &cached.files, listing, &self.place(item), point)?);
        if item.role == ItemRole::Input {
            self.watch_download(item, cached)?;
        }
        let file = match listing.entries.as_slice() {
            [file] if listing.is_file => file,
            _ => return Ok(view),
        };
        // The path is inserted into commands unquoted, so provide a symlink with a shell-safe name.
        let plain = view.join(plain_name(&file.path));
        if plain != view.join(&file.path) {
            self.access.act().and_then(|_acting| symlink(&file.path, &plain))?;
        }
        Ok(plain)
    }

    /// Opens the item's store. An NFS export is opened as the local folder at which it is mounted.
    fn open(&self, item: &TransferItem) -> Staged<Remote> {
        if !matches!(item.source.store, RemoteStore::Nfs { .. }) {
            return Ok(Remote::open(&item.source, &self.access)?);
        }
        let point = self.mounts()?.export(item);
        let mut access = self.access.clone();
        if !is_mounted(&point) {
            return Err(TransferFailure::transient(format!("{} is no longer mounted", item.source.address)));
        }
        let root = point.display().to_string();
        access.allowed.folders = vec![root.clone()];
        Ok(Remote::open(&RemotePath { store: RemoteStore::Folder { root }, ..item.source.clone() }, &access)?)
    }

    /// Lists the source of `item`, and checks it against the job. Each source is listed first, because a mount of a
    /// mistyped prefix, or with a wrong key, would succeed.
    fn list(&self, item: &TransferItem, remote: &Remote, can_mount: bool) -> Staged<RemoteListing> {
        let RemotePath { address, listing: recorded, .. } = &item.source;
        let listing = self.observe(item, remote, can_mount && recorded.is_none() && !item.is_evaluated)?;
        match (item.is_file, listing.is_file) {
            (Some(true), false) => {
                return Err(TransferFailure::permanent(format!(
                    "{address} is a directory; its `type` is `uri_folder`"
                )));
            }
            (Some(false), true) => {
                return Err(TransferFailure::permanent(format!(
                    "{address} is a file; its `type` is `uri_file`"
                )));
            }
            _ => {}
        }
        if recorded.as_ref().is_some_and(|recorded| *recorded != listing.digest()) {
            return Err(TransferFailure::permanent(format!(
                "the files of {address} have changed since this version was made; to use the present files, register them \
                 as a new version, or name this address"
            )));
        }
        if item.is_evaluated { self.evaluate(item, listing) } else { Ok(listing) }
    }

    /// Records the canonical form of `path` if `item` is an input, so that links into the input can be recognised.
    fn note_input_place(&self, item: &TransferItem, path: &Path) -> Staged<()> {
        if item.role == ItemRole::Input && item.mode != ItemMode::Direct {
            let real = self.access.act().and_then(|_acting| path.canonicalize())?;
            // The path as the command sees it may lead through another file server, which links then need too.
            self.activity.change(|status| status.input_places.extend([real, path.to_owned()]));
        }
        Ok(())
    }

    /// Adds `path` to the paths that a container sees, and returns it.
    fn show(&self, path: PathBuf) -> PathBuf {
        self.activity.change(|status| status.writable.push(path.clone()));
        path
    }

    fn make_output(&self, item: &TransferItem) -> Staged<PathBuf> {
        let place = self.place(item);
        DirBuilder::new().mode(0o700).create(&place)?;
        if let Some(user) = &self.access.user {
            chown(&place, Some(user.user), Some(user.group))?;
        }
        Ok(output_path(item, &self.show(place)))
    }

    /// Makes a folder of this machine available to the command, and returns its path. As root, bind-mounts the very
    /// folder that was checked, read-only unless `item` is written.
    fn show_folder(
        &self,
        item: &TransferItem,
        opened: &File,
        real: PathBuf,
        point: PathBuf,
        is_file: bool,
    ) -> Staged<PathBuf> {
        if geteuid().is_root() {
            let name = Path::new(&item.source.path).file_name().unwrap_or_default().to_string_lossy();
            let point = if is_file { point.with_extension(plain_name(&name)) } else { point };
            if is_file {
                File::create(&point)?;
            } else {
                fs::create_dir(&point)?;
            }
            match mounts::bind(opened, &point, item.is_written) {
                // Fall back if the bind mount fails, because even root may be unable to mount inside a container.
                Err(_) if !is_mounted(&point) => {
                    fs::remove_dir(&point).or_else(|_| fs::remove_file(&point))?
                }
                bound => return Ok(bound.map(|()| self.show(point))?),
            }
        }
        self.activity.change(|status| {
            let paths = if item.is_written { &mut status.writable } else { &mut status.read_only };
            paths.push(real.clone());
        });
        Ok(real)
    }

    fn mount_nfs(
        &self,
        item: &TransferItem,
        server: &str,
        port: Option<u16>,
        export: &str,
        point: &Path,
    ) -> Staged<()> {
        if !geteuid().is_root() {
            return Err(TransferFailure::permanent(
                "only a node that is root mounts NFS; mount it on the machine, and use a directory",
            ));
        }
        let checked = resolve_allowed(&self.access, server, port.unwrap_or(2049));
        let address =
            checked.map_err(|fault| RemoteError { address: item.source.address.clone(), fault })?[0];
        let host = match address.ip() {
            IpAddr::V4(four) => four.to_string(),
            IpAddr::V6(six) => format!("[{six}]"),
        };
        let options = format!(
            "nosuid,nodev,retry=0,port={},{}",
            address.port(),
            if item.is_written { "rw" } else { "ro" }
        );
        fs::create_dir(point)?;
        mounts::run(
            Command::new("mount").args(["-t", "nfs", "-o", &options, &format!("{host}:{export}")]).arg(point),
        )
    }

    fn mount_by_command(
        &mut self,
        item: &'a TransferItem,
        args: &[String],
        point: PathBuf,
    ) -> Staged<PathBuf> {
        fs::create_dir(&point)?;
        mounts::run_operator_command(args, &self.activity.plan, item, &point)?;
        if !is_mounted(&point) {
            return Err(TransferFailure::permanent(
                "its command has succeeded, but has mounted nothing at its last argument",
            ));
        }
        self.by_command.push((item, point.clone()));
        if !item.is_written && geteuid().is_root() {
            mounts::remount_read_only(&point)?;
        }
        self.probe(point)
    }

    fn mount_by_rclone(
        &mut self,
        item: &'a TransferItem,
        remote: Remote,
        mounts: &MountFolder,
    ) -> Staged<PathBuf> {
        let point = mounts.point(item);
        let cache = self.cache(item);
        let socket = mounts.sockets().join(self.by_rclone.len().to_string());
        // Keep the mount point private, so that nobody but root can write to it while nothing is mounted there.
        DirBuilder::new()
            .mode(0o700)
            .create(&point)
            .and_then(|()| DirBuilder::new().mode(0o700).create(&cache))?;
        let keep_free_bytes = cache::read_disk_space(&cache)?.reserved_bytes;
        self.activity
            .change(|status| drop(status.cached_below.insert(item.key(), remote.cached_below().into())));
        let mut rclone = remote
            .mount(&MountPlaces { point: point.clone(), cache, socket, keep_free_bytes }, item.is_written)?;
        while !is_mounted(&point) {
            let ended = rclone.try_wait();
            thread::sleep(Duration::from_millis(20));
            if let Some(status) = ended {
                let fault = rclone
                    .take_error()
                    .unwrap_or_else(|| RemoteFault::Failed(format!("rclone has ended ({status})")));
                return Err(RemoteError { address: item.source.address.clone(), fault }.into());
            }
        }
        self.by_rclone.push(LiveMount { item, rclone, point: point.clone(), has_failed: false });
        self.probe(point)
    }

    /// Checks that the run's user can list the mount at `point`, and makes the mount visible to a container.
    fn probe(&self, point: PathBuf) -> Staged<PathBuf> {
        let listed = self.access.act().and_then(|_acting| fs::read_dir(&point)?.next().transpose());
        listed.map_err(|error| {
            TransferFailure::transient(format!("it is mounted, but cannot be listed: {error}"))
        })?;
        Ok(self.show(point))
    }

    /// Fails if an earlier transfer process had mounts by rclone, since they have died with it.
    pub(super) fn check_inherited_mounts(&self) -> Staged<()> {
        let lost = self.activity.plan.items.iter().find(|item| self.cache(item).exists());
        lost.map_or(Ok(()), |item| Err(died(item, "its process was killed")))
    }

    /// Ends a mount whose store has stopped responding, and fails. A process that waits for such a mount cannot even be
    /// killed.
    pub(super) fn check_stores(&mut self) -> Staged<()> {
        for at in 0..self.by_rclone.len() {
            if let Err(fault) = self.by_rclone[at].rclone.check_downloads() {
                let item = self.by_rclone.remove(at).item;
                let error = RemoteError { address: item.source.address.clone(), fault };
                return Err(TransferFailure::from(error).of(item));
            }
        }
        Ok(())
    }

    pub(super) fn check_mounts(&mut self) -> Staged<()> {
        for mount in &mut self.by_rclone {
            let fault = mount.rclone.take_error();
            // Fail on I/O errors: programs mistake a directory that cannot be listed for an empty one, and could
            // succeed with missing data.
            if let Some(fault) = mount.rclone.take_io_error() {
                let error = RemoteError { address: mount.item.source.address.clone(), fault };
                return Err(TransferFailure::from(error).of(mount.item));
            }
            // Add a note with the cause, because the command sees only a generic I/O error.
            if let Some(fault) = fault.filter(|_| !mount.has_failed) {
                mount.has_failed = true;
                self.activity.note(Note::detail(format!(
                    "{}: {}: {fault}",
                    mount.item.title(),
                    mount.item.source.address
                )));
            }
            if let Some(status) = mount.rclone.try_wait() {
                return Err(died(mount.item, &format!("rclone has ended ({status})")));
            }
        }
        let points = self.by_rclone.iter().map(|mount| (mount.item, &mount.point));
        let mut points = points.chain(self.by_command.iter().map(|(item, point)| (*item, point)));
        if let Some((item, _)) = points.find(|(_, point)| !is_mounted(point)) {
            return Err(died(item, "it was unmounted"));
        }
        for LiveMount { item, .. } in self.by_rclone.iter().filter(|mount| mount.item.is_written) {
            let cache = self.cache(item);
            if cache::read_disk_space(&cache)?.free_bytes < self.activity.plan.keep_free_bytes
                && list_unsent_files(&cache).is_ok_and(|all| !all.is_empty())
            {
                return Err(TransferFailure::transient(
                    "the run writes faster than its files arrive, and the node's disk is nearly full",
                )
                .of(item));
            }
        }
        Ok(())
    }

    pub(super) fn replace_secrets(&mut self, secrets: StoreSecrets) {
        let before = std::mem::replace(&mut self.access.secrets, secrets);
        for mount in &mut self.by_rclone {
            let source = &mount.item.source;
            if source.store.secrets().iter().any(|name| before.get(name) != self.access.secrets.get(name)) {
                match Remote::open(source, &self.access)
                    .and_then(|remote| remote.give_keys(&mut mount.rclone))
                {
                    Ok(()) => self.activity.log(&format!("{} has its new secret", mount.item.title())),
                    Err(error) => self.activity.note(Note::detail(format!(
                        "{}: its secret was replaced: {error}",
                        mount.item.title()
                    ))),
                }
            }
        }
    }

    /// Stops the rclone processes of all mounts. Files that have not been uploaded stay in the caches.
    pub(super) fn end_mounts(&mut self) {
        self.by_rclone.clear();
    }
}

fn died(item: &TransferItem, how: &str) -> TransferFailure {
    TransferFailure::transient(format!("the mount of {} has died: {how}", item.source.address)).of(item)
}

/// Returns the path at which the command writes the output `item`, which is uploaded from `place`.
fn output_path(item: &TransferItem, place: &Path) -> PathBuf {
    let name = Path::new(&item.source.path).file_name().filter(|_| item.is_file == Some(true));
    name.map_or(place.to_owned(), |name| place.join(plain_name(&name.to_string_lossy())))
}
