//! An `sshd` on the loopback interface, for comparisons with `rsync`.

use std::{
    env, fs,
    net::{TcpListener, TcpStream},
    process::Child,
};

use anyhow::Result;
use tidegate_tests::{TestHome, wait};

use super::shell;

/// An `sshd` that accepts only a key of its own. Clients connect to it with the file `ssh_config`.
pub(crate) struct LoopbackSshd(Child);

impl LoopbackSshd {
    /// Starts the server, or returns `None` if it is not installed.
    pub(crate) fn start(home: &TestHome) -> Result<Option<LoopbackSshd>> {
        let path = env::var("PATH")? + ":/usr/sbin";
        let mut places = env::split_paths(&path).map(|folder| folder.join("sshd"));
        let Some(program) = places.find(|program| program.exists()) else { return Ok(None) };
        // As root, sshd needs this empty directory, which only Debian's service creates.
        if rustix::process::geteuid().is_root() {
            fs::create_dir_all("/run/sshd")?;
        }

        let here = home.path().display();
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        shell(home, "ssh-keygen -q -t ed25519 -N '' -f key && echo \"* $(cat key.pub)\" > known")?;
        let port = address.port();
        home.write("ssh_config", format!("Port {port}\nIdentityFile {here}/key\nIdentityAgent none\nUserKnownHostsFile {here}/known\nBatchMode yes\n"))?;
        let config = format!(
            "ListenAddress {address}\nHostKey {here}/key\nAuthorizedKeysFile {here}/key.pub\nAuthenticationMethods publickey\n\
             StrictModes no\nPidFile none\nLogLevel FATAL\n"
        );
        let server =
            LoopbackSshd(home.command(&program).arg("-Def").arg(home.write("sshd_config", config)?).spawn()?);
        wait::until("sshd to listen", || Ok(TcpStream::connect(address).ok()))?;
        Ok(Some(server))
    }
}

impl Drop for LoopbackSshd {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            eprintln!("cannot stop sshd: {error}");
        }
    }
}
