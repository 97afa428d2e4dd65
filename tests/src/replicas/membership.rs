//! Adds and removes controllers of a running cluster.

use anyhow::{Context, Result};
use serde_json::Value;

use super::Replicas;
use crate::{CommandResult, wait};

impl Replicas {
    /// Adds a controller, or replaces the controller `replaces` with a new one, by a request to controller `by`.
    /// Returns the new one's index and does not start it.
    pub fn add(&mut self, by: usize, replaces: Option<usize>) -> Result<usize> {
        let bundle = self.home.path().join(format!("added-{}.join", self.count()));
        let path =
            bundle.to_str().context("the path of the temporary directory is not valid UTF-8")?.to_owned();
        let mut arguments = vec!["controller", "add", "--out", &path, "-o", "json"];
        let old = replaces.map(|at| self.id(at).to_string());
        if let Some(old) = &old {
            arguments.extend(["--replaces", old]);
        }
        let added: Value = self.tidegate(by, &arguments)?.succeeded()?.json()?;
        let id = added["id"].as_u64().with_context(|| format!("no number in {added}"))?;
        self.add_member(id, bundle)
    }

    /// Removes controller `at` by a request to controller `by`, without waiting until it has left.
    pub fn remove(&mut self, by: usize, at: usize) -> Result<CommandResult> {
        let removed = self.tidegate(by, &["controller", "remove", &self.id(at).to_string()])?.succeeded()?;
        self.members[at].removed = true;
        Ok(removed)
    }

    /// Marks a controller as removed, after another one has replaced it.
    pub fn forget(&mut self, at: usize) {
        self.members[at].removed = true;
    }

    /// Waits until exactly these controllers are the cluster's members, all as voters. If it takes too long, the error
    /// shows the last members.
    pub fn wait_for_voters(&self, places: &[usize]) -> Result<()> {
        let mut wanted: Vec<u64> = places.iter().map(|at| self.id(*at)).collect();
        wanted.sort_unstable();
        wait::until_value(
            &format!("the controllers {wanted:?} to be the voters"),
            || {
                let leader = self.leader()?;
                let status = self.status(leader.at)?;
                let views =
                    status["controllers"].as_array().context("the status has no `controllers`")?.clone();
                let view = |view: &Value| Some((view["id"].as_u64()?, view["role"].as_str()?.to_owned()));
                let mut seen: Vec<_> = views.iter().filter_map(view).collect();
                seen.sort();
                Ok(seen)
            },
            |seen| {
                seen.iter().map(|(id, _)| *id).eq(wanted.iter().copied())
                    && seen.iter().all(|(_, role)| role == "voter")
            },
        )
        .map(drop)
    }
}
