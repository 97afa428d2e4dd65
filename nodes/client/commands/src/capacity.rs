//! Commands about pools, their nodes, sizes and quota.

pub(crate) mod booking;
pub(crate) mod cost;
pub(crate) mod gpu;
pub(crate) mod node;
pub(crate) mod policy;
pub mod pool;
pub mod provider;
pub(crate) mod quota;
pub(crate) mod share;
pub(crate) mod size;

use clap::builder::{StringValueParser, TypedValueParser};

/// Returns the parser for `--tier`, which maps `spot` to `low_priority`, the name that the REST API uses as Azure ML
/// does.
fn tier_parser() -> impl TypedValueParser<Value = String> {
    StringValueParser::new()
        .map(|tier| if tier.eq_ignore_ascii_case("spot") { "low_priority".to_owned() } else { tier })
}
