//! Answers a controller that asks whether this node shares a directory with a client.

use std::{path::Path, sync::Arc};

use actix::{Addr, Context, Handler, Message, MessageResult};
use tidegate_types::message::Tenant;
use tidegate_wire::bulk::{BulkRefusal, BulkReply};

use super::agent::AgentActor;
use crate::tenants::Tenants;

#[derive(Message)]
#[rtype(result = "Arc<Tenants>")]
struct GetTenants;

impl Handler<GetTenants> for AgentActor {
    type Result = MessageResult<GetTenants>;

    fn handle(&mut self, _: GetTenants, _: &mut Context<AgentActor>) -> Self::Result {
        MessageResult(self.preparer.tenants.clone())
    }
}

pub(super) async fn check_marker(
    agent: &Addr<AgentActor>,
    marker: String,
    unix_user: Option<String>,
    tenant: Option<Tenant>,
) -> BulkReply {
    let refuse = |reason| BulkReply::Refused { reason: BulkRefusal::Other(reason) };
    let Ok(tenants) = agent.send(GetTenants).await else { return refuse("its agent is stopping".to_owned()) };
    let check = move || tenants.check_marker(Path::new(&marker), unix_user.as_deref(), tenant.as_ref());
    match crate::threads::spawn_blocking(check).await {
        Ok(Ok(())) => BulkReply::Stored,
        Ok(Err(refusal)) => refuse(refusal.to_string()),
        Err(error) => refuse(error.to_string()),
    }
}
