//! Unix users that a test makes on this machine.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Context, Result, ensure};

use crate::faults::requirements;

/// A Unix user with a home folder and a limit of its own on open files. It is deleted when dropped, with all that is in its home.
#[derive(Debug)]
pub struct UnixUser {
    name: String,
    limits: PathBuf,
}

impl UnixUser {
    /// Makes the user, whose name begins with `prefix`. Its processes may open `files` files. `None` if the tests are not root.
    pub fn new(test: &str, prefix: &str, files: u32) -> Result<Option<UnixUser>> {
        let programs = ["useradd", "userdel", "runuser"];
        if !requirements::has(test, &programs, "and the packages passwd and util-linux")? {
            return Ok(None);
        }
        let name = format!("{prefix}-{}", std::process::id());
        let limits = PathBuf::from(format!("/etc/security/limits.d/{name}.conf"));
        let user = UnixUser { name, limits };
        let mut add = Command::new("useradd");
        add.args(["--create-home", "--shell", "/bin/bash", "--groups", "users", &user.name]);
        requirements::run_checked(&mut add, "")?;
        fs::write(&user.limits, format!("{} - nofile {files}\n", user.name))
            .context("cannot limit the files of a user")?;
        Ok(Some(user))
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// What a shell line prints after a login of the user.
    pub fn login(&self, line: &str) -> Result<String> {
        let mut login = Command::new("runuser");
        login.args(["-u", &self.name, "--", "bash", "-c", line]).current_dir("/");
        let output = login.output().context("cannot start runuser")?;
        ensure!(output.status.success(), "{}: {output:?}", self.name);
        Ok(String::from_utf8(output.stdout)?)
    }
}

impl Drop for UnixUser {
    fn drop(&mut self) {
        let deleted = Command::new("userdel").args(["--remove", &self.name]).output();
        let is_gone = deleted.as_ref().is_ok_and(|output| output.status.success());
        if !is_gone || fs::remove_file(&self.limits).is_err() {
            eprintln!("cannot delete the Unix user {}: {deleted:?}", self.name);
        }
    }
}
