//! A real registry of container images on loopback, which wants a login.

use std::{
    fs,
    net::TcpStream,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::{CommandResult, Podman, TestCluster, faults::requirements, reserve_port, wait};

/// The password of [`TestRegistry::LOGIN`], as the registry stores it.
const PASSWORDS: &str = "ada:$2b$04$sZrUDwB464Qv1PIMASMnX.gVU2jUbn/ISfogjHCNW/n5zJZaHKyoa\n";

/// A registry that ends, and whose images are deleted, when this is dropped.
#[derive(Debug)]
pub struct TestRegistry {
    server: Child,
    address: String,
    _folder: TempDir,
}

impl TestRegistry {
    pub const LOGIN: &str = "ada:open-sesame";

    /// `None` if the machine has no such program.
    pub fn start(test: &str) -> Result<Option<TestRegistry>> {
        if !requirements::has(test, &["docker-registry"], "and the package docker-registry")? {
            return Ok(None);
        }
        let folder = TempDir::new()?;
        let address = format!("127.0.0.1:{}", reserve_port()?);
        let place = |name: &str| folder.path().join(name).display().to_string();
        fs::write(place("passwords"), PASSWORDS)?;
        let settings = serde_json::json!({
            "version": "0.1",
            "http": {"addr": address},
            "storage": {"filesystem": {"rootdirectory": place("images")}},
            "auth": {"htpasswd": {"realm": "test", "path": place("passwords")}},
        });
        fs::write(place("settings.yml"), settings.to_string())?;
        let mut command = Command::new("docker-registry");
        command.args(["serve", &place("settings.yml")]).stdout(Stdio::null()).stderr(Stdio::null());
        let server = command.spawn().context("cannot start docker-registry")?;
        let registry = TestRegistry { server, address, _folder: folder };
        wait::until("the registry to listen", || Ok(TcpStream::connect(&registry.address).ok()))?;
        Ok(Some(registry))
    }

    /// Host and port.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The secret in which a workspace has its login.
    pub fn secret(&self) -> String {
        format!("registry.{}", self.address.replace(':', "-"))
    }

    /// Gives the default workspace this login.
    pub fn log_in(&self, cluster: &TestCluster, login: &str) -> Result<()> {
        let mut set = cluster.command();
        set.args(["secret", "set", &self.secret()]);
        set.stdin(fs::File::open(cluster.home().write("login", login)?)?);
        CommandResult::run(&mut set)?.succeeded().map(drop)
    }

    /// Stores an image of this podman under a name such as `team/x:1`, and returns its whole name there.
    pub fn push(&self, podman: &Podman, image: &str, name: &str) -> Result<String> {
        let whole = format!("{}/{name}", self.address);
        podman.execute(&["push", "--tls-verify=false", "--creds", Self::LOGIN, image, &whole])?;
        Ok(whole)
    }
}

impl Drop for TestRegistry {
    fn drop(&mut self) {
        // Errors are ignored, because the registry may have exited already.
        let _killed = self.server.kill();
        let _reaped = self.server.wait();
    }
}
