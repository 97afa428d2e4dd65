//! The controllers of a lab, by the names of their machines.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, Result};
use serde_json::Value;

use super::Lab;
use crate::wait;

impl Lab {
    /// The machine of the controller that leads.
    pub fn leader(&self) -> Result<String> {
        wait::until("a leader", || {
            let leader = self.controllers()?.into_iter().find(|known| known["leader"] == true);
            leader.map(|leader| self.find_machine(&leader)).transpose()
        })
    }

    /// Waits until a controller on another machine leads.
    pub fn wait_for_another_leader(&self, than: &str) -> Result<()> {
        wait::until_value("another leader", || self.leader(), |leader| leader != than).map(drop)
    }

    /// The number of the controller on a machine.
    pub(super) fn controller_id(&self, machine: &str) -> Result<u64> {
        for controller in self.controllers()? {
            if self.find_machine(&controller)? == machine {
                return controller["id"].as_u64().context("a controller without a number");
            }
        }
        anyhow::bail!("no controller is on {machine}")
    }

    pub(super) fn controller_count(&self) -> Result<usize> {
        Ok(self.controllers()?.len())
    }

    /// Waits until all controllers of the cluster vote and are heard, and there are `count`.
    pub(super) fn wait_for_voters(&self, count: usize) -> Result<()> {
        let is_up = |one: &Value| one["role"] == "voter" && one["heard"] != false;
        wait::until_value(
            &format!("{count} controllers to vote"),
            || self.controllers(),
            |all| all.len() == count && all.iter().all(is_up),
        )
        .map(drop)
    }

    fn controllers(&self) -> Result<Vec<Value>> {
        let all: Value = self.client()?.tidegate("controller list")?;
        let items = all["items"].as_array().or(all.as_array());
        items.cloned().with_context(|| format!("no list of controllers in {all}"))
    }

    fn find_machine(&self, controller: &Value) -> Result<String> {
        let address = controller["address"].as_str().and_then(|address| address.parse().ok());
        let address: SocketAddr = address.with_context(|| format!("no address in {controller}"))?;
        let found = self.machines.all().iter().find(|machine| IpAddr::V4(machine.address()) == address.ip());
        Ok(found.with_context(|| format!("no machine has the address {address}"))?.name().to_owned())
    }
}
