//! The data folder of a machine that has joined a cluster.
//!
//! ```text
//! lock            held by `tidegate worker run`
//! machine.key     the machine's private key: certificates are renewed, and the key stays
//! machine.toml    the membership; the machine is a member as long as the file exists
//! authority.pem   certificate of the cluster's CA
//! vm.json         only on a rented VM: where it asks for eviction notices, and how it powers off
//! n5/             one folder for each node, with `worker.toml`, the node's certificate and its runs
//! environments/, gpus-in-use     what all nodes of the machine share
//! ```

use crate::error::MemberError;
use anyhow::{Context as _, anyhow};
use serde::{Deserialize, Serialize};
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tidegate_client::user_folder;
use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_os::env_vars;
use tidegate_os::unix_user::run_as_account;
use tidegate_store::{FolderLock, StoreError};
use tidegate_transport::tls::{CaCert, MachineKey};
use tidegate_worker::WorkerConfig;

/// The data folder of root, and so of the systemd unit.
const SYSTEM_FOLDER: &str = "/var/lib/tidegate-worker";
const MEMBER_MAX_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug)]
pub struct MachineFolder(PathBuf);

/// The content of `machine.toml`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MachineFile {
    /// The machine's name in its cluster.
    pub name: String,
    pub cluster: String,
    pub workspace: String,
    pub pool: String,
    /// Numbers of the machine's nodes.
    pub nodes: Vec<u64>,
    /// URLs of the controllers.
    pub servers: Vec<String>,
    /// The time without contact after which the machine's runs are queued again, in seconds.
    pub lost_after_s: f64,
}

impl MachineFolder {
    /// Returns the folder `named`, or this user's default folder if it is `None`.
    pub fn choose(named: Option<&Path>) -> anyhow::Result<MachineFolder> {
        let folder = match named {
            Some(named) => {
                std::path::absolute(named).with_context(|| format!("cannot use {}", named.display()))?
            }
            None if rustix::process::geteuid().is_root() => SYSTEM_FOLDER.into(),
            None => user_folder(env_vars::XDG_DATA_HOME, ".local/share")?.with_file_name("tidegate-worker"),
        };
        Ok(MachineFolder(folder))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Returns `true` if this is the folder that the systemd unit uses.
    pub fn is_of_system(&self) -> bool {
        self.0 == Path::new(SYSTEM_FOLDER)
    }

    /// Creates the folder, which only its owner can open.
    pub(crate) fn create(&self) -> anyhow::Result<()> {
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        made.with_context(|| format!("cannot create {}", self.0.display()))
    }

    /// Locks the folder against other agents. Returns `None` if agents are already running.
    pub(crate) fn lock(&self) -> anyhow::Result<Option<FolderLock>> {
        match FolderLock::take(&self.0) {
            Ok(lock) => Ok(Some(lock)),
            Err(StoreError::InUse { .. }) => Ok(None),
            Err(error) => Err(error).context("cannot lock the machine's data directory"),
        }
    }

    /// Returns `true` if `tidegate worker run` is using the folder now.
    pub fn is_running(&self) -> anyhow::Result<bool> {
        Ok(self.lock()?.is_none())
    }

    /// Reads the membership, or returns `None` if the machine is not a member.
    pub fn member(&self) -> anyhow::Result<Option<MachineFile>> {
        let path = self.member_file();
        let doing = || format!("cannot read {}", path.display());
        let length = match fs::metadata(&path) {
            Ok(file) => file.len(),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error).with_context(doing),
        };
        if length > MEMBER_MAX_BYTES {
            return Err(anyhow!("{} is too large: it has {length} bytes", path.display()));
        }
        let text = fs::read_to_string(&path).with_context(doing)?;
        toml::from_str(&text).map(Some).with_context(doing)
    }

    /// Reads the membership. If the machine is not a member, returns an error that explains how to join.
    pub fn require_membership(&self) -> Result<MachineFile, MemberError> {
        self.member()?.ok_or_else(|| {
            let as_root = if !self.is_of_system() && Path::new(SYSTEM_FOLDER).exists() {
format!("; for the machine that root has joined, use `sudo` or `--data {SYSTEM_FOLDER}`")
} else {
String::new()
};
            MemberError::Refused(format!(
                "this machine has joined no cluster: {} has no membership. Get a token with `tidegate token create --for \
                 worker --pool NAME` on a controller, and run `tidegate worker join TOKEN` here{as_root}",
                self.0.display()
            ))
        })
    }

    pub(crate) fn set_member(&self, member: &MachineFile) -> anyhow::Result<()> {
        let text = toml::to_string(member).context("cannot write the membership")?;
        write_private(&self.member_file(), text.as_bytes())
    }

    /// Ends the membership on this machine. Agents that are running notice it, and end with their runs.
    pub(crate) fn forget_member(&self) -> anyhow::Result<()> {
        remove_file(&self.member_file())
    }

    /// Deletes what is left when all nodes are gone. That includes the key, so that a stolen copy is worthless.
    pub(crate) fn clear(&self) -> anyhow::Result<()> {
        self.forget_member()?;
        remove_file(&self.key_file())?;
        remove_file(&self.authority_file())?;
        remove_folder(&self.environments())?;
        for node in self.list_nodes()? {
            remove_folder(&self.node(node))?;
        }
        Ok(())
    }

