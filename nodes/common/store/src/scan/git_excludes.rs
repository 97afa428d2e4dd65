//! Reads the exclude files of a repository in which git itself does not work.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use ignore::gitignore::{Gitignore, GitignoreBuilder, gitconfig_excludes_path};

use super::ScanError;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// Returns the combined rules of the user's excludes, of the file that the repository's configuration names, and of
/// `info/exclude`.
pub(super) fn read(repository: &Path) -> Result<Gitignore, ScanError> {
    let git = find_git_folder(repository)?;
    let configured = find_configured_excludes(&read_text(&git.join("config"))?);
    // The last matching rule wins, so `info/exclude` comes last, because it takes precedence in git.
    let files = [
        gitconfig_excludes_path(),
        configured.map(|file| repository.join(file)),
        Some(git.join("info/exclude")),
    ];
    let mut rules = super::ignore_file::build_patterns(repository);
    for file in files.into_iter().flatten() {
        add_patterns(&mut rules, &read_text(&file)?);
    }
    rules.build().map_err(|error| {
        ScanError::io("apply git's exclude files of", repository, "", io::Error::other(error))
    })
}

/// Adds the patterns of one of git's files. As in git, a byte order mark is skipped, and an invalid pattern matches
/// nothing.
pub(super) fn add_patterns(rules: &mut GitignoreBuilder, text: &str) {
    for line in text.trim_start_matches('\u{feff}').lines() {
        let _invalid = rules.add_line(None, &super::normal_form::compose(line));
    }
}

/// Returns the git folder that holds the configuration of `repository`. In a linked work tree or a submodule, `.git` is
/// a file that names the folder, which may name a common folder in turn.
fn find_git_folder(repository: &Path) -> Result<PathBuf, ScanError> {
    let entry = repository.join(".git");
    if entry.is_dir() {
        return Ok(entry);
    }
    let link = read_text(&entry)?;
    let Some(own) = link.strip_prefix("gitdir:").map(|path| repository.join(path.trim())) else {
        return Ok(entry);
    };
    Ok(own.join(read_text(&own.join("commondir"))?.trim()))
}

/// Returns the value of `core.excludesFile` in the git configuration `config`. Sections are not parsed, because no
/// other section has a key of this name.
fn find_configured_excludes(config: &str) -> Option<PathBuf> {
    let mut settings = config.lines().rev().filter_map(|line| line.split_once('='));
    let (_, value) = settings.find(|(key, _)| key.trim().eq_ignore_ascii_case("excludesfile"))?;
    let value = value.trim().trim_matches('"');
    match value.strip_prefix("~/") {
        Some(below) => Some(std::env::home_dir()?.join(below)),
        None if value.is_empty() => None,
        None => Some(value.into()),
    }
}

/// Reads a file as text. Returns an empty string if the file does not exist.
fn read_text(path: &Path) -> Result<String, ScanError> {
    let mut bytes = Vec::new();
    let failed = |error| Err(ScanError::io("read git's file", path, "", error));
    match File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 > MAX_FILE_BYTES => failed(io::ErrorKind::FileTooLarge.into()),
        Err(error) if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            failed(error)
        }
        _ => Ok(String::from_utf8_lossy(&bytes).into_owned()),
    }
}
