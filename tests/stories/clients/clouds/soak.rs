//! The life of a pool on the stand-in for Azure.

use anyhow::Result;

use super::life_of_a_pool;

#[test]
fn a_pool_on_azure_leaks_no_cloud_resources() -> Result<()> {
    life_of_a_pool("azure", ["Standard_D2s_v5", "Standard_F2s_v2"], ["1", "2"])
}
