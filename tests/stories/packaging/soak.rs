//! The Debian package has a working program, and names the libraries that it needs.

use std::{fs, path::PathBuf, process::Command};

use anyhow::{Context, Result};
use tidegate_tests::{TestHome, tidegate_binary};

use super::{files_below, output, repository};

#[test]
fn the_debian_package_has_a_working_binary_and_declares_its_libraries() -> Result<()> {
    if Command::new("dpkg-shlibdeps").arg("--version").output().is_err() {
        tidegate_skip::report_skipped("the_debian_package", "dpkg-shlibdeps is missing");
        return Ok(());
    }
    let home = TestHome::new()?;
    let packages = home.path().join("packages");
    let unpacked = home.path().join("unpacked");
    // Compression is disabled, because it would take most of the test's time.
    let mut pack = home.command(&repository()?.join("packaging/deb.sh"));
    output(pack.env("DPKG_DEB_COMPRESSOR_TYPE", "none").arg(tidegate_binary()?).arg(&packages))?;
    let made: Vec<PathBuf> =
        fs::read_dir(&packages)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    let [package] = made.as_slice() else { panic!("not one package: {made:?}") };

    output(Command::new("dpkg-deb").arg("-x").args([package, &unpacked]))?;
    let version = output(home.command(&unpacked.join("usr/bin/tidegate")).arg("--version"))?;
    assert!(!version.contains("client"), "the command finds no full program: {version}");
    let version = version.split_whitespace().nth(1).context("no version")?;
    let field = |name: &str| output(Command::new("dpkg-deb").arg("-f").arg(package).arg(name));
    assert!(field("Version")?.starts_with(version));
    assert!(field("Depends")?.contains("libc6 (>= 2."));
    let unit = fs::read_to_string(unpacked.join("usr/lib/systemd/system/tidegate.service"))?;
    assert!(unit.contains("\nExecStart=/usr/bin/tidegate up "), "{unit}");
    assert!(files_below(&unpacked.join("usr/share"))?.contains("man/man1/tidegate-run-logs.1.gz"));
    Ok(())
}
