//! Gives the same lists of requirements to pip and to Tidegate.

use anyhow::Result;

use super::{Case, compare};
use crate::environments::clients::packages::site::PackageSite;

#[test]
fn requirements_files_install_the_same_packages_as_with_pip() -> Result<()> {
    let Some(site) = PackageSite::start("requirements_files_install_the_same_packages_as_with_pip")? else {
        return Ok(());
    };
    let hash = site.by_hand(site.path(), "sha256sum main/lib/lib-2-* | cut -c 1-64")?.succeeded()?.stdout;
    let others: String = (0..1000).map(|other| format!(" \\\n    --hash=sha256:{other:064}")).collect();
    let long = format!("--require-hashes\nlib==2 --hash=sha256:{}{others}\n", hash.trim());
    let wrong = format!("lib==2 --hash=sha256:{:064}\n", 0);
    let cases: [Case<'_>; 10] = [
        (&[("r.txt", "--extra-index-url SITE/second\ntensors==5+cu1\nlib\n")], Ok("lib-3 tensors-5+cu1")),
        (&[("r.txt", "tensors\n--index-url SITE/second\n")], Ok("tensors-5+cu1")),
        (&[("r.txt", "--no-index\n--find-links SITE/vendor/fast/\nfast\n")], Ok("fast-1")),
        (&[("r.txt", "--pre\nlib\n")], Ok("lib-4rc1")),
        (
            &[("r.txt", "-r in/a.txt\n"), ("in/a.txt", "app\n-c b.txt"), ("in/b.txt", "lib==1\nnone==3\n")],
            Ok("app-1 lib-1"),
        ),
        (&[("r.txt", "lib>1\n-c pins.txt\n"), ("pins.txt", "lib==1\n")], Err("ResolutionImpossible")),
        (&[("r.txt", &long)], Ok("lib-2")),
        (&[("r.txt", &wrong)], Err("DO NOT MATCH THE HASHES")),
        (
            &[("requirements.TXT", "\u{feff}# old \\\rli\\\r\nb<3\rtensors; os_name == 'nt'\rapp")],
            Ok("app-1 lib-2"),
        ),
        (&[("r.txt", "fast\n")], Err("No matching distribution found for fast")),
    ];
    compare(&site, "pip install --target got -r FILE && python packages.py got", "python packages.py", &cases)
}
