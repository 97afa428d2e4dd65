//! Stories with large outside programs. They run with `make test-clients`.

mod batch_ai;
mod clouds;
mod distributed;
pub(crate) mod mlflow;
mod proxy;
mod rest_client;
