//! Finds what works on the submitter's system but not on Linux: line endings, letter case, and Windows paths.

use super::command_line::file_head;
use crate::error::CliError;
use crate::output::note;
use crate::this_machine::FOREIGN_SYSTEM;
use std::borrow::Cow;
use std::path::Path;

/// The number of leading words of a command that are compared with files.
const MAX_WORDS: usize = 200;

/// Rejects a `command` that cannot run on Linux with the files in `code`. On Linux itself, where such a command was
/// always accepted, this only warns.
pub(super) fn check_command(command: &str, code: &Path) -> Result<(), CliError> {
    let parts = command.split([';', '&', '|', '\n']);
    let words = parts
        .flat_map(|part| part.split([' ', '\t', '\'', '"', '=']).filter(|word| !word.is_empty()).enumerate());
    for (position, word) in words.take(MAX_WORDS) {
        if let Some(problem) = describe_line_endings(code, word, position == 0) {
            match FOREIGN_SYSTEM {
                Some(_) => return Err(CliError::Usage(problem)),
                None => note(format_args!("warning: {problem}")),
            }
        } else if FOREIGN_SYSTEM.is_some()
            && let Some(problem) = describe_path(code, word)
        {
            // The word need not be meant as a path, so the run may well work.
            note(format_args!("warning: {problem}"));
        }
    }
    Ok(())
}

/// Describes the script `path` if Linux cannot run it because of CRLF. Only shells mind that, and the kernel does in
/// the first line of a script that `is_program`.
fn describe_line_endings(code: &Path, path: &str, is_program: bool) -> Option<String> {
    let head = file_head(&code.join(path)).filter(|_| !Path::new(path).has_root())?;
    let first = head.split_once('\n')?.0.strip_suffix('\r')?;
    let interpreter = first.strip_prefix("#!");
    let is_shell =
        interpreter.map_or(path.ends_with(".sh"), |line| line.split(' ').any(|word| word.ends_with("sh")));
    (is_shell || is_program && interpreter.is_some()).then(|| {
        format!(
            "{path} has Windows line endings (CRLF), with which Linux cannot run it; save it with LF. The line \
             `* text=auto eol=lf` in .gitattributes makes git keep them"
        )
    })
}

/// Describes `word` if it names a file here, but names none on Linux.
fn describe_path(code: &Path, word: &str) -> Option<String> {
    if cfg!(windows) && Path::new(word).is_absolute() {
        return Some(format!(
            "the run cannot read {word}, which is on this machine; upload it with `--input NAME=PATH`"
        ));
    }
    let spelled = find_spelling(code, word).filter(|spelled| spelled != word && code.join(word).exists())?;
    Some(format!("Linux does not find {word}, because it minds letter case and needs `/`; write {spelled}"))
}

/// Returns the relative `path` with slashes, and with the letter case that its files in `code` have.
fn find_spelling(code: &Path, path: &str) -> Option<String> {
    let mut spelled: Vec<String> = Vec::new();
    for part in path.split(['/', '\\']) {
        if ["", ".", ".."].contains(&part) {
            spelled.push(part.to_owned());
            continue;
        }
        let names = code.join(spelled.join("/")).read_dir().ok()?.flatten();
        let alike = names
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter(|name| name.to_lowercase() == part.to_lowercase());
        spelled.push(alike.min_by_key(|name| name != part)?);
    }
    Some(spelled.join("/")).filter(|_| !Path::new(path).has_root())
}

/// On Windows, gives slashes to a typed argument that is the relative path of a file, alone or after `=`. Shells
/// there complete `train` to `.\train.py`.
pub(super) fn convert_separators(arg: &str) -> Cow<'_, str> {
    let (start, path) = arg.split_at(arg.find('=').map_or(0, |at| at + 1));
    let is_local = |path: &Path| !path.has_root() && path.exists();
    if cfg!(windows) && path.contains('\\') && is_local(Path::new(path)) {
        return format!("{start}{}", path.replace('\\', "/")).into();
    }
    arg.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::process::Command;

    #[test]
    fn line_endings_are_reported_exactly_if_a_shell_fails_on_them() {
        let code = tempfile::tempdir().unwrap();
        for (name, text) in
            [("a.sh", "set -e\ntrue\n"), ("b", "#!/bin/sh\nset -e\n"), ("c.awk", "#!/bin/cat\n")]
        {
            for ending in ["\n", "\r\n"] {
                let path = code.path().join(name);
                fs::write(&path, text.replace('\n', ending)).unwrap();
                fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
                let ran = Command::new("sh")
                    .args(["-c", &format!("./{name}")])
                    .current_dir(&code)
                    .output()
                    .unwrap();
                let problem = describe_line_endings(code.path(), name, true);
                assert_eq!(problem.is_none(), ran.status.success(), "{name} with {ending:?}");
            }
        }
        assert_eq!(describe_line_endings(code.path(), "c.awk", false), None);
    }

    #[test]
    fn a_path_is_spelled_as_its_files_are() {
        let code = tempfile::tempdir().unwrap();
        fs::create_dir(code.path().join("src")).unwrap();
        fs::write(code.path().join("src/Train.py"), "").unwrap();
        assert_eq!(find_spelling(code.path(), r".\SRC\train.py").unwrap(), "./src/Train.py");
        assert_eq!(find_spelling(code.path(), "src/other.py"), None);
    }
}
