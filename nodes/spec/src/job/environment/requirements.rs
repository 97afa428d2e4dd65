//! Reads lists of Python packages in the form of pip's `requirements.txt`, with the lists that they name.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::{Value, json};

use super::{CondaFile, InlineEnvironment};
use crate::error::{SpecError, SpecProblem};
use crate::load::read_source;
use crate::source::SourceText;

/// The lines of all lists so far, without comments.
#[derive(Default)]
pub(super) struct Requirements {
    lines: Vec<Value>,
    /// Each file is read once, because lists can name each other.
    files: BTreeSet<PathBuf>,
}

impl Requirements {
    /// Adds the lines of the file at `path`.
    pub(super) fn add_file(&mut self, source: &Arc<SourceText>, path: &Path) -> Result<(), SpecError> {
        if !self.files.insert(path.canonicalize().unwrap_or_else(|_| path.to_owned())) {
            return Ok(());
        }
        let folder = path.parent().unwrap_or(Path::new(""));
        for (place, line) in joined_lines(&source.text) {
            let refuse = |what| SpecError::within(source, place.clone(), SpecProblem::LocalPath { what });
            self.add(&line, folder, &refuse)?;
        }
        Ok(())
    }

    /// Adds a line. `refuse` makes an error at its position.
    pub(super) fn add(
        &mut self,
        line: &str,
        folder: &Path,
        refuse: &dyn Fn(String) -> SpecError,
    ) -> Result<(), SpecError> {
        let line = without_comment(line);
        if let Some(named) =
            option(line, "-r", "--requirement").or_else(|| option(line, "-c", "--constraint"))
        {
            return self.include(named, folder, refuse);
        }
        let is_local = match (option(line, "-e", "--editable"), option(line, "-f", "--find-links")) {
            // Without `-e` the same package is installed, and not its repository's folder.
            (Some(package), _) if !is_local(package) => return self.push(package),
            (Some(_), _) => true,
            (None, Some(place)) => !place.contains("://") || place.starts_with("file:"),
            (None, None) => !line.starts_with('-') && is_local(line),
        };
        if is_local {
            return Err(refuse(format!(
                "`{line}` names files that a node does not have; submit them with the job's `code`, where the command finds \
                 them, and list only the packages that they need"
            )));
        }
        self.push(line)
    }

    fn push(&mut self, line: &str) -> Result<(), SpecError> {
        self.lines.extend((!line.is_empty()).then(|| Value::from(line)));
        Ok(())
    }

    fn include(
        &mut self,
        named: &str,
        folder: &Path,
        refuse: &dyn Fn(String) -> SpecError,
    ) -> Result<(), SpecError> {
        if named.contains("://") {
            return Err(refuse(format!("`{named}` is no local file; download it, and name the copy")));
        }
        let path = folder.join(named);
        let source = read_source(&path).map_err(|error| refuse(format!("`{named}` {}", error.problem())))?;
        self.add_file(&source, &path)
    }

    pub(super) fn into_lines(self) -> Vec<Value> {
        self.lines
    }

    /// An environment with these packages and a Python such as `python>=3.10`, in the form of a conda file.
    pub(super) fn into_environment(self, python: &str) -> InlineEnvironment {
        let dependencies = if self.lines.is_empty() {
            json!([python, "pip"])
        } else {
            json!([python, "pip", {"pip": self.lines}])
        };
        let content = serde_json::Map::from_iter([("dependencies".to_owned(), dependencies)]);
        InlineEnvironment { conda_file: Some(CondaFile::Inline(content)), ..InlineEnvironment::default() }
    }
}

/// The lines with their places in the text. A backslash joins a line with the next one.
fn joined_lines(text: &str) -> Vec<(Range<usize>, String)> {
    let mut lines: Vec<(Range<usize>, String)> = Vec::new();
    let (mut at, mut goes_on) = (0, false);
    for whole in text.split_inclusive('\n') {
        let line = whole.trim_end();
        let (part, continues) = line.strip_suffix('\\').map_or((line, false), |part| (part, true));
        match lines.last_mut().filter(|_| goes_on) {
            Some((_, joined)) => *joined = format!("{} {}", joined.trim_end(), part.trim_start()),
            None => lines.push((at..at + line.len(), part.to_owned())),
        }
        (at, goes_on) = (at + whole.len(), continues);
    }
    lines
}

/// A comment begins the line or follows a space; the `#` in a URL is none.
fn without_comment(line: &str) -> &str {
    let line = line.trim();
    let begins = |(at, _): &(usize, &str)| line[..*at].chars().next_back().is_none_or(char::is_whitespace);
    let end = line.match_indices('#').find(begins).map_or(line.len(), |(at, _)| at);
    line[..end].trim_end()
}

/// The value of an option in one of its forms: `-r FILE`, `-rFILE`, `--requirement FILE`, `--requirement=FILE`.
fn option<'a>(line: &'a str, short: &str, long: &str) -> Option<&'a str> {
    let value = match line.strip_prefix(long) {
        Some(rest) => rest.strip_prefix('=').or_else(|| rest.strip_prefix(char::is_whitespace))?,
        None => line.strip_prefix(short)?,
    };
    let value = value.trim();
    let unquoted = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    Some(unquoted('"').or_else(|| unquoted('\'')).unwrap_or(value))
}

/// Whether a package is a local file or folder, and not a name or a URL.
fn is_local(package: &str) -> bool {
    if package.contains("file:") {
        return true;
    }
    let name = package.split([';', ' ']).next().unwrap_or_default();
    let is_archive = [".whl", ".zip", ".tar.gz"].iter().any(|ending| name.ends_with(ending));
    !package.contains("://") && (name.starts_with(['.', '~']) || name.contains(['/', '\\']) || is_archive)
}
