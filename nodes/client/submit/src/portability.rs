//! Finds what works on the submitter's system but not on Linux: line endings, letter case, and Windows paths.

use super::command_line::file_head;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::Path;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::this_machine::FOREIGN_SYSTEM;

/// The number of leading words of a command or script that are compared with files.
const MAX_WORDS: usize = 500;
/// The number of scripts that are searched for calls of further scripts.
const MAX_SCRIPTS: usize = 20;
const BYTE_ORDER_MARK: char = '\u{feff}';
const BOM_ADVICE: &str =
    "starts with a byte order mark, which hides its first line from Linux; save it as UTF-8 without BOM";

/// Rejects a `command` that cannot run on Linux with the files in `code`.
pub(crate) fn check_command(command: &str, code: &Path) -> Result<(), CliError> {
    let mut problems = find_broken_scripts(command, code);
    problems.extend(command.starts_with(BYTE_ORDER_MARK).then(|| format!("the script {BOM_ADVICE}")));
    if !problems.is_empty() {
        return Err(CliError::Usage(problems.join("\n")));
    }
    if FOREIGN_SYSTEM.is_some() {
        // A word need not be meant as a path, so the run may well work.
        let doubts = split_words(command).filter_map(|(_, word)| describe_path(code, word));
        doubts.for_each(|doubt| note(format_args!("warning: {doubt}")));
    }
    Ok(())
}

/// Returns the words of a shell's `text` without its comment lines, each with its position in its command.
fn split_words(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let commands = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .flat_map(|line| line.split([';', '&', '|']));
    let words = commands.flat_map(|command| {
        command.split([' ', '\t', '\'', '"', '=']).filter(|word| !word.is_empty()).enumerate()
    });
    words.take(MAX_WORDS)
}

/// Describes the scripts that Linux cannot run, among those that `command` names and those that they name in turn.
fn find_broken_scripts(command: &str, code: &Path) -> Vec<String> {
    let (mut texts, mut seen, mut problems) = (vec![command.to_owned()], BTreeSet::new(), Vec::new());
    while let Some(text) = texts.pop() {
        for (position, path) in split_words(&text).filter(|(_, path)| !Path::new(path).has_root()) {
            let Some(head) = file_head(&code.join(path)) else { continue };
            let first = head.split('\n').next().unwrap_or_default();
            let interpreter = first.trim_start_matches(BYTE_ORDER_MARK).strip_prefix("#!");
            let is_shell = interpreter.map_or(path.ends_with(".sh"), |line| {
                line.split_whitespace().any(|word| word.ends_with("sh"))
            });
            // Only shells mind these bytes, and the kernel does in the first line of a script that it executes.
            let is_affected = is_shell || position == 0 && interpreter.is_some();
            if !is_affected || seen.len() == MAX_SCRIPTS || !seen.insert(path.to_owned()) {
                continue;
            }
            if first.ends_with('\r') {
                problems.push(format!(
                    "{path} has Windows line endings (CRLF), with which Linux cannot run it; save it with LF. With the line \
                     `* text=auto eol=lf` in .gitattributes, git checks out LF"
                ));
            } else if first.starts_with(BYTE_ORDER_MARK) {
                problems.push(format!("{path} {BOM_ADVICE}"));
            } else if is_shell {
                texts.push(head);
            }
        }
    }
    problems
}

/// Describes `word` if it names a file here, but names none on Linux.
fn describe_path(code: &Path, word: &str) -> Option<String> {
    if cfg!(windows) && Path::new(word).is_absolute() {
        return Some(format!(
            "the run cannot read paths of this machine, such as {word}; upload data with `--input NAME=PATH`"
        ));
    }
    let spelled = find_spelling(code, word).filter(|spelled| spelled != word && code.join(word).exists())?;
    Some(format!("Linux does not find {word}; write {spelled}"))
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
    (!Path::new(path).has_root()).then(|| spelled.join("/"))
}

/// On Windows, gives slashes to a typed argument that is a relative path in the project, alone or after `=`. Shells
/// there complete `train` to `.\train.py`.
pub(crate) fn convert_separators(arg: &str) -> Cow<'_, str> {
    let (start, path) = arg.split_at(arg.find('=').map_or(0, |at| at + 1));
    // The run creates `outputs` and `logs`, so a path in them does not exist yet.
    let is_in_project = |first: &str| {
        ["outputs", "logs"].contains(&first) || !first.contains(':') && Path::new(first).is_dir()
    };
    if cfg!(windows) && path.split_once('\\').is_some_and(|(first, _)| is_in_project(first)) {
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
    fn a_script_is_reported_exactly_if_linux_fails_on_it() {
        let code = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            fs::write(code.path().join(name), text).unwrap();
            fs::set_permissions(code.path().join(name), fs::Permissions::from_mode(0o755)).unwrap();
        };
        for (name, text) in
            [("a.sh", "set -e\ntrue\n"), ("b", "#!/bin/sh\nset -e\n"), ("c.txt", "#!/bin/cat\n")]
        {
            for (start, ending) in [("", "\n"), ("", "\r\n"), ("\u{feff}", "\n")] {
                write(name, &format!("{start}{}", text.replace('\n', ending)));
                write("outer.sh", &format!("./{name}\n"));
                for command in [&format!("./{name}"), "sh outer.sh", "cat c.txt b.txt; true"] {
                    let ran = Command::new("sh").args(["-c", command]).current_dir(&code).output().unwrap();
                    let works =
                        ran.status.success() && !String::from_utf8_lossy(&ran.stderr).contains("not found");
                    assert_eq!(
                        find_broken_scripts(command, code.path()).is_empty(),
                        works,
                        "{command}: {name} {start:?} {ending:?}"
                    );
                }
            }
        }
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
