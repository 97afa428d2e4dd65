//! Compares AutoML with FLAML alone. `AUTOML_BUDGET` (20s by default) and `AUTOML_SEEDS` (5) set the effort.

use anyhow::Result;

use crate::automl::on_a_cluster;

#[test]
fn automl_is_as_good_as_flaml_alone() -> Result<()> {
    on_a_cluster("automl_is_as_good_as_flaml_alone")
}
