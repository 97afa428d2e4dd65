//! Tells the user when the only server of a cluster has stopped answering, while a request waits for it.

use crate::doubt::RequestKind;
use crate::request::ApiRequest;
use crate::send::READY_TIMEOUT;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;
use ureq::Agent;
use ureq::http::Method;

/// The time for which a request waits before the server is asked whether it is alive, and between two such questions.
const CHECK_AFTER: Duration = Duration::from_secs(3);

/// The time for which a request waits before its watch gets a thread. Most answers come sooner, and save its cost.
pub(crate) const START_AFTER: Duration = Duration::from_millis(100);

thread_local! {
    /// The watch of this thread's request, until it is started. The HTTP library passes nothing from a request to its connection.
    static UNSTARTED: RefCell<Option<Box<dyn FnOnce() + Send>>> = const { RefCell::new(None) };
}

/// Returns `true` if this thread's request has a watch that is not started yet.
pub(crate) fn has_unstarted_watch() -> bool {
    UNSTARTED.with_borrow(Option::is_some)
}

/// Starts the watch of this thread's request, if it has one.
pub(crate) fn start_watch() {
    if let Some(watch) = UNSTARTED.take() {
        // Without a thread, the request only lacks the notice.
        drop(std::thread::Builder::new().name("silence".to_owned()).spawn(watch));
    }
}

/// Ends the watch of a request when it is dropped.
pub(crate) struct SilenceWatch {
    _waiting: Sender<()>,
}

impl Drop for SilenceWatch {
    fn drop(&mut self) {
        UNSTARTED.set(None);
    }
}

/// The receiver of the notice, which the clones of a client share.
pub(crate) struct SilenceNotice {
    notify: Box<dyn Fn(String) + Send + Sync>,
    /// Whether the present silence has been reported. Several requests may wait at once.
    is_reported: AtomicBool,
}

impl SilenceNotice {
    pub(crate) fn new(notify: Box<dyn Fn(String) + Send + Sync>) -> Arc<SilenceNotice> {
        Arc::new(SilenceNotice { notify, is_reported: AtomicBool::new(false) })
    }

    /// Prepares to watch `server` from [`start_watch`] until the result is dropped. A server that only computes a long answer is
    /// not reported, and is not asked while it may hold a read.
    pub(crate) fn watch(
        self: Arc<Self>,
        agent: Agent,
        server: &str,
        request: &ApiRequest<'_>,
    ) -> SilenceWatch {
        let held = if request.method == Method::GET { request.server_wait } else { Duration::ZERO };
        let warning = match &request.kind {
            RequestKind::Nothing => String::new(),
            RequestKind::Submission(Some(run)) => {
                format!(". Run {run} may start even if you interrupt this command")
            }
            RequestKind::Submission(None) | RequestKind::Change => {
                ". The request may be executed even if you interrupt this command".to_owned()
            }
        };

        let (waiting, ended) = channel();
        let server = server.to_owned();
        let watch = move || {
            let still_waits = |time| ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
            let mut pause = held + CHECK_AFTER;
            while still_waits(pause) {
                pause = CHECK_AFTER;
                let check =
                    agent.get(format!("{server}/healthz")).config().timeout_global(Some(READY_TIMEOUT));
                if check.build().call().is_err()
                    && still_waits(Duration::ZERO)
                    && !self.is_reported.swap(true, Ordering::Relaxed)
                {
                    (self.notify)(format!("{server} does not answer; waiting for it{warning}"));
                }
            }
        };
        UNSTARTED.set(Some(Box::new(watch)));
        SilenceWatch { _waiting: waiting }
    }

    pub(crate) fn record_answer(&self) {
        self.is_reported.store(false, Ordering::Relaxed);
    }
}
