//! Reads the stored outputs of runs.

use crate::error::{ReconcileError, ReconcileResult, internal, not_found};
use crate::services::Services;
use tidegate_admission::shares::TakenShare;
use tidegate_store::{Digest, FolderTree};

pub async fn tree(app: &Services, digest: Digest) -> ReconcileResult<(FolderTree, TakenShare)> {
    app.admission.read_tree(digest).await?.ok_or_else(|| not_stored(app, digest))
}

/// The error for an output that is missing. Outputs can be removed before their run.
pub fn not_stored(app: &Services, digest: Digest) -> ReconcileError {
    match app.controller.outputs_retention() {
        Some(retention) => not_found(format!(
            "this output is no longer stored: the server removes outputs {} days after the end of their run, unless the \
             run is kept with `tidegate run keep`",
            retention.0 / 86_400_000
        )),
        None => internal(format!("blob {digest} is not stored")),
    }
}
