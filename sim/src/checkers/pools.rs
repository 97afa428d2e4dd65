//! Checks the guarantees about pools, their nodes and their VMs.

pub(super) mod back_off_ends;
pub(crate) mod failing_nodes_are_set_aside;
pub(crate) mod lost_nodes_were_silent;
pub(super) mod pools_do_not_flap;
pub(super) mod pools_keep_their_bounds;
pub(super) mod reclaims_are_entitled;
pub(super) mod rejections_are_free;
pub(super) mod taken_nodes_are_justified;
pub(crate) mod vms_are_known;
