//! Gives each test its own settings, state and cache folders.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use tempfile::TempDir;

/// Environment variables that name a user's folders, and the names of our replacements.
const USER_FOLDERS: [(&str, &str); 5] = [
    ("XDG_CONFIG_HOME", "config"),
    ("XDG_DATA_HOME", "share"),
    ("XDG_STATE_HOME", "state"),
    ("XDG_CACHE_HOME", "cache"),
    ("XDG_RUNTIME_DIR", "runtime"),
];

/// A temporary folder for everything that a test creates, and environment variables that direct programs to it.
#[derive(Debug)]
pub struct TestHome {
    folder: TempDir,
}

impl TestHome {
    pub fn new() -> Result<TestHome> {
        let folder = tempfile::Builder::new().prefix("tidegate-story-").tempdir()?;
        for (_, name) in USER_FOLDERS {
            std::fs::create_dir(folder.path().join(name)).context("cannot create the test's directories")?;
        }
        Ok(TestHome { folder })
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// A command that uses these folders, without the user's settings for `tidegate`.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        for (name, _) in env::vars_os() {
            if name.to_string_lossy().starts_with("TIDEGATE_") {
                command.env_remove(name);
            }
        }
        for (variable, name) in USER_FOLDERS {
            command.env(variable, self.folder.path().join(name));
        }
        command.current_dir(self.folder.path());
        command
    }

    /// Writes a file below the folder and creates missing subfolders.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> Result<PathBuf> {
        let path = self.folder.path().join(name);
        let parent = path.parent().context("the path has no parent directory")?;
        std::fs::create_dir_all(parent)?;
        std::fs::write(&path, content).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path)
    }
}
