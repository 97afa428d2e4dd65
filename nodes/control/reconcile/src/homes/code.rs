//! Turns the files of a home or a session into the code of a run.

use super::stored::Home;
use crate::error::{ReconcileResult, internal, invalid, not_found};
use crate::runs::checkpoints::RunCheckpoints;
use crate::runs::live;
use crate::services::{Services, run_blocking};
use std::io::Read;
use tidegate_admission::may_read_private;
use tidegate_api::{SessionCode, SessionCodeCreate, format_size};
use tidegate_scheduler::Core;
use tidegate_scheduler::access::Requester;
use tidegate_scheduler::ids::{RunId, Slot};
use tidegate_store::checkpoint::CheckpointSave;
use tidegate_store::{
    ContentAddress, FolderTree, IgnoredPath, OUTSIDE_LINK, ScanError, ScanOptions, StoreError, select_code,
};

const MAX_LISTED: usize = 20;

/// Makes code from the wanted files by the rules of `tidegate submit`, because all readers can download a run's code.
pub async fn create_code(
    app: &Services,
    caller: &Requester,
    workspace: &str,
    wanted: SessionCodeCreate,
) -> ReconcileResult<SessionCode> {
    let found = match wanted.session {
        Some(name) => {
            let run = live::run(app, workspace.to_owned(), name).await?;
            if may_read_private(&app.controller.users(), &caller.user, workspace, &run.owner) {
                store_latest_files(app, run.id, &run.name).await?;
            }
            RunCheckpoints::read_as(app, Some(&caller.user), &run, 0).await?
        }
        None => {
            for checkout in Home::load(app, workspace, &caller.user).await?.stored.checkouts {
                store_latest_files(app, checkout.run, &checkout.session).await?;
            }
            let home = Home::load(app, workspace, &caller.user).await?;
            home.require_stored()?;
            RunCheckpoints::from_private(home.files.to_snapshot(), &caller.user)
        }
    };
    let directory = wanted.directory.unwrap_or_default();
    let (all, links) = select_directory(found.saves.first().cloned().unwrap_or_default(), &directory)?;
    found.import(app, caller, workspace, &all).await?;

    let store = app.controller.blobs().local().clone();
    let selected = run_blocking(move || {
        let read = |digest, limit| {
            let mut head = Vec::new();
            if let Some(blob) = store.open_blob(&digest)? {
                blob.take(limit).read_to_end(&mut head).map_err(|error| StoreError::Source(error.into()))?;
            }
            Ok(head)
        };
        select_code(&all, &read).map_err(|error| match error {
            ScanError::Store(error) => error.into(),
            error => invalid(error.to_string()),
        })
    });
    let (code, mut ignored) = selected.await?;
    // A link in a directory that is left out, such as a virtual environment, needs no mention of its own.
    let is_in_code =
        |link: &IgnoredPath| link.path.rsplit_once('/').is_none_or(|(above, _)| code.get(above).is_some());
    ignored.extend(links.into_iter().filter(is_in_code));
    let bytes = code.total_bytes();
    if bytes > ScanOptions::CODE.max_bytes {
        return Err(invalid(format!(
            "these files have {}, and code may have {}; choose a directory, or list data and checkpoints in its `.gitignore`",
            format_size(bytes),
            format_size(ScanOptions::CODE.max_bytes)
        ))
        .at("directory"));
    }

    let stored = app.controller.blobs().put_many(vec![code.encode()]).await?;
    app.admission.note_private_access(&caller.user, workspace, [stored, code.contents()].concat()).await?;
    let mut left_out: Vec<String> =
        ignored.iter().take(MAX_LISTED).map(|out| format!("{} ({})", out.path, out.rule)).collect();
    left_out.extend((ignored.len() > MAX_LISTED).then(|| format!("and {} more", ignored.len() - MAX_LISTED)));
    let files = code.files().count() as u64;
    Ok(SessionCode { path: ContentAddress::Tree(code.digest()).to_string(), files, bytes, left_out })
}

/// Has the session `run` store its files if it is running, so that the code has a file that was saved a moment ago.
async fn store_latest_files(app: &Services, run: RunId, name: &str) -> ReconcileResult<()> {
    let slot = Slot { run, element: 0 };
    let find = move |core: &Core| {
        let (fence, attempt) = core.state().attempts().find(|(_, attempt)| attempt.slot == slot)?;
        Some((attempt.node, fence))
    };
    let Some((node, fence)) = app.read(find).await? else { return Ok(()) };
    if let Err(error) = app.controller.store_session_files(node, fence).await {
        return Err(invalid(format!(
            "the latest files of session {name} are not stored yet: {error}; try again, or use `tidegate submit --independent` \
             in its terminal"
        )));
    }
    app.catch_up().await
}

/// Returns the files of `snapshot` below `directory`, and apart from them the links that lead out of it.
fn select_directory(
    mut snapshot: CheckpointSave,
    directory: &str,
) -> ReconcileResult<(FolderTree, Vec<IgnoredPath>)> {
    // A session knows its files as `~`.
    let names = directory.split('/').skip_while(|name| *name == "~").filter(|name| !["", "."].contains(name));
    let prefix: String = names.flat_map(|name| [name, "/"]).collect();
    snapshot.entries.retain(|entry| entry.is_in_directory() && entry.path.starts_with(&prefix));
    for entry in &mut snapshot.entries {
        entry.path.drain(..prefix.len());
    }
    let (tree, _) = snapshot.directory_tree().map_err(internal)?;
    if tree.files().next().is_none() {
        let place = if prefix.is_empty() { String::new() } else { format!(" in `{prefix:.300}`") };
        return Err(not_found(format!("there are no stored files{place}")).at("directory"));
    }
    let links = snapshot.entries.into_iter().filter(|entry| tree.get(&entry.path).is_none());
    let links =
        links.map(|link| IgnoredPath { path: link.path, rule: OUTSIDE_LINK.to_owned(), is_default: true });
    let links = links.collect();
    Ok((tree, links))
}
