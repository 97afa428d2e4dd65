//! Collects a list of Python packages in the form of pip's `requirements.txt`, with the lists that it names. pip itself
//! reads the lines on the node, so they are kept unchanged, except for comments and the names of files.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::json;

use super::{CondaFile, InlineEnvironment, long_texts};
use crate::addresses::credentials::credentials;
use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::reader::load::read_source;
use crate::reader::source::SourceText;

/// The characters that end a line for Python, and so for pip.
const LINE_ENDS: [char; 10] =
    ['\n', '\r', '\u{b}', '\u{c}', '\u{1c}', '\u{1d}', '\u{1e}', '\u{85}', '\u{2028}', '\u{2029}'];

pub(super) const RELATIVE_INDEX: &str = "names an index by a relative path, which a node does not have; give its URL, or \
                                         `file:///PATH` if every node has the directory there";

/// A list of requirements that is being collected.
pub(super) struct Requirements<'a> {
    lines: Vec<String>,
    /// The lists that `lines` name: see [`InlineEnvironment::files`].
    files: &'a mut BTreeMap<String, String>,
    /// Whether the lines are constraints.
    constrains: bool,
    /// The files that were already read, and whether as constraints. Each file is read at most once as requirements and
    /// once as constraints, because lists can name each other.
    read: BTreeSet<(PathBuf, bool)>,
}

/// Returns an environment with Python and the packages of the list at `path`, in the form of a conda file.
pub(super) fn read(source: &Arc<SourceText>, path: &Path) -> Result<InlineEnvironment, SpecError> {
    let mut files = BTreeMap::new();
    let mut list = Requirements::new(&mut files);
    list.add_file(source, path)?;
    let dependencies = match list.into_lines() {
        lines if lines.is_empty() => json!(["python", "pip"]),
        lines => json!(["python", "pip", {"pip": lines}]),
    };
    let content = serde_json::Map::from_iter([("dependencies".to_owned(), dependencies)]);
    Ok(InlineEnvironment {
        conda_file: Some(CondaFile::Inline(content)),
        files,
        ..InlineEnvironment::default()
    })
}

impl<'a> Requirements<'a> {
    pub(super) fn new(files: &'a mut BTreeMap<String, String>) -> Self {
        Self { lines: Vec::new(), files, constrains: false, read: BTreeSet::new() }
    }

    fn add_file(&mut self, source: &Arc<SourceText>, path: &Path) -> Result<(), SpecError> {
        if !self.read.insert((path.canonicalize().unwrap_or_else(|_| path.to_owned()), self.constrains)) {
            return Ok(());
        }
        let folder = path.parent().unwrap_or(Path::new(""));
        for (place, line) in join_lines(&source.text) {
            let refuse = |what| SpecError::within(source, place.clone(), SpecProblem::LocalPath { what });
            self.add(&line, folder, &refuse)?;
        }
        Ok(())
    }

    /// Adds `line`, whose paths are relative to `folder`. `refuse` creates an error at the line's position.
    pub(super) fn add(
        &mut self,
        line: &str,
        folder: &Path,
        refuse: &dyn Fn(String) -> SpecError,
    ) -> Result<(), SpecError> {
        let line = without_comment(line);
        for (short, long) in [("-r", "--requirement"), ("-c", "--constraint")] {
            // Skip files that are already inlined, which a previously resolved job refers to by name.
            if let Some(named) = option(line, short, long).filter(|named| !self.files.contains_key(*named)) {
                return self.include(short, named, folder, refuse);
            }
        }
        if names_relative_index(line) {
            return Err(refuse(format!("`{line}` {RELATIVE_INDEX}")));
        }
        let is_local = match (option(line, "-e", "--editable"), option(line, "-f", "--find-links")) {
            (Some(package), _) => is_local(package) || !package.contains("://"),
            (None, Some(place)) => !place.contains("://") || place.starts_with("file:"),
            (None, None) => !line.starts_with('-') && is_local(line),
        };
        if is_local {
            return Err(refuse(format!(
                "`{line}` names files that a node does not have; submit them with the job's `code`, and install them with `pip \
                 install` under `tidegate.prepare`"
            )));
        }
        if !line.is_empty() {
            self.lines.push(line.to_owned());
        }
        Ok(())
    }

    /// Includes the list `named` by the option `-r` or `-c`. Requirements are inlined; constraints have a different
    /// meaning, so they remain a separate file.
    fn include(
        &mut self,
        option: &str,
        named: &str,
        folder: &Path,
        refuse: &dyn Fn(String) -> SpecError,
    ) -> Result<(), SpecError> {
        if named.contains("://") {
            return Err(refuse(format!("`{named}` is no local file; download it, and name the copy")));
        }
        let path = folder.join(named);
        let source = read_source(&path).map_err(|error| refuse(format!("`{named}` {}", error.problem())))?;
        if option == "-r" && !self.constrains {
            return self.add_file(&source, &path);
        }
        let lines = take(&mut self.lines);
        let constrains = replace(&mut self.constrains, option == "-c");
        self.add_file(&source, &path)?;
        let included = replace(&mut self.lines, lines);
        self.constrains = constrains;
        self.push_file(option, &included);
        Ok(())
    }

