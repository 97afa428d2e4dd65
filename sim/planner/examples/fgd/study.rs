//! A study of packing: fills a cluster with the pods of a published trace, and compares the result with the
//! published one (Weng et al., "Beware of Fragmentation", USENIX ATC'23).

#[path = "study/expected.rs"]
mod expected;
#[path = "study/fill.rs"]
mod fill;
#[path = "study/lists.rs"]
mod lists;
#[path = "study/published.rs"]
mod published;
#[path = "study/records.rs"]
mod records;
#[path = "study/verdict.rs"]
mod verdict;

pub(crate) use expected::PublishedResults;
pub(crate) use fill::Fill;
pub(crate) use lists::{Pods, TraceCluster};
pub(crate) use published::PodPolicy;
pub(crate) use verdict::{JUDGED_AT, PolicyResult, order_is_kept};
