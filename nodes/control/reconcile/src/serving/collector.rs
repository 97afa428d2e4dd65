//! Stores the sampled requests of this controller as files of data assets.
//!
//! Each file creates a version that also has all earlier files, and that replaces the previous version. A version that
//! is full is kept.

use super::samples::FILE_BYTES;
use crate::assets::{command, owners, to_added_version};
use crate::error::{ReconcileResult, internal};
use crate::runs::artifacts::build_tree;
use crate::services::Services;
use crate::supervision::health::LoopMonitor;
use crate::supervision::reconciliation::ReconcileRounds;
use serde_json::{Value, json};
use std::time::Duration;
use tidegate_admission::{SubmitPurpose, check_data};
use tidegate_api::{AssetPut, BlockageSubject, format_wall};
use tidegate_history::tracking::StoredFile;
use tidegate_scheduler::access::SERVER_USER;
use tidegate_scheduler::asset::{AUTHOR, AssetKey, LATEST};
use tidegate_scheduler::command::{AssetChange, AssetCommand, ClientCommand, ExpectedAsset};
use tidegate_store::ContentAddress;
use tokio::time::{Instant, sleep};

const FILES_OF_VERSION: usize = 1000;
/// The description that distinguishes the versions created here from those of users, which are never deleted.
const DESCRIPTION: &str = "Requests and answers of an online endpoint, one line of JSON each";

/// Stores the sample buffers that are due, once a second, until the future is dropped.
pub(crate) async fn keep_storing(app: &Services, monitor: &LoopMonitor) {
    let buffers = &app.serving.samples;
    let mut rounds = ReconcileRounds::new(monitor);
    loop {
        sleep(Duration::from_secs(1)).await;
        let due: Vec<_> = (buffers.all().iter())
            .filter(|(_, buffer)| buffer.due <= Instant::now() || buffer.lines.len() >= FILE_BYTES)
            .map(|(key, buffer)| (key.clone(), buffer.lines.clone(), buffer.folder_depth))
            .collect();
        for (key, lines, depth) in due {
            let length = lines.len();
            // The lines stay in the buffer until they are stored.
            let work = Box::pin(store(app, &key, lines, depth));
            if rounds.attempt(Some(BlockageSubject::asset(&key)), work).await.is_none() {
                sleep(Duration::from_millis(rand::random_range(0..3000))).await;
                continue;
            }
            buffers.remove_stored(&key, length);
        }
        rounds.end_round();
    }
}

async fn store(app: &Services, key: &AssetKey, lines: Vec<u8>, depth: usize) -> ReconcileResult<()> {
    app.catch_up().await?;
    let assets = app.read(|core| core.state().assets().clone()).await?;
    let asset = assets.find(key);
    let mut files = Vec::new();
    let mut replaced = None;
    if let Some(latest) = asset.and_then(|asset| asset.version(LATEST)) {
        let keys: Value = serde_json::from_slice(&latest.definition).map_err(internal)?;
        let tree = keys["path"].as_str().and_then(ContentAddress::parse_tree);
        if let Some(tree) = tree.filter(|_| keys["description"] == DESCRIPTION)
            && let Some((tree, _)) = app.admission.read_tree(tree).await?
            && tree.files().count() < FILES_OF_VERSION
        {
            files.extend(tree.files().map(|(path, digest, size)| StoredFile {
                path: path.to_owned(),
                digest,
                size,
            }));
            replaced = Some(latest.version.clone());
        }
    }
    let size = lines.len() as u64;
    let time = format_wall(tidegate_controller::wall());
    let folder: Vec<&str> = time.split(['-', 'T', ':']).take(depth).collect();
    let own = app.controller.leadership().borrow().own;
    let path = format!("{}/{}-c{}.jsonl", folder.join("/"), time.replace(['-', ':'], ""), own.0);
    let stored = app.controller.blobs().put_many(vec![lines]).await?;
    files.extend(stored.into_iter().map(|digest| StoredFile { path: path.clone(), digest, size }));
    let tree = app.admission.store_tree(&key.workspace, &build_tree(files)?).await?;
    let definition =
        json!({"type": "uri_folder", "path": ContentAddress::Tree(tree), "description": DESCRIPTION});
    let wanted = AssetPut { version: None, definition };
    let change = app.admission.admit_asset(SERVER_USER, &check_data, wanted, SubmitPurpose::Run).await?;
    // Require the revision that was read, because another controller may add its file concurrently.
    let expected =
        Some(asset.map_or(ExpectedAsset::Absent, |asset| ExpectedAsset::Revision(asset.revision())));
    let put = ClientCommand::Asset(Box::new(AssetCommand { key: key.clone(), expected, change }));
    let (version, _) = to_added_version(app.controller.execute_on_leader(None, put).await?)?;
    // Only warn, because returning an error would store the same lines again.
    if let Err(problem) = sign(app, key, version).await {
        tracing::warn!(
            data = key.name,
            reason = %problem,
            "a version of collected requests has no author"
        );
    }
    if replaced.is_some()
        && let Err(refusal) = app
            .controller
            .execute_on_leader(None, command(key.clone(), AssetChange::Delete { version: replaced }))
            .await
    {
        tracing::warn!(data = key.name, %refusal, "an earlier version of collected requests stays");
    }
    Ok(())
}

/// Records the owner of the endpoint that has collected `version` as its author, or the server's user if the endpoint
/// is gone.
async fn sign(app: &Services, key: &AssetKey, version: String) -> ReconcileResult<()> {
    let table = app.serving.table();
    let mut deployments = table.deployments.values().map(|deployment| &deployment.stored);
    let collecting = deployments.find(|stored| {
        stored.key.workspace == key.workspace && stored.collected_data().as_ref() == Some(&key.name)
    });
    let endpoint = collecting.and_then(|deployment| table.endpoints.get(&deployment.endpoint));
    let owner = endpoint.map_or(SERVER_USER, |endpoint| endpoint.stored.owner.as_str());
    owners::label(app, key, Some(version), (AUTHOR, owner)).await
}
