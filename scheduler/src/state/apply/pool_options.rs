//! Applies changes to the options of a pool.

use super::client::CommandReply;
use super::{ApplyContext, IndexUpdate, State};
use crate::command::Outcome;
use crate::policy::PoolOptions;

impl State {
    pub(super) fn set_pool_options(
        &mut self,
        workspace: &str,
        name: &str,
        options: &PoolOptions,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let id = self.open_pool(workspace, name)?;
        if options.is_empty() {
            self.pool_options.remove(&id);
        } else {
            self.pool_options.insert(id, options.clone());
        }
        context.touch(IndexUpdate::Pool(id));
        Ok(Outcome::Done)
    }
}
