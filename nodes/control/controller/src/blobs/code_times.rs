//! Protects the stored file times of code from removal. The settings of runs refer to them, but their specifications do
//! not.

use crate::core_handle::CoreHandle;
use crate::messages::CoreMessage;
use std::sync::mpsc::channel;
use tidegate_history::{BlobRoot, RunHistory};
use tidegate_scheduler::{Core, State};

pub(crate) fn keep_code_times(history: &RunHistory, core: &CoreHandle) {
    let core = core.clone();
    let read_roots = move || {
        let (reply, roots) = channel();
        core.send(CoreMessage::Read(Box::new(move |core: &Core| drop(reply.send(list_roots(core.state()))))));
        // No reply means that the controller is stopping.
        roots.recv().ok()
    };
    history.add_blob_roots("the file times of code", Box::new(read_roots));
}

pub(crate) fn list_roots(state: &State) -> Vec<BlobRoot> {
    state.code_times().map(|(_, blob)| BlobRoot::File(blob.into())).collect()
}