    /// Loads the machine's key, or generates and saves one when the machine first joins.
    pub(crate) fn load_or_create_key(&self) -> anyhow::Result<MachineKey> {
        let path = self.key_file();
        if path.exists() {
            return self.key();
        }
        let key = MachineKey::generate()?;
        key.save(&path)?;
        Ok(key)
    }

    pub(crate) fn key(&self) -> anyhow::Result<MachineKey> {
        MachineKey::load(&self.key_file()).context("cannot use the machine's key")
    }

    pub fn authority(&self) -> anyhow::Result<CaCert> {
        CaCert::load(&self.authority_file()).context("cannot use the certificate of the cluster's authority")
    }

    /// Returns the numbers of all nodes that have a folder here, including those of an earlier membership.
    pub(crate) fn list_nodes(&self) -> anyhow::Result<Vec<u64>> {
        let entries = fs::read_dir(&self.0).with_context(|| format!("cannot read {}", self.0.display()))?;
        let number = |entry: fs::DirEntry| entry.file_name().to_str()?.strip_prefix('n')?.parse().ok();
        Ok(entries.filter_map(|entry| entry.ok().and_then(number)).collect())
    }

    pub fn node(&self, number: u64) -> PathBuf {
        self.0.join(format!("n{number}"))
    }

    /// Loads the configuration of the agent of the node `number`.
    pub fn worker(&self, number: u64) -> anyhow::Result<WorkerConfig> {
        Ok(WorkerConfig::load(&self.worker_file(number))?)
    }

    pub(crate) fn worker_file(&self, number: u64) -> PathBuf {
        self.node(number).join("worker.toml")
    }

    pub(crate) fn authority_file(&self) -> PathBuf {
        self.0.join("authority.pem")
    }

    /// Returns the folder in which environments are built, once for all nodes of the machine.
    pub(crate) fn environments(&self) -> PathBuf {
        self.0.join("environments")
    }

    fn member_file(&self) -> PathBuf {
        self.0.join("machine.toml")
    }

    fn key_file(&self) -> PathBuf {
        self.0.join("machine.key")
    }

    /// Executes this command again as the folder's owner, if root runs it and the folder belongs to another user. The
    /// agents have that user's rights, and must be able to read all files.
    pub fn continue_as_owner(&self) -> anyhow::Result<()> {
        let Ok(owner) = fs::metadata(&self.0) else { return Ok(()) };
        if owner.uid() == 0 || !rustix::process::geteuid().is_root() {
            return Ok(());
        }
        let mut command = Command::new(tidegate_os::program::current_program()?);
        command.args(std::env::args_os().skip(1)).env(env_vars::TIDEGATE_WORKER_DATA, &self.0);
        let error =
            run_as_account(&mut command, owner.uid(), owner.gid()).err().unwrap_or_else(|| command.exec());
        Err(error).with_context(|| format!("cannot become the user who owns {}", self.0.display()))
    }
}

pub(crate) fn write_private(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    let written = atomic_file::write(path, content, PRIVATE, Durability::Synced);
    written.with_context(|| format!("cannot write {}", path.display()))
}

fn remove_file(path: &Path) -> anyhow::Result<()> {
    ignore_absent(fs::remove_file(path)).with_context(|| format!("cannot delete {}", path.display()))
}

fn remove_folder(path: &Path) -> anyhow::Result<()> {
    tidegate_os::closed_folders::remove_folder(path)
        .with_context(|| format!("cannot delete {}", path.display()))
}

fn ignore_absent(removed: std::io::Result<()>) -> std::io::Result<()> {
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_keeps_its_key_until_it_leaves() {
        let temp = tempfile::tempdir().unwrap();
        let folder = MachineFolder::choose(Some(&temp.path().join("machine"))).unwrap();
        folder.create().unwrap();
        let text = folder.require_membership().unwrap_err().to_string();
        assert!(text.contains("tidegate worker join TOKEN"), "{text}");
        let member = MachineFile {
            name: "m1".into(),
            cluster: "sea".into(),
            workspace: "default".into(),
            pool: "lab".into(),
            nodes: vec![5, 6],
            servers: vec!["https://h:1".into()],
            lost_after_s: 60.0,
        };
        folder.set_member(&member).unwrap();
        assert_eq!(folder.member().unwrap().unwrap(), member);
        let request =
            |key: MachineKey| tidegate_transport::tls::request_key(&key.request("").unwrap()).unwrap();
        let first = request(folder.load_or_create_key().unwrap());
        assert_eq!(request(folder.load_or_create_key().unwrap()), first);
        fs::create_dir(folder.node(5)).unwrap();
        assert_eq!(folder.list_nodes().unwrap(), [5]);

        let lock = folder.lock().unwrap();
        assert!(lock.is_some() && folder.is_running().unwrap());
        drop(lock);
        folder.clear().unwrap();
        assert!(folder.member().unwrap().is_none() && folder.list_nodes().unwrap().is_empty());
        assert_ne!(request(folder.load_or_create_key().unwrap()), first);
    }
}
