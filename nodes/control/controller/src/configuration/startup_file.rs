//! Reports this controller's configuration file to the cluster at startup, and logs the effect on the shared keys.

use super::{describe_deletion, keys, view};
use crate::controller::Controller;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidegate_scheduler::command::{ClientCommand, ConfigCommand, ConfigFile};
use tidegate_scheduler::ids::ControllerId;
use tidegate_scheduler::time::Millis;
use tidegate_scheduler::{Core, Refusal, State};
use tidegate_store::Digest;
use tidegate_transport::host_list::HostList;

/// The interval at which a controller checks whether the cluster can accept its file.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The settings in a controller's file other than its own addresses and programs.
#[derive(Clone, Default)]
pub struct OwnFile {
    /// The keys of the shared configuration that the file sets.
    pub shared: BTreeMap<String, Value>,
    /// Defaults of shared keys that depend on how the controller was started.
    pub defaults: BTreeMap<String, Value>,
    /// Keys that are not shared through the cluster, but should have the same value in every controller's file.
    pub compared: BTreeMap<String, Value>,
    /// The hosts that webhooks may call.
    pub webhook_hosts: HostList,
    pub notifications: crate::NotificationSettings,
}

impl OwnFile {
    fn to_report(&self) -> ConfigFile {
        let digest = |value| Digest::of(keys::write(value).as_bytes()).to_string();
        ConfigFile {
            shared: self.shared.iter().map(|(key, value)| (key.clone(), keys::write(value))).collect(),
            compared: self.compared.iter().map(|(key, value)| (key.clone(), digest(value))).collect(),
        }
    }
}

/// Reports this controller's file to the cluster, retrying until the cluster has it. Returns `None` if the controller
/// stops first.
pub(crate) async fn adopt(controller: &Controller) -> Option<()> {
    let own = ControllerId(controller.membership().id);
    let mut file = controller.0.handles.settings.file.to_report();
    let state = |core: &Core| (core.state().fork(), core.is_leading(), core.cluster_now());
    let before = loop {
        controller.readable().await.ok()?;
        let (before, is_leading, now) = controller.read(state).await.ok()?;
        hold_back_deletions(&mut file, own, &before, now);
        let shared = before.configuration();
        if shared.file(own) == Some(&file) {
            break before;
        }
        if is_leading || shared.is_shared() {
            let command = ConfigCommand::File { controller: own, file: file.clone() };
            match controller.execute_on_leader(None, ClientCommand::Configure(Box::new(command))).await {
                Ok(_) => break before,
                Err(refusal @ Refusal::TooMuch { .. }) => {
                    tracing::error!("the cluster does not take this controller's file: {refusal}");
                    return None;
                }
                Err(refusal) => {
                    tracing::debug!(%refusal, "the cluster has not got this controller's file yet")
                }
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    };
    log(own, &before, &controller.read(state).await.ok()?.0);
    Some(())
}

/// Undoes each edit of `file` that would delete runs at once, because nobody is there to confirm it.
fn hold_back_deletions(file: &mut ConfigFile, own: ControllerId, state: &State, now: Millis) {
    // The first file of a controller has the retention that it has followed so far, or none that the cluster takes.
    let Some(earlier) = state.configuration().file(own) else { return };
    for (key, json) in file.shared.clone() {
        let before = earlier.shared.get(&key);
        if before == Some(&json) {
            continue;
        }
        let Some(deletion) = describe_deletion(state, now, &key, &json) else { continue };
        tracing::error!(
            "in this controller's file, {deletion}, so it is not in force; confirm it with `tidegate config set {key} {json}`"
        );
        match before {
            Some(before) => file.shared.insert(key, before.clone()),
            None => file.shared.remove(&key),
        };
    }
}

fn log(own: ControllerId, before: &State, after: &State) {
    let [earlier, file] =
        [before, after].map(|state| state.configuration().file(own).map(|file| &file.shared));
    let all: BTreeSet<&String> = earlier.into_iter().chain(file).flat_map(BTreeMap::keys).collect();
    for key in all {
        let [was, is] = [before, after].map(|state| view::format_value(state.configuration(), key));
        let [had, has] = [earlier, file].map(|file| file.is_some_and(|file| file.contains_key(key)));
        if was != is && before.configuration().is_shared() {
            tracing::warn!(
                "this controller's file has changed {key} for the whole cluster, from {was} to {is}"
            );
        } else if had && !has {
            tracing::warn!(
                "{key} was removed from this controller's file, and the cluster keeps {is}; `tidegate config unset {key}` \
                 restores the default"
            );
        }
    }
    for difference in view::differences(after).iter().filter(|found| found.controllers.contains(&own.0)) {
        tracing::warn!("{}; {}", difference.text, difference.remedy);
    }
}