    fn push_file(&mut self, option: &str, lines: &[String]) {
        let name = format!("tidegate-list-{}.txt", self.files.len() + 1);
        self.lines.push(format!("{option} {name}"));
        self.files.insert(name, lines.join("\n"));
    }

    /// Returns the lines for the job. The packages of a long list, such as one with hashes, are moved to a file that
    /// can be uploaded.
    pub(super) fn into_lines(mut self) -> Vec<String> {
        if self.lines.iter().map(String::len).sum::<usize>() > long_texts::MAX_BYTES {
            let stays = |line: &String| line.starts_with('-') || credentials(line).next().is_some();
            let packages: Vec<String>;
            (self.lines, packages) = take(&mut self.lines).into_iter().partition(stays);
            self.push_file("-r", &packages);
        }
        self.lines
    }
}

/// Splits `text` into logical lines, each with its byte range. A backslash joins a line that is not a comment with the
/// next one.
fn join_lines(text: &str) -> Vec<(Range<usize>, String)> {
    let mut lines: Vec<(Range<usize>, String)> = Vec::new();
    // The files of a stored environment may have a byte order mark, which pip ignores.
    let mut rest = text.trim_start_matches('\u{feff}');
    let mut goes_on = false;
    while !rest.is_empty() {
        let at = text.len() - rest.len();
        let (line, after) = rest.split_once(LINE_ENDS).unwrap_or((rest, ""));
        rest = rest[line.len()..].strip_prefix("\r\n").unwrap_or(after);
        let is_comment = line.trim_start().starts_with('#');
        let part = if is_comment { "" } else { line.trim_end_matches('\\') };
        match lines.last_mut().filter(|_| goes_on) {
            Some((_, joined)) => joined.push_str(part),
            None => lines.push((at..at + line.len(), part.to_owned())),
        }
        goes_on = !is_comment && line.ends_with('\\');
    }
    lines
}

/// Returns `line` without its comment. A comment starts the line or follows a space; the `#` in a URL does not start
/// one.
fn without_comment(line: &str) -> &str {
    let line = line.trim();
    let begins = |(at, _): &(usize, &str)| line[..*at].chars().next_back().is_none_or(char::is_whitespace);
    let end = line.match_indices('#').find(begins).map_or(line.len(), |(at, _)| at);
    line[..end].trim_end()
}

/// Returns the value of the option if `line` has it in one of its forms: `-r FILE`, `-rFILE`, `--requirement FILE`,
/// `--requirement=FILE`.
fn option<'a>(line: &'a str, short: &str, long: &str) -> Option<&'a str> {
    let value = match line.strip_prefix(long) {
        Some(rest) => rest.strip_prefix('=').or_else(|| rest.strip_prefix(char::is_whitespace))?,
        None => line.strip_prefix(short)?,
    };
    let value = value.trim();
    let unquoted = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    Some(unquoted('"').or_else(|| unquoted('\'')).unwrap_or(value))
}

/// Returns `true` if `line` names an index by a relative path. pip would skip such an index on a node, and take
/// packages of the same names from another one.
fn names_relative_index(line: &str) -> bool {
    const EXTRA: &str = "--extra-index-url";
    let options = [line].into_iter().chain(line.match_indices(" -").map(|(at, _)| &line[at + 1..]));
    let mut indexes =
        options.filter_map(|rest| option(rest, "-i", "--index-url").or(option(rest, EXTRA, EXTRA)));
    line.starts_with('-') && indexes.any(|rest| rest.split_whitespace().next().is_some_and(is_relative))
}

/// Returns `true` if the address `index` is a relative path: not a URL, an absolute path or a variable.
pub(super) fn is_relative(index: &str) -> bool {
    !index.contains(":/") && !index.trim_start_matches(['"', '\'']).starts_with(['/', '$'])
}

/// Returns `true` if `package` is a local file or folder, and not a name or a URL.
fn is_local(package: &str) -> bool {
    if package.contains("file:") {
        return true;
    }
    let name = package.split([';', ' ']).next().unwrap_or_default();
    let is_archive = [".whl", ".zip", ".tar.gz"].iter().any(|ending| name.ends_with(ending));
    !package.contains("://") && (name.starts_with(['.', '~']) || name.contains(['/', '\\']) || is_archive)
}
