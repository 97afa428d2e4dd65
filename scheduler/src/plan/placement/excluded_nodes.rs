//! Lists the nodes on which a pass places nothing.

use crate::ids::NodeId;
use crate::index::PoolNodes;
use crate::plan::pass::PlanInput;
use crate::state::pools::Pool;
use std::collections::BTreeSet;

/// Returns the nodes on which a pass places nothing: the silent nodes, plus the pool's surplus over `max_instances`.
/// The surplus consists of the nodes that should be free first, so that they can be released soon.
pub(crate) fn find_excluded_nodes(
    input: &PlanInput<'_>,
    pool: &Pool,
    nodes: Option<&PoolNodes>,
) -> BTreeSet<NodeId> {
    let mut out = input.silent.clone();
    if let Some(nodes) = nodes {
        let surplus = nodes.serving().saturating_sub(pool.settings.max_instances);
        out.extend(nodes.clearing().map(|(_, node)| node).take(surplus as usize));
    }
    out
}
