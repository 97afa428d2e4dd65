//! Users of other machines log in to a server over HTTPS. Here the machine is a home folder that does not know the server.

use std::{
    fs::{self, File},
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::Result;
use serde_json::Value;
use tidegate_tests::{
    CommandResult, TestCluster, TestHome, has_programs, reserve_port, tidegate_binary, wait,
};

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

/// Debian's tinyproxy on loopback. It wants a password, and leads only to one port.
struct TestProxy {
    child: Child,
    port: u16,
    log: PathBuf,
}

impl TestProxy {
    fn start(home: &TestHome, target_port: u16) -> Result<TestProxy> {
        let port = reserve_port()?;
        let log = home.path().join("proxy.log");
        let settings = format!(
            "Port {port}\nListen 127.0.0.1\nBasicAuth ann pass-word\nConnectPort {target_port}\nLogLevel Connect\nLogFile \"{}\"\n",
            log.display()
        );
        let child =
            Command::new("tinyproxy").args(["-d", "-c"]).arg(home.write("proxy.conf", settings)?).spawn()?;
        let proxy = TestProxy { child, port, log };
        wait::until("the proxy", || Ok(TcpStream::connect(("127.0.0.1", port)).ok()))?;
        Ok(proxy)
    }

    fn count_tunnels(&self) -> Result<usize> {
        Ok(fs::read_to_string(&self.log)?.matches("CONNECT 127.0.0.1:").count())
    }
}

impl Drop for TestProxy {
    fn drop(&mut self) {
        let _has_ended = self.child.kill().and_then(|()| self.child.wait());
    }
}

#[test]
fn a_user_logs_in_and_works_through_the_proxy_of_a_context() -> Result<()> {
    if !has_programs(
        "a_user_logs_in_and_works_through_the_proxy_of_a_context",
        &["tinyproxy"],
        "tinyproxy-bin",
    )? {
        return Ok(());
    }
    let user = OtherUser::new()?;
    let cluster = TestCluster::options()
        .argument("--config")
        .argument(user.home.write("server.toml", "http.tls = true\n")?)
        .up()?;
    let url = format!("https://{}", cluster.address());
    let token = cluster.data().join("token");
    let proxy = TestProxy::start(&user.home, cluster.address().port())?;
    let address = format!("127.0.0.1:{}", proxy.port);
    let with_variable = |arguments: &[&str]| {
        let variable = format!("http://ann:pass%2Dword@{address}");
        CommandResult::run(user.command(arguments)?.env("HTTPS_PROXY", variable).stdin(File::open(&token)?))
    };

    let unused =
        with_variable(&["login", &format!("https://127.0.0.1:{}", reserve_port()?)])?.ended_with(4)?;
    assert!(
        unused.stderr.contains("HTTPS_PROXY is set") && !unused.stderr.contains("pass%2Dword"),
        "{unused}"
    );
    assert_eq!(proxy.count_tunnels()?, 0);
    let anonymous = with_variable(&["login", &url, "--proxy", &address])?.ended_with(4)?;
    assert!(anonymous.stderr.contains("needs a valid user and password"), "{anonymous}");
    let unconfirmed = with_variable(&["login", &url, "--proxy", "env"])?.ended_with(2)?;
    let fingerprint = unconfirmed.stderr.split_whitespace().last().unwrap_or_default();
    with_variable(&["login", &url, "--proxy", "env", "--fingerprint", fingerprint])?.succeeded()?;
    let listed: Value = user.run(&["context", "list", "-o", "json"])?.succeeded()?.json()?;
    assert_eq!(listed["items"][0]["proxy"], format!("http://{address}"));

    fs::write(user.folder.join("data"), "uploaded\n")?;
    assert_eq!(
        user.run(&["submit", "--cpus", "1", "--stream", "--", "cat", "data"])?.succeeded()?.stdout,
        "uploaded\n"
    );
    user.run(&["submit", "--cpus", "1", "--name", "long", "--", "sleep", "600"])?.succeeded()?;
    let exec = ["run", "exec", "long", "--", "cat", "data"];
    assert_eq!(
        wait::until("a command in the run", || user.run(&exec)?.succeeded().map(Some))?.stdout,
        "uploaded\n"
    );

    // Nothing goes around the proxy.
    drop(proxy);
    for arguments in [&["status"][..], &exec] {
        let failed = user.run(arguments)?.ended_with(4)?;
        assert!(failed.stderr.contains(&format!("the proxy http://{address}")), "{failed}");
        assert!(failed.stderr.contains("--proxy none"), "{failed}");
    }
    with_variable(&["login", &url, "--proxy", "none", "--fingerprint", fingerprint])?.succeeded()?;
    user.run(&["cancel", "long"])?.succeeded().map(drop)
}
