//! Users of other machines log in to a server over HTTPS. Here the machine is a home folder that does not know the server.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::Result;
use serde_json::Value;
use tidegate_tests::{CommandResult, TestCluster, TestHome, tidegate_binary};

/// The settings of another user, and the folder in which that user works.
struct OtherUser {
    home: TestHome,
    folder: PathBuf,
}

impl OtherUser {
    fn new() -> Result<OtherUser> {
        let home = TestHome::new()?;
        let folder = home.path().join("work");
        fs::create_dir(&folder)?;
        Ok(OtherUser { home, folder })
    }

    fn command(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = self.home.command(&tidegate_binary()?);
        command.current_dir(&self.folder).args(arguments).stdin(Stdio::null());
        Ok(command)
    }

    fn run(&self, arguments: &[&str]) -> Result<CommandResult> {
        CommandResult::run(&mut self.command(arguments)?)
    }

    fn run_with_input(&self, arguments: &[&str], input: &Path) -> Result<CommandResult> {
        CommandResult::run(self.command(arguments)?.stdin(File::open(input)?))
    }
}

#[test]
fn another_user_logs_in_by_fingerprint_and_works_over_https() -> Result<()> {
    let settings = tempfile::tempdir()?;
    let file = settings.path().join("server.toml");
    fs::write(&file, "http.tls = true\n")?;
    let cluster = TestCluster::options().argument("--config").argument(file).up()?;
    let url = format!("https://{}", cluster.address());
    let token = cluster.data().join("token");

    // The Unix user who runs the server does not need to log in.
    let mut owner_status = cluster.command();
    let owner_status =
        CommandResult::run(owner_status.env_remove("TIDEGATE_SERVER").args(["status", "-o", "json"]))?;
    let status: Value = owner_status.succeeded()?.json()?;
    let fingerprint = status["authority"]["fingerprint"].as_str().unwrap_or_default();
    assert_eq!(fingerprint.len(), 64, "{status}");

    let user = OtherUser::new()?;
    let unknown = user.run(&["status", "--server", &url])?.ended_with(4)?;
    assert!(unknown.stderr.contains("tidegate login"), "{unknown}");
    let unconfirmed = user.run_with_input(&["login", &url], &token)?.ended_with(2)?;
    assert!(unconfirmed.stderr.contains(&format!("--fingerprint {fingerprint}")), "{unconfirmed}");
    let other = "0".repeat(64);
    let refused = user.run_with_input(&["login", &url, "--fingerprint", &other], &token)?.ended_with(4)?;
    assert!(refused.stderr.contains("another cluster answers there"), "{refused}");
    let wrong = user.folder.join("wrong");
    fs::write(&wrong, "not-the-token-of-this-server\n")?;
    let login = ["login", &url, "--fingerprint", fingerprint, "--name", "lab"];
    let refused = user.run_with_input(&login, &wrong)?.ended_with(3)?;
    assert!(refused.stderr.contains("token"), "{refused}");
    let plain = url.replace("https", "http");
    let refused = user.run(&["status", "--server", &plain])?.ended_with(3)?;
    assert!(refused.stderr.contains("use https://"), "{refused}");

    user.run_with_input(&login, &token)?.succeeded()?;
    let known = user.run(&["context", "list", "-o", "json"])?.succeeded()?;
    assert!(!known.stdout.contains(fs::read_to_string(&token)?.trim()), "a list shows no token");
    assert_eq!(known.json::<Value>()?["items"][0]["name"], "lab");

    // The folder is uploaded in several packets, and the output comes back as it is written.
    fs::write(user.folder.join("numbers"), (0..500_000).map(|line| format!("{line}\n")).collect::<String>())?;
    let streamed = user.run(&["submit", "--stream", "--", "cat", "numbers"])?.succeeded()?;
    assert!(streamed.stdout.starts_with("0\n1\n") && streamed.stdout.ends_with("\n499999\n"));
    assert_eq!(streamed.stdout.lines().count(), 500_000);

    user.run(&["context", "delete", "lab"])?.succeeded()?;
    user.run(&["status", "--context", "lab"])?.ended_with(2)?;
    Ok(())
}
