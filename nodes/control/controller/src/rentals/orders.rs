//! Builds the request for a node's VM, including its user data.

use super::on_thread;
use crate::controller::Controller;
use crate::program_digest::compute_program_digest;
use std::fmt::Display;
use std::sync::Arc;
use tidegate_api::JoinTokenText;
use tidegate_cloud::{BootOrder, CloudAccount, VmOrder};
use tidegate_scheduler::Core;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::rental::{CallFailure, FailureKind};

fn refused(why: impl Display) -> CallFailure {
    CallFailure { kind: FailureKind::Refused, message: why.to_string() }
}

pub(super) async fn order(
    controller: &Controller,
    account: &Arc<CloudAccount>,
    owner: String,
    node: NodeId,
    zone: String,
) -> Result<VmOrder, CallFailure> {
    let read = move |core: &Core| {
        let state = core.state();
        Some((state.pool(state.node(node)?.pool)?.settings.clone(), state.rentals().vm(node)?.image.clone()))
    };
    let found = controller.read(read).await.map_err(refused)?;
    let secret = controller.derive_vm_secret(node).await.map_err(refused)?;
    let ((pool, mut image), secret) = found.zip(secret).ok_or_else(|| refused("the node is gone"))?;
    let settings = account.settings.read_pool_settings(&pool).map_err(refused)?;
    if image.is_empty() {
        let (account, pool) = (account.clone(), pool.clone());
        image = on_thread(move || account.resolve_inherited_image(&pool)).await?;
    }
    let servers = account.resolve_servers(controller.list_urls().await.map_err(refused)?)?;
    let token =
        JoinTokenText { servers: servers.clone(), authority: controller.authority_fingerprint(), secret };
    let token = token.encode().map_err(refused)?;
    let program = controller.0.clouds.program.clone();
    let program = on_thread(move || compute_program_digest(&program))
        .await
        .map_err(|error| refused(format!("cannot read the controller's program: {error}")))?;
    let boot = BootOrder { node, token: &token, servers: &servers, program: &program.hex(), pool: &settings };
    Ok(VmOrder { zone, image, ..account.order(&owner, &pool, &boot) })
}

impl Controller {
    /// Returns the URLs of all controllers.
    pub async fn list_urls(&self) -> Result<Vec<String>, crate::Stopping> {
        let listed = |core: &Core| {
            core.state().controllers().map(|(_, controller)| controller.card.http.clone()).collect()
        };
        let listed: Vec<String> = self.read(listed).await?;
        Ok(listed.into_iter().filter(|url| !url.is_empty()).chain(self.0.clouds.local_url.clone()).collect())
    }
}
