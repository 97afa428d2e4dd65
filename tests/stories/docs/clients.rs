//! The pages about clouds, whose commands run against stand-ins.

use std::fs;

use anyhow::{Context, Result};
use tidegate_tests::{StandInCloud, TestCluster, TestHome};

use super::{follow, read};

pub(super) const AZURE: &str = "docs/operate/azure.md";
pub(super) const EC2: &str = "docs/operate/ec2.md";

/// Follows the page of a cloud. The server has the page's first file, with the keys and addresses of a stand-in.
fn on_stand_in(kind: &'static str, page: &str) -> Result<()> {
    let Some(cloud) = StandInCloud::start(page, kind)? else { return Ok(()) };
    let text = read(page)?;
    let home = TestHome::new()?;
    fs::copy(cloud.keys(), home.path().join("keys.json"))?;
    let account = text
        .split("```toml\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next())
        .context("the page has no account")?;
    let file = home.write("server.toml", account.to_owned() + &cloud.addresses())?;
    let cluster = TestCluster::options().argument("--config").argument(file).up()?;
    follow(&cluster, page, &text)?;
    cloud.wait_until_clean().map(drop)
}

#[test]
fn azure() -> Result<()> {
    on_stand_in("azure", AZURE)
}

#[test]
fn ec2() -> Result<()> {
    on_stand_in("ec2", EC2)
}
