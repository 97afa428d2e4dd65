//! Derives the version of a Python project from its git tags, by the default scheme of setuptools-scm.

use std::io::Read;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tidegate_os::command::run_with_timeout;
use tidegate_spec::FILE_LIMIT;

const PROJECT_FILES: [&str; 3] = ["pyproject.toml", "setup.py", "setup.cfg"];
/// The tools that accept a version from `PKG-INFO`, where nodes put it.
const TOOLS: [&str; 5] =
    ["setuptools_scm", "setuptools-scm", "use_scm_version", "hatch-vcs", "uv-dynamic-versioning"];
const GIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Derives the version of the Python project in `directory` from git. Returns `None` unless the project takes its
/// version from git.
pub(crate) fn find_version(directory: &Path, commit: &str, is_dirty: bool) -> Option<String> {
    let names_tool = |file: &&str| {
        let file = Some(directory.join(file)).filter(|path| path.is_file());
        let text = file
            .and_then(|path| std::io::read_to_string(std::fs::File::open(path).ok()?.take(FILE_LIMIT)).ok());
        text.is_some_and(|text| TOOLS.iter().any(|tool| text.contains(tool)))
    };
    PROJECT_FILES.into_iter().find(names_tool)?;
    let query = |args: &[&str]| {
        let output =
            run_with_timeout(Command::new("git").arg("-C").arg(directory).args(args), GIT_TIMEOUT).ok()?;
        output.text.filter(|_| output.succeeded)
    };
    let described = query(&["describe", "--tags", "--long", "--match", "*[0-9]*"]);
    described.and_then(|text| parse_description(text.trim_end(), commit, is_dirty)).or_else(|| {
        let count: u64 = query(&["rev-list", "--count", "HEAD"])?.trim_end().parse().ok()?;
        Some(format!("0.1.dev{count}+g{commit:.9}"))
    })
}

/// Turns `git describe` output such as `v1.2.0-3-gabcdef0` into a version such as `1.2.1.dev3+gabcdef012`. Returns
/// `None` if the tag is not a version.
fn parse_description(described: &str, commit: &str, is_dirty: bool) -> Option<String> {
    let (tag, distance) = described.rsplit_once('-')?.0.rsplit_once('-')?;
    let version = tag.trim_start_matches(|c: char| !c.is_ascii_digit()).split('+').next()?;
    let stem = version.trim_end_matches(|c: char| c.is_ascii_digit());
    let last_number: u64 = version[stem.len()..].parse().ok()?;
    let release =
        ["rc", "a", "b", "post"].into_iter().find_map(|phase| stem.strip_suffix(phase)).unwrap_or(stem);
    let is_number = |part: &str| part.parse::<u64>().is_ok();
    if !release.trim_end_matches('-').split_terminator('.').all(is_number) {
        return None;
    }
    if distance == "0" && !is_dirty {
        return Some(version.to_owned());
    }
    Some(format!("{stem}{}.dev{distance}+g{commit:.9}", last_number.checked_add(1)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn package_version_is_derived_from_git_describe() {
        for (described, is_dirty, expected) in [
            ("v1.2.0-0-gabc", false, Some("1.2.0")),
            ("v1.2.0-0-gabc", true, Some("1.2.1.dev0+g012345678")),
            ("my-lib-1.9-3-gabc", false, Some("1.10.dev3+g012345678")),
            ("2.0rc1-4-gabc", false, Some("2.0rc2.dev4+g012345678")),
            ("v7-1-gabc", false, Some("8.dev1+g012345678")),
            ("paper-2024-final-1-gabc", false, None),
            ("exp3_seed1-0-gabc", false, None),
        ] {
            assert_eq!(
                parse_description(described, "0123456789ab", is_dirty).as_deref(),
                expected,
                "{described}"
            );
        }
    }
}
