//! The table of a program's registered functions, and the context that each call receives.

use crate::BoxFuture;
use crate::error::{BoxError, SchedulerError, error_text, panic_text};
use crate::wording::describe_mismatch;
use crate::work::{WorkBody, WorkId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use tidegate_scheduler::ids::NodeId;
use tokio::sync::watch;

/// The maximum size of a serialized result, in bytes. Results are part of the log, and stay in memory while they are
/// kept.
const RESULT_BYTES: usize = 1 << 20;

/// The information about a call that is passed to its function.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CallContext {
    pub id: WorkId,
    /// The call's index in its array or gang, counted from 0.
    pub index: u32,
    /// The size of the array or gang; otherwise 1.
    pub count: u32,
    /// The number of this attempt, counted from 1.
    pub attempt: u32,
    /// The attempt's fencing number, which is higher for each later attempt. A store that refuses lower numbers is safe
    /// from an attempt that was given up.
    pub fence: u64,
    pub node: NodeId,
    /// The address that the node's [source](crate::NodeSource) has returned. Empty without a source.
    pub address: String,
    /// The addresses of a gang's nodes, by index.
    pub members: Vec<String>,
    /// The numbers of the call's GPUs on the node.
    pub gpus: Vec<usize>,
    pub(crate) stop: watch::Receiver<bool>,
}

impl CallContext {
    /// Returns `true` if the function should end, by returning an error: the call is cancelled, preempted or out of
    /// time, or its replica is shutting down or is cut off.
    pub fn is_stopping(&self) -> bool {
        *self.stop.borrow() || self.stop.has_changed().is_err()
    }

    /// Waits until [`CallContext::is_stopping`] returns `true`.
    pub async fn stopping(&self) {
        // An error means that the scheduler has ended, in which case the call should stop too.
        drop(self.stop.clone().wait_for(|stop| *stop).await);
    }
}

/// What a function has returned.
pub(crate) enum CallReturn {
    Value(Vec<u8>),
    Error(String),
    /// The result cannot be stored, for the given reason. A retry would not help.
    Unstorable(String),
    /// The function returned after its time limit, so its result is discarded.
    Late,
}

impl CallReturn {
    fn of<R: Serialize>(result: Result<R, BoxError>) -> CallReturn {
        match result.map(|value| rmp_serde::to_vec_named(&value)) {
            Ok(Ok(bytes)) if bytes.len() <= RESULT_BYTES => CallReturn::Value(bytes),
            Ok(Ok(bytes)) => CallReturn::Unstorable(format!(
                "its result takes {} bytes of {RESULT_BYTES} allowed; store it elsewhere, and return its address",
                bytes.len()
            )),
            Ok(Err(error)) => CallReturn::Unstorable(format!("its result cannot be stored: {error}")),
            Err(error) => CallReturn::Error(error_text(&error)),
        }
    }
}

/// A function with its argument.
pub(crate) enum PreparedCall {
    Async(Box<dyn FnOnce(CallContext) -> BoxFuture<CallReturn> + Send>),
    Blocking(Box<dyn FnOnce(CallContext) -> CallReturn + Send>),
}

pub(crate) type Prepare = Box<dyn Fn(&[u8]) -> Result<PreparedCall, BoxError> + Send + Sync>;

fn decode_argument<A: DeserializeOwned>(bytes: &[u8]) -> Result<A, BoxError> {
    let wanted = std::any::type_name::<A>();
    rmp_serde::from_slice(bytes)
        .map_err(|error| format!("it is no `{wanted}`: {}", describe_mismatch(&error)).into())
}

pub(crate) fn wrap_async<A, R, F>(function: impl Fn(A, CallContext) -> F + Send + Sync + 'static) -> Prepare
where
    A: DeserializeOwned + Send + 'static,
    R: Serialize,
    F: Future<Output = Result<R, BoxError>> + Send + 'static,
{
    let function = Arc::new(function);
    Box::new(move |bytes| {
        let function = function.clone();
        let argument = decode_argument::<A>(bytes)?;
        Ok(PreparedCall::Async(Box::new(move |context| {
            Box::pin(async move { CallReturn::of(function(argument, context).await) })
        })))
    })
}

pub(crate) fn wrap_blocking<A: DeserializeOwned + Send + 'static, R: Serialize>(
    function: impl Fn(A, CallContext) -> Result<R, BoxError> + Send + Sync + 'static,
) -> Prepare {
    let function = Arc::new(function);
    Box::new(move |bytes| {
        let function = function.clone();
        let argument = decode_argument::<A>(bytes)?;
        Ok(PreparedCall::Blocking(Box::new(move |context| CallReturn::of(function(argument, context)))))
    })
}

#[derive(Default)]
pub(crate) struct FunctionTable(pub(crate) BTreeMap<String, Prepare>);

impl FunctionTable {
    pub(crate) fn prepare(&self, body: &WorkBody) -> Result<PreparedCall, SchedulerError> {
        let name = || body.function.clone();
        let prepare = self.0.get(&body.function).ok_or_else(|| SchedulerError::UnknownFunction(name()))?;
        // Catch panics, because the program's own `Deserialize` implementation runs here on the driver's task.
        let reason = match catch_unwind(AssertUnwindSafe(|| prepare(&body.argument))) {
            Ok(Ok(call)) => return Ok(call),
            Ok(Err(error)) => error_text(&error),
            Err(panic) => format!("reading it panicked: {}", panic_text(&*panic)),
        };
        Err(SchedulerError::Argument { function: name(), reason })
    }
}
