//! Records in the audit log who has deleted, restored or moved a tracked item. Values that runs log are not recorded.

use rusqlite::Connection;
use tidegate_types::event::{Event, What};

use super::{ItemKind, TrackedItem, TrackingChange, TrackingRequest};
use crate::rows::pack;

/// Adds an audit entry for the change that `request`, from the batch in `event`, has made to `item`. Does nothing for
/// changes that are not audited. `position` must be unique within the log entry.
pub(super) fn note(
    db: &Connection,
    event: &Event,
    position: u64,
    request: &TrackingRequest,
    item: &TrackedItem,
) -> rusqlite::Result<()> {
    let (verb, value) = match &request.change {
        TrackingChange::SetDeleted(true) if !item.is_deleted => ("delete", None),
        TrackingChange::SetDeleted(false) if item.is_deleted => ("restore", None),
        TrackingChange::Purge => ("purge", None),
        TrackingChange::Move(experiment) => ("move", Some(experiment)),
        TrackingChange::DeleteFiles(path) => ("delete-artifacts", Some(path)),
        TrackingChange::Update { name: Some(name), .. } if item.kind == ItemKind::Experiment => {
            ("rename", Some(name))
        }
        _ => return Ok(()),
    };
    let noun = ["experiment", "tracked-run", "logged-model"][item.kind as usize];
    let value = value.map(|value| format!(": {value}")).unwrap_or_default();
    let what = What::Requested {
        user: request.author.user.clone(),
        from: request.author.from.clone(),
        action: format!("{noun}.{verb}"),
        workspace: Some(request.workspace.clone()),
        target: format!("{:.100} ({}){value}", item.name, item.key),
    };
    db.prepare_cached(
        "INSERT OR REPLACE INTO events (log_index, position, wall, what) VALUES (?1, ?2, ?3, ?4)",
    )?
    .execute((event.index, position, event.wall.0, pack(&what)?))
    .map(drop)
}
