//! Installs a cluster on machines, step by step, so that each controller has its settings before it starts.

use std::thread;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{Lab, POOL};
use crate::hosts::TestMachine;

/// Ports of controllers: TCP for clients, UDP for workers and other controllers.
const CLIENTS_PORT: u16 = 8770;
const MEMBERS_PORT: u16 = 8771;
const DATA: &str = "/var/lib/tidegate/controller";

impl Lab {
    pub(super) fn set_up(&self, controllers: &[&str], workers: &[&str], node: &str) -> Result<()> {
        let (first, others) = controllers.split_first().context("the lab needs a controller")?;
        self.start_first_controller(self.machines.get(first)?)?;
        self.log_in(self.machines.get(first)?, controllers)?;
        others.iter().try_for_each(|name| self.join_controller(name))?;
        self.wait_for_voters(controllers.len())?;
        self.make_pool(node)?;
        let join = self.worker_join_commands(workers.len())?;
        thread::scope(|scope| {
            let joining: Vec<_> = workers
                .iter()
                .map(|name| scope.spawn(|| self.machines.get(name)?.run(&join).map(drop)))
                .collect();
            joining
                .into_iter()
                .try_for_each(|one| one.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })?;
        self.wait_until_ready(workers)
    }

    fn start_first_controller(&self, machine: &TestMachine) -> Result<()> {
        let address = machine.address();
        machine.run(&format!(
            "tidegate controller init --cluster lab --out /var/lib/tidegate {address}:{MEMBERS_PORT}
             mkdir -m 700 {DATA}
             cat > {DATA}/controller.toml <<END
data = \"{DATA}\"
listen = \"{address}:{MEMBERS_PORT}\"
http = \"0.0.0.0:{CLIENTS_PORT}\"
END"
        ))?;
        self.start_controller(machine)
    }

    /// Lets a machine be another controller, and starts it.
    pub(super) fn join_controller(&self, name: &str) -> Result<()> {
        let machine = self.machines.get(name)?;
        let token = self.token("--for controller")?;
        let http = format!("--http 0.0.0.0:{CLIENTS_PORT}");
        machine.run(&format!("tidegate controller join {token} --data {DATA} {http}"))?;
        self.start_controller(machine)
    }

    fn start_controller(&self, machine: &TestMachine) -> Result<()> {
        let file = format!("{DATA}/controller.toml");
        let lost_after = self.lost_after;
        machine.run(&format!(
            "grep -q '^\\[workers\\]' {file} || echo '[workers]' >> {file}
             sed -i '/^\\[workers\\]/a lost_after = {lost_after}' {file}
             chown -R tidegate: /var/lib/tidegate
             systemctl enable --now tidegate-controller"
        ))?;
        Ok(())
    }

    /// Lets the client use the cluster.
    fn log_in(&self, first: &TestMachine, controllers: &[&str]) -> Result<()> {
        let authority = format!("{DATA}/tls/ca.pem");
        let exists = format!("test -e {authority}");
        crate::wait::until("the first controller's certificate", || first.run(&exists).map(Some))?;
        let fingerprint = first
            .run(&format!("openssl x509 -in {authority} -noout -fingerprint -sha256 | cut -d = -f 2"))?;
        let token = first.run(&format!("cat {DATA}/token"))?;
        let url = |name: &&str| Ok(format!("https://{}:{CLIENTS_PORT}", self.machines.get(name)?.address()));
        let urls = controllers.iter().map(url).collect::<Result<Vec<_>>>()?.join(",");
        let login =
            format!("tidegate login {urls} --fingerprint {} <<< '{}'", fingerprint.trim(), token.trim());
        crate::wait::until("the first controller to answer", || self.client()?.run(&login).map(Some))?;
        Ok(())
    }

    /// Makes the pool, if its nodes are to offer something else than all that the first machine has.
    fn make_pool(&self, node: &str) -> Result<()> {
        if node.is_empty() {
            return Ok(());
        }
        let pool = format!("{{type: amlcompute, name: {POOL}, tidegate: {{provider: static, {node}}}}}");
        self.client()?.run(&format!("echo '{pool}' > /tmp/pool.yml && tidegate pool apply /tmp/pool.yml"))?;
        Ok(())
    }

    /// The commands by which each of `count` machines becomes a worker.
    pub fn worker_join_commands(&self, count: usize) -> Result<String> {
        let token = self.token(&format!("--for worker --pool {POOL} --uses {}", count.max(1)))?;
        Ok(format!("tidegate worker join {token} --install"))
    }

    /// As [`Lab::worker_join_commands`], for one machine on which the program is not installed.
    pub fn worker_install_command(&self) -> Result<String> {
        let created =
            self.client()?.output(&format!("tidegate token create --for worker --pool {POOL} --install"))?;
        let stderr = String::from_utf8_lossy(&created.stderr);
        let line = stderr.lines().find(|line| line.starts_with("curl "));
        Ok(line.with_context(|| format!("no command for empty machines in: {stderr}"))?.to_owned())
    }

    fn token(&self, options: &str) -> Result<String> {
        let created: Value = self.client()?.tidegate(&format!("token create {options}"))?;
        Ok(created["token"].as_str().with_context(|| format!("no token in {created}"))?.to_owned())
    }

    /// Starts a machine that has lost its power, or ends its cut from the network.
    pub fn bring_back(&self, name: &str) -> Result<()> {
        let machine = self.machines.get(name)?;
        if machine.is_running() { self.machines.reconnect(name) } else { machine.boot() }
    }

    /// Replaces a controller whose machine is off, by a new one on an empty disk of that machine.
    pub fn replace_controller(&self, name: &str) -> Result<()> {
        let machine = self.machines.get(name)?;
        ensure!(!machine.is_running(), "{name} is still running");
        let count = self.controller_count()?;
        self.client()?.run(&format!("tidegate controller remove {}", self.controller_id(name)?))?;
        self.wait_for_voters(count - 1)?;
        std::fs::remove_dir_all(machine.disk().join(DATA.trim_start_matches('/')))?;
        machine.boot()?;
        self.join_controller(name)?;
        self.wait_for_voters(count)
    }
}
