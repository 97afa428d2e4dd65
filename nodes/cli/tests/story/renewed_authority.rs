//! The key of the cluster's authority is replaced while runs go on, on three controllers and a machine that has joined.

use crate::cluster::{kill, pid, until};
use crate::harness::{StoryHome, UpProcess, wait_for_exit};
use serde_json::Value;
use std::fs::{self, File};
use std::io::Read;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;
use tidegate_transport::config::Config;
use tidegate_transport::endpoint::Endpoint;
use tidegate_transport::tls::web::{WebClient, WebTrust};
use tidegate_transport::tls::{CaCert, ClusterCa, PeerRole};

/// The agents of a machine that has joined, which leaves when dropped.
pub(crate) struct MachineAgents<'a> {
    home: &'a StoryHome,
    process: Option<Child>,
}

impl<'a> MachineAgents<'a> {
    pub(crate) fn join(home: &'a StoryHome) -> MachineAgents<'a> {
        let token = home.run("token create --for worker --pool lab --uses 2 -o json").json();
        let token = token["token"].as_str().unwrap();
        home.run(&format!("worker join {token} --name m1 --data m1")).ok();
        let again = home.run(&format!("worker join {token} --name other --data m1"));
        assert!(again.err.contains("keeps its pool") && again.err.contains("m1 has joined"), "{}", again.err);
        let log = File::create(home.path().join("m1.log")).unwrap();
        let process = home.command("worker run --data m1").stderr(log).spawn().unwrap();
        MachineAgents { home, process: Some(process) }
    }
}

impl Drop for MachineAgents<'_> {
    fn drop(&mut self) {
        let left = self.home.run("worker leave --data m1");
        let Some(mut agents) = self.process.take() else { return };
        if std::thread::panicking() {
            // Only kill the agents, because a second panic would abort the test binary.
            drop(agents.kill());
        } else {
            left.ok();
            wait_for_exit(agents, || "the machine's agents do not end".to_owned());
        }
    }
}

/// A client's home folder, logged in with the fingerprint of the former authority.
fn laptop(up: &UpProcess<'_>, previous: &ClusterCa) -> StoryHome {
    let client = StoryHome::new();
    let token = fs::read_to_string(up.data.join("token")).unwrap();
    let mut login = client.command(&format!("login {} --fingerprint {}", up.server, previous.fingerprint()));
    assert!(login.env("TIDEGATE_TOKEN", token.trim()).output().unwrap().status.success());
    client
}

/// Starts a run on a local node and one on the machine. They end when the returned file exists.
fn start_runs(home: &StoryHome) -> PathBuf {
    let gate = home.path().join("gate");
    let command = format!("echo one; until test -e {}; do sleep 0.05; done; echo two", gate.display());
    for (name, more) in [("local", "resources: {cpus: 1}"), ("joined", "compute: lab")] {
        home.job(&format!("{name}.yml"), &command, more);
        home.run(&format!("submit {name}.yml --name {name}")).ok();
        home.until(&format!("run show {name} -o json"), |run| run["state"] == "Running");
    }
    gate
}

/// Whether a client that trusts only `authority` accepts the server's certificate.
fn is_accepted(server: &str, authority: &ClusterCa) -> bool {
    let socket = TcpStream::connect(server.trim_start_matches("https://")).unwrap();
    let client = WebClient::new(WebTrust::Fingerprint(authority.fingerprint())).unwrap();
    client.connect("127.0.0.1", socket).is_ok()
}

/// Tries to connect to a controller with a certificate that `issuer` makes now.
fn connect(issuer: &ClusterCa, known: &CaCert, role: PeerRole, to: SocketAddr) -> Result<(), String> {
    let name = if role == PeerRole::Worker { "n1" } else { "c2" };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let identity = issuer.issue(role, name, Duration::from_secs(3600)).unwrap();
        let config = Config { accept: Vec::new(), ..Config::default() };
        let endpoint = Endpoint::bind(([127, 0, 0, 1], 0).into(), &identity, known, config).unwrap();
        endpoint.connect(to, PeerRole::Controller).await.map(drop).map_err(|error| error.to_string())
    })
}

