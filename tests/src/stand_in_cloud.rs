//! A cloud on loopback, whose VMs execute their real user data: `tests/clouds/stand_in.py`.

use std::{
    fs,
    io::{BufRead, BufReader},
    net::SocketAddr,
    os::unix::fs::PermissionsExt,
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{has_programs, http, python_tool, wait};

/// A stand-in for EC2 or Azure. Its VMs end with it.
pub struct StandInCloud {
    kind: &'static str,
    address: SocketAddr,
    server: Child,
    folder: TempDir,
}

/// What a stand-in has seen.
#[derive(Debug, Deserialize)]
pub struct StandInReport {
    /// All VMs, including those that have ended. One of them does not belong to the cluster.
    pub vms: Vec<StandInVm>,
    /// How many answers it has held back.
    pub held: u32,
    /// How many requests to delete an existing VM it has accepted.
    pub deletions: u32,
    /// Requests that the cloud's own models do not allow.
    pub violations: Vec<String>,
    pub leftovers: Vec<String>,
}

#[derive(Debug, Deserialize)]
pub struct StandInVm {
    pub id: String,
    pub ours: bool,
    pub zone: String,
    pub size: String,
    pub spot: bool,
    pub on: bool,
    pub ended: bool,
    /// For how long it was billed.
    pub seconds: f64,
    pub tags: Value,
    /// The parameters of `RunInstances`, or the `properties` of Azure's VM.
    pub request: Value,
}

impl StandInReport {
    /// Our VMs that are billed.
    pub fn billed(&self) -> impl Iterator<Item = &StandInVm> {
        self.vms.iter().filter(|vm| vm.ours && !vm.ended)
    }
}

impl StandInCloud {
    /// The time limit of a wait during which VMs boot. Each downloads and hashes a debug program of over 300 MB.
    pub const DEADLINE: Duration = Duration::from_secs(240);

    /// `kind` is `ec2` or `azure`. Returns `None` and reports the test as skipped if this machine cannot run it.
    pub fn start(test: &str, kind: &'static str) -> Result<Option<StandInCloud>> {
        let Some(python) = python_tool(test, "python")? else { return Ok(None) };
        if !has_programs(test, &["unshare", "curl"], "util-linux and curl")? {
            return Ok(None);
        }
        let folder = tempfile::Builder::new().prefix("tidegate-cloud-").tempdir()?;
        let keys = folder.path().join("keys.json");
        let made_up = json!({
            "AccessKeyId": "AKIAMADEUP", "SecretAccessKey": "made-up-secret", "appId": "app", "password": "made-up-secret", "tenant": "t",
        });
        fs::write(&keys, made_up.to_string())?;
        fs::set_permissions(&keys, fs::Permissions::from_mode(0o600))?;
        let mut command = Command::new(python);
        command
            .arg("-B")
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/clouds/stand_in.py"))
            .arg(kind)
            .arg(folder.path());
        let mut server = command
            .env("NO_PROXY", "*")
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut url = String::new();
        BufReader::new(server.stdout.take().context("its output is a pipe")?).read_line(&mut url)?;
        let address =
            url.trim().trim_start_matches("http://").parse().context("the stand-in has not started")?;
        Ok(Some(StandInCloud { kind, address, server, folder }))
    }

    /// The file with made-up keys that it accepts.
    pub fn keys(&self) -> String {
        self.folder.path().join("keys.json").display().to_string()
    }

    /// The settings that point a provider account at this server.
    pub fn addresses(&self) -> String {
        let url = format!("http://{}", self.address);
        format!(
            "endpoint = '{url}'\nnotices = '{url}/vm/{{node}}'\nroot = '.'\npower_off = ['sh', '-c', 'echo >$POWER']\npoll = 0.25\n"
        )
    }

    /// The table of the account `sky`, with two zones. More keys may follow.
    pub fn account(&self) -> String {
        let own = match self.kind {
            "ec2" => "region = 'us-east-1'\nzones = ['us-east-1a', 'us-east-1b']",
            _ => {
                "region = 'eastus'\nzones = ['1', '2']\nsubscription = '00000000-0000-0000-0000-000000000000'\n\
                 resource_group = 'tidegate'\nsubnet = 'tidegate/nodes'\nssh_key = 'ssh-ed25519 AAAA'"
            }
        };
        format!(
            "[providers.sky]\nkind = '{}'\n{own}\ncredentials.keys = '{}'\nmax_hourly_cost = 'none'\n{}",
            self.kind,
            self.keys(),
            self.addresses()
        )
    }

    /// Sets faults, as `tests/clouds/hosts.py` lists them, or evicts a VM.
    pub fn set(&self, faults: Value) -> Result<StandInReport> {
        let response =
            http::request(self.address, "POST /control", &[], faults.to_string().as_bytes(), http::TIMEOUT)?;
        Ok(serde_json::from_str(&response.body)?)
    }

    pub fn wait_until(&self, what: &str, wanted: impl Fn(&StandInReport) -> bool) -> Result<StandInReport> {
        wait::until_value_within(Self::DEADLINE, what, || self.set(json!({})), wanted)
    }

    /// Waits until nothing of ours is left. The stranger's VM must be there still, and no request may have been invalid.
    pub fn wait_until_clean(&self) -> Result<StandInReport> {
        let report = self.wait_until("nothing with our tag", |now| {
            now.billed().count() == 0 && now.leftovers.is_empty()
        })?;
        ensure!(
            report.vms.iter().filter(|vm| !vm.ours && !vm.ended).count() == 1,
            "the stranger's VM is gone: {report:?}"
        );
        ensure!(report.violations.is_empty(), "the models of the cloud do not allow {:?}", report.violations);
        Ok(report)
    }
}

impl Drop for StandInCloud {
    fn drop(&mut self) {
        // `wait` closes the server's standard input, which makes it exit.
        if let Err(error) = self.server.wait() {
            eprintln!("cannot stop the stand-in: {error}");
        }
    }
}
