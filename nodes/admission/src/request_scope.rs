//! On whose behalf the current task works.
//!
//! The router sets this around every handler. Shares and the check of content read it, so no handler can forget to pass it on.
//! A task that a handler spawns does not inherit it.

tokio::task_local! {
    static CURRENT: RequestScope;
}

/// What is known of a request everywhere in its work.
#[derive(Clone, Debug)]
pub struct RequestScope {
    /// `None` for a request that needs no token.
    pub user: Option<String>,
    /// The workspace of the run whose token was used. The user's other workspaces do not count then.
    pub run_workspace: Option<String>,
    /// The request changes nothing, so it can be refused at any point.
    pub only_reads: bool,
}

impl RequestScope {
    /// Does work within this scope.
    pub fn enter<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }

    /// `None` in the server's own work, such as starting the next step of a pipeline.
    pub fn current() -> Option<RequestScope> {
        CURRENT.try_with(Clone::clone).ok()
    }
}