/// Asserts that every controller rejects node and controller certificates that the former key has signed.
fn assert_previous_key_refused(home: &StoryHome, up: &UpProcess<'_>, previous: &ClusterCa) {
    let present = CaCert::load(&up.data.join("c1/tls/ca.pem")).unwrap();
    let list = home.run("controller list -o json").json();
    for controller in list["items"].as_array().unwrap() {
        let address: SocketAddr = controller["address"].as_str().unwrap().parse().unwrap();
        for role in [PeerRole::Worker, PeerRole::Controller] {
            // Poll, because a follower learns a moment later that the renewal has ended.
            until("the former authority is refused", || connect(previous, &present, role, address).is_err());
            let refused = connect(previous, &present, role, address).unwrap_err();
            assert!(refused.contains("does not accept our certificate"), "{refused}");
        }
    }
}

mod soak {
    use super::*;

    #[test]
    fn cluster_ca_is_rotated_without_interrupting_runs() {
        let home = StoryHome::new();
        home.write("tls.toml", "http.tls = true\nworkers.leave_after = 20\n");
        let up = home.up("--controllers 3 --config tls.toml");
        let previous = ClusterCa::load(&up.data.join("c1/tls")).unwrap();
        let frequent = laptop(&up, &previous);
        let seldom = laptop(&up, &previous);
        let value = File::open(home.write("value", "hunter2")).unwrap();
        assert!(home.command("secret set service").stdin(value).status().unwrap().success());
        let machine = MachineAgents::join(&home);
        let gate = start_runs(&home);

        let renewed = home.run("controller renew-authority -o json").json();
        assert_eq!(renewed["renewal"]["former"], previous.fingerprint().to_string(), "{renewed}");
        assert_ne!(renewed["fingerprint"], renewed["renewal"]["former"]);
        let again = home.run("controller renew-authority -o json").json();
        assert_eq!(again["fingerprint"], renewed["fingerprint"], "one renewal at a time");
        home.until("status -o json", |status| status["authority"]["renewal"]["missing_count"] == 0);
        // A client that knows only the previous CA still works, and learns the new CA.
        let learnt = frequent.run("run list");
        assert!(learnt.code == 0 && learnt.err.contains("has a new authority"), "{learnt:?}");
        // Start following only at this point. A client started earlier could not reconnect after the renewal ends, which a
        // leader change requires.
        let mut follow = home.command("run logs -f joined").stdout(Stdio::piped()).spawn().unwrap();
        follow.stdout.as_mut().unwrap().read_exact(&mut [0; "one\n".len()]).unwrap();

        let ended = home.run("controller renew-authority --now -o json").json();
        assert_eq!((&ended["fingerprint"], &ended["renewal"]), (&renewed["fingerprint"], &Value::Null));
        assert_previous_key_refused(&home, &up, &previous);
        until("the server has its last certificate", || !is_accepted(&up.server, &previous));
        frequent.run("run list").ok();
        let late = seldom.run("run list");
        assert!(late.code == 4 && late.err.contains("repeat `tidegate login"), "{late:?}");

        // A restarted controller finds the new CA on its disk.
        kill(&pid(&up, "c2"));
        home.until("controller list -o json", |list| {
            list["items"]
                .as_array()
                .is_some_and(|all| all.iter().all(|controller| controller["heard"] == true))
        });
        fs::write(&gate, "").unwrap();
        for name in ["local", "joined"] {
            assert_eq!(home.run(&format!("run wait {name}")).code, 0, "{name}");
            let run = home.run(&format!("run show {name} -o json")).json();
            assert_eq!(
                run["attempts"].as_array().unwrap().len(),
                1,
                "the run must not be executed twice: {run}"
            );
        }
        assert_eq!(String::from_utf8_lossy(&follow.wait_with_output().unwrap().stdout), "two\n");
        home.job(
            "secret.yml",
            "test \"$KEY\" = hunter2",
            "environment_variables: {KEY: \"${{secrets.service}}\"}",
        );
        assert_eq!(home.run("submit secret.yml --wait").code, 0, "the secret is still readable");
        drop(machine);
    }
}
