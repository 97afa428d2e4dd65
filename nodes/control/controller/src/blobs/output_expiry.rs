//! Selects the ended runs whose outputs are removed before the runs themselves.

use crate::configuration::LiveSettings;
use crate::core_handle::CoreHandle;
use crate::messages::CoreMessage;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::mpsc::channel;
use tidegate_history::RunHistory;
use tidegate_scheduler::Core;
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::time::Millis;

/// Removes the outputs of ended runs after `retention.outputs_days`, if that is set.
pub(crate) fn expire_outputs(history: &RunHistory, core: &CoreHandle, settings: Arc<LiveSettings>) {
    let core = core.clone();
    history.expire_outputs(Box::new(move |runs| {
        let Some(retention) = settings.now().outputs_retention() else { return HashSet::new() };
        let (reply, expired) = channel();
        let runs = runs.to_vec();
        let read = move |core: &Core| drop(reply.send(select_expired(core, &runs, retention)));
        core.send(CoreMessage::Read(Box::new(read)));
        // No reply means that the controller is stopping. Then nothing expires.
        expired.recv().unwrap_or_default()
    }));
}

fn select_expired(core: &Core, runs: &[RunId], retention: Millis) -> HashSet<RunId> {
    let state = core.state();
    let now = core.cluster_now();
    let is_expired = |run: &RunId| {
        // Later steps read the outputs of earlier steps, so outputs expire together with the root of their run tree.
        let root = state.trees().ancestors(*run).last().unwrap_or(*run);
        let ended = state.run(root).and_then(|run| run.ended);
        let keep_until = state.settings(*run).and_then(|settings| settings.keep_until);
        ended.is_some_and(|ended| ended.after(retention) <= now)
            && keep_until.is_none_or(|until| until <= state.wall())
    };
    runs.iter().copied().filter(is_expired).collect()
}
