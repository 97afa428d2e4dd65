//! Pulls an image from its registry.

use std::path::Path;

use tidegate_scheduler::message::End;
use tidegate_spec::ImageName;

use super::{cannot_start, engine::ImageEngine, fetch_failure, login::LoginFile};
use crate::environments::PreparationLog;

/// Gets an image from its registry. `folder` is where the machine unpacks images.
pub(super) async fn pull(
    engine: &ImageEngine,
    name: &ImageName,
    login: Option<&LoginFile>,
    log: &PreparationLog,
    folder: &Path,
) -> Result<(), End> {
    log.line(&format!("fetching the image {name}"));
    let pulled = engine.execute(&["pull", &name.to_string()], login, log).await;
    pulled.map_err(|printed| {
        cannot_start(fetch_failure::explain(
            name,
            &engine.name(),
            &printed.to_string(),
            login.is_some(),
            folder,
        ))
    })
}
