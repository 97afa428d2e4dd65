//! A mount by rclone. What is written goes to a cache first, and rclone's exit code does not say whether it has arrived. Its
//! records in that cache do.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::mpsc::Receiver;
use std::time::Duration;

use serde_json::{Value, json};

use crate::access::OnMoved;
use crate::error::RemoteFault;
use crate::folder::scan;
use crate::listing::ListDepth;
use crate::rclone::{OwnedChild, Rclone, RcloneLine};
use crate::settings::REMOTE;

/// What a mount has on this machine. No other mount may use any of it.
#[derive(Debug, Clone)]
pub struct MountPlaces {
    pub point: PathBuf,
    pub cache: PathBuf,
    /// A short path in a closed folder, at which rclone takes new keys.
    pub socket: PathBuf,
    /// What was read or has arrived is dropped from the cache when the disk has less free.
    pub keep_free_bytes: u64,
}

/// Dropping it ends rclone, and leaves a dead mount that the caller detaches.
pub struct RcloneMount {
    child: OwnedChild,
    rclone: Rclone,
    log: Receiver<RcloneLine>,
    socket: PathBuf,
}

impl RcloneMount {
    pub(crate) fn start(
        rclone: Rclone,
        places: &MountPlaces,
        is_writable: bool,
    ) -> Result<Self, RemoteFault> {
        let mut words =
            vec!["mount", "--file-perms=0777", "--umask=077", "--dir-cache-time=30s", "--poll-interval=0"];
        // Without a buffer for each open file; the cache reads ahead.
        words.extend([
            "--vfs-cache-mode=full",
            "--buffer-size=0",
            "--vfs-cache-poll-interval=10s",
            "--vfs-fast-fingerprint",
        ]);
        words.extend(["--vfs-write-back=1s", "--transfers=8", "--rc", "--rc-no-auth"]);
        words.extend((!is_writable).then_some("--read-only"));
        let mut command = rclone.command(&words, None)?;
        command.arg(format!("--timeout={}s", rclone.access.patience.as_secs()));
        command.arg(format!("--vfs-cache-min-free-space={}B", places.keep_free_bytes));
        command
            .arg(format!("--rc-addr=unix://{}", places.socket.display()))
            .arg("--cache-dir")
            .arg(&places.cache);
        if let Some(user) = &rclone.access.user {
            command.args(["--allow-other", "--default-permissions"]);
            command.args([format!("--uid={}", user.user), format!("--gid={}", user.group)]);
        }
        let (child, log) = rclone.spawn(command.args(["--", &rclone.folder]).arg(&places.point))?;
        Ok(Self { child, rclone, log, socket: places.socket.clone() })
    }

    /// The first error since the last call.
    pub fn take_error(&mut self) -> Option<RemoteFault> {
        let errors: Vec<RcloneLine> = self.log.try_iter().filter(RcloneLine::is_error).collect();
        errors.first().map(|line| self.rclone.fault(line))
    }

    /// How rclone has ended, if it has.
    pub fn ended(&mut self) -> Option<std::process::ExitStatus> {
        self.child.0.try_wait().ok().flatten()
    }

    /// How many bytes have passed between rclone and the store.
    pub fn bytes(&self) -> u64 {
        self.rclone.proxy.bytes()
    }

    /// Gives the keys of `new` to the running rclone. Only its backend for S3 takes them.
    pub(crate) fn take_keys(&mut self, new: &Rclone) -> Result<(), RemoteFault> {
        let keys = new
            .options
            .iter()
            .filter(|(key, _)| matches!(*key, "access_key_id" | "secret_access_key" | "session_token"));
        let keys: serde_json::Map<String, Value> =
            keys.map(|(key, value)| ((*key).to_owned(), json!(value))).collect();
        if keys.is_empty() {
            return Err(RemoteFault::Invalid(
                "a mount of this kind of store keeps the keys with which it began".to_owned(),
            ));
        }
        let body = json!({"command": "set", "fs": self.rclone.folder, "opt": keys}).to_string();
        let head = format!(
            "POST /backend/command HTTP/1.0\r\ncontent-type: application/json\r\ncontent-length: {}",
            body.len()
        );
        let mut status = [0; 12];
        let called = UnixStream::connect(&self.socket).and_then(|mut socket| {
            socket.set_read_timeout(Some(Duration::from_secs(10)))?;
            write!(socket, "{head}\r\n\r\n{body}").and_then(|()| socket.read_exact(&mut status))
        });
        called.map_err(RemoteFault::at(&self.socket))?;
        self.rclone.secrets.extend(new.secrets.iter().cloned());
        if status.ends_with(b"200") {
            Ok(())
        } else {
            Err(RemoteFault::failed("rclone has refused the new keys"))
        }
    }
}

/// The files in the cache of a mount that have not arrived, by their paths there, each with whether the cache has all of it.
pub fn unsent_files(cache: &Path) -> Result<Vec<(String, bool)>, RemoteFault> {
    let records = cache.join("vfsMeta");
    if !records.exists() {
        return Ok(Vec::new());
    }
    let listing = scan(&records, ListDepth::All, &mut |_| (), &mut |name| Err(RemoteFault::Name(name)))?;
    let unsent = listing.files().filter_map(|file| {
        let path = records.join(&file.path);
        // A record that cannot be read is being written, so it counts.
        let record: Value = serde_json::from_slice(&fs::read(path).ok()?).unwrap_or_default();
        // Its size and parts are written at the first change, and again when the file is closed.
        let size = fs::metadata(cache.join("vfs").join(&file.path)).ok()?.len();
        let parts = record["Rs"].as_array().into_iter().flatten();
        let is_whole = parts.filter_map(|part| part["Size"].as_u64()).sum::<u64>() == size;
        (record["Dirty"] != false).then(|| (file.path.clone(), is_whole))
    });
    Ok(unsent.collect())
}

impl Rclone {
    /// Where the cache of a mount has the mounted path, below its folder for the remote.
    pub(crate) fn cached_below(&self) -> &str {
        self.target[REMOTE.len() + 1..].trim_matches('/')
    }

    /// Uploads what a mount that has ended has left in its cache.
    pub(crate) fn upload_unsent(&self, cache: &Path, on_moved: OnMoved<'_>) -> Result<(), RemoteFault> {
        let unsent = unsent_files(cache)?;
        // The cache has a folder for the remote, whose name rclone extends, and below it the whole path.
        let Some((remote, _)) = unsent.first().and_then(|(path, _)| path.split_once('/')) else {
            return Ok(());
        };
        let root = Path::new(remote).join(self.cached_below());
        let below = |path: &String| {
            Path::new(path).strip_prefix(&root).map_or(path.clone(), |it| it.display().to_string())
        };
        let names = |whole: bool| -> Vec<String> {
            unsent.iter().filter(|it| it.1 == whole).map(|it| below(&it.0)).collect()
        };
        self.upload_files(&cache.join("vfs").join(&root), names(true), false, on_moved)?;
        let (files, cause) = (
            names(false),
            Box::new(RemoteFault::failed(
                "they were not closed, or the store did not send their unchanged parts",
            )),
        );
        if files.is_empty() { Ok(()) } else { Err(RemoteFault::Unsent { files, cause }) }
    }
}
