//! The logs and outputs of steps. An output has the files of all instances of a distributed step, or of all shards.

use crate::error::{ReconcileResult, invalid, not_found};
use crate::runs::history::{self, HistoryAttempt};
use crate::services::Services;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::Core;
use tidegate_scheduler::access::SERVER_USER;
use tidegate_scheduler::ids::{RunId, Slot};
use tidegate_store::{Digest, FolderTree};
use tidegate_wire::artifacts::Artifacts;

/// The results of the accepted attempts of these runs.
pub(super) async fn results_of(app: &Services, runs: Vec<RunId>) -> ReconcileResult<Vec<Artifacts>> {
    if runs.is_empty() {
        return Ok(Vec::new());
    }
    let look = move |core: &Core| {
        let of_run = |id| {
            let run = core.state().run(id);
            let workspace = run.map(|run| core.state().workspace_name(run.workspace).to_owned());
            (id, run.map_or(1, |run| run.elements.count()), workspace.unwrap_or_default())
        };
        runs.into_iter().map(of_run).collect::<Vec<_>>()
    };
    let runs = app.read(look).await?;
    let found = history::query(app, move |history| {
        let mut found = Vec::new();
        for (run, instances, workspace) in runs {
            let mut parts = Vec::new();
            for element in 0..instances {
                let attempts = history.attempts(Slot { run, element })?.into_iter().map(HistoryAttempt::read);
                let attempts = attempts.collect::<ReconcileResult<Vec<_>>>()?;
                parts.push(
                    history::accepted(&attempts).and_then(|it| it.artifacts.clone()).unwrap_or_default(),
                );
            }
            found.push((parts, workspace));
        }
        Ok(found)
    });
    let mut results = Vec::new();
    for (parts, workspace) in found.await? {
        let mut whole = parts.first().cloned().unwrap_or_default();
        whole.default = united(app, &workspace, &parts, None).await?;
        for (name, tree) in &mut whole.named {
            *tree = united(app, &workspace, &parts, Some(name.as_str())).await?.unwrap_or(*tree);
        }
        results.push(whole);
    }
    Ok(results)
}

/// One folder with what all instances have written to an output. Of two files with one path, the lower instance's counts.
async fn united(
    app: &Services,
    workspace: &str,
    parts: &[Artifacts],
    output: Option<&str>,
) -> ReconcileResult<Option<Digest>> {
    let mut seen = BTreeSet::new();
    let trees: Vec<Digest> =
        parts.iter().filter_map(|part| output_of(part, output)).filter(|tree| seen.insert(*tree)).collect();
    if trees.len() < 2 {
        return Ok(trees.first().copied());
    }
    let (name, mut entries) = (output.unwrap_or("artifacts"), BTreeMap::new());
    for digest in trees.into_iter().rev() {
        let tree = app.admission.read_tree(digest).await?;
        let (tree, _memory) =
            tree.ok_or_else(|| not_found(format!("a part of the output `{name}` is no longer stored")))?;
        entries.extend(tree.entries().iter().map(|entry| (entry.path.clone(), entry.clone())));
    }
    let tree = FolderTree::new(entries.into_values().collect()).map_err(|error| {
        invalid(format!("what the instances wrote to `{name}` is not one directory: {error}"))
    })?;
    let stored = app.controller.blobs().put_many(vec![tree.encode()]).await?;
    app.admission.note_upload(SERVER_USER, Some(workspace), stored).await?;
    Ok(Some(tree.digest()))
}

/// An output by its name; `None` is the default one.
pub(super) fn output_of(artifacts: &Artifacts, name: Option<&str>) -> Option<Digest> {
    let Some(name) = name else { return artifacts.default };
    artifacts.named.iter().find(|(known, _)| known == name).map(|(_, tree)| *tree)
}
