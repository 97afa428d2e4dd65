//! Protects the blobs that assets refer to from removal, such as the folder from which an image is built.

use crate::core_handle::CoreHandle;
use crate::messages::CoreMessage;
use std::sync::mpsc::channel;
use tidegate_history::{BlobRoot, RunHistory};
use tidegate_scheduler::Core;
use tidegate_scheduler::asset::{AssetKind, KeptBlob};
use tidegate_scheduler::state::assets::{AssetVersion, Assets};

/// Registers the blobs of each asset version as roots with `history`, so that they are kept for as long as the version
/// exists.
pub(crate) fn keep_asset_blobs(history: &RunHistory, core: &CoreHandle) {
    let core = core.clone();
    let read_roots = move || {
        let (reply, assets) = channel();
        let read = move |core: &Core| drop(reply.send(core.state().assets().clone()));
        core.send(CoreMessage::Read(Box::new(read)));
        // No reply means that the controller is stopping.
        Some(list_roots(&assets.recv().ok()?))
    };
    history.add_blob_roots("the assets", Box::new(read_roots));
}

pub(crate) fn list_roots(assets: &Assets) -> Vec<BlobRoot> {
    let all = assets.iter().flat_map(|(key, asset)| {
        asset.versions().iter().flat_map(|version| roots_of_version(key.kind, version))
    });
    all.collect()
}

/// Returns the blob roots that an asset `version` keeps.
///
/// The definition of an environment counts too, because environments of machine version 2 have no list of blobs. The
/// definition of a model does not: it names the data that the model was trained on, which must not be kept.
fn roots_of_version(kind: AssetKind, version: &AssetVersion) -> impl Iterator<Item = BlobRoot> {
    let listed = version.blobs.iter().map(|blob| match *blob {
        KeptBlob::File(content) => BlobRoot::File(content.into()),
        KeptBlob::Folder(content) => BlobRoot::Folder(content.into()),
    });
    listed.chain(kind.is_in_version_2().then(|| BlobRoot::Text(version.definition.clone())))
}
