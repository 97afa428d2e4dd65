//! Finds out which commands need no shell.
//!
//! A shell costs about a millisecond. A line of plain words, of which the first is a program, means the same to the
//! system as to a shell; `make` relies on this as well. In case of doubt, the shell gets the line.

use std::path::Path;

use tidegate_os::search_path::find_program_in;

use super::loader;

/// First words that a shell handles itself, in bash or in a POSIX shell.
const SHELL_KEYWORDS: &[&str] = &[
    ".",
    ":",
    "[",
    "[[",
    "alias",
    "bg",
    "bind",
    "break",
    "builtin",
    "caller",
    "case",
    "cd",
    "command",
    "compgen",
    "complete",
    "compopt",
    "continue",
    "coproc",
    "declare",
    "dirs",
    "disown",
    "do",
    "done",
    "echo",
    "elif",
    "else",
    "enable",
    "esac",
    "eval",
    "exec",
    "exit",
    "export",
    "false",
    "fc",
    "fg",
    "fi",
    "for",
    "function",
    "getopts",
    "hash",
    "help",
    "history",
    "if",
    "in",
    "jobs",
    "kill",
    "let",
    "local",
    "logout",
    "mapfile",
    "popd",
    "printf",
    "pushd",
    "pwd",
    "read",
    "readarray",
    "readonly",
    "return",
    "select",
    "set",
    "shift",
    "shopt",
    "source",
    "suspend",
    "test",
    "then",
    "time",
    "times",
    "trap",
    "true",
    "type",
    "typeset",
    "ulimit",
    "umask",
    "unalias",
    "unset",
    "until",
    "wait",
    "while",
];

/// Splits a command that needs no shell into its words. Returns `None` if the command needs a shell, or may need one.
pub(super) fn split_words(command: &str) -> Option<Vec<&str>> {
    let command = command.trim_matches([' ', '\t', '\n']);
    if command.is_empty() || !command.bytes().all(is_plain) {
        return None;
    }
    let words: Vec<&str> = command.split([' ', '\t']).filter(|word| !word.is_empty()).collect();
    let program = words.first()?;
    // Use a shell if the first word is a variable assignment, an option, a job spec such as `%1`, or a shell builtin or
    // keyword.
    let needs_shell =
        program.contains('=') || program.starts_with(['-', '%', '+']) || SHELL_KEYWORDS.contains(program);
    (!needs_shell).then_some(words)
}

/// Returns `true` if `byte` is a blank, or a character that has no special meaning in any shell, wherever it is in a
/// word.
fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b" \t/._-+=:,@%".contains(&byte)
}

/// Returns `true` if the environment variable `variable` changes how a shell reads its input.
pub(super) fn changes_shell(variable: &str) -> bool {
    matches!(variable, "BASH_ENV" | "ENV" | "SHELLOPTS" | "BASHOPTS" | "POSIXLY_CORRECT")
        || variable.starts_with("BASH_FUNC_")
}

/// Returns `true` if the system can start `program` without a shell, given the search `path` and the working `folder`.
/// If not, a shell reports the reason, or reads the file as a script.
pub(super) fn can_start(program: &str, path: &str, folder: &Path) -> bool {
    if program.contains('/') {
        return loader::works(&folder.join(program));
    }
    // Leave the lookup to a shell if `PATH` has a relative or empty entry.
    path.split(':').all(|place| place.starts_with('/'))
        && find_program_in(program, path, folder).is_some_and(|place| loader::works(&place))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt, process::Command};

    use super::*;

    #[test]
    fn plain_commands_are_split_into_words() {
        for (command, expected) in [
            ("/bin/true", vec!["/bin/true"]),
            ("  python train.py --lr=0.1 \t-v\n", vec!["python", "train.py", "--lr=0.1", "-v"]),
            ("./run.sh a,b user@host:/x 50% +x", vec!["./run.sh", "a,b", "user@host:/x", "50%", "+x"]),
            ("g++ -o x x.cc", vec!["g++", "-o", "x", "x.cc"]),
        ] {
            assert_eq!(split_words(command), Some(expected), "{command}");
        }
    }

    #[test]
    fn commands_with_shell_syntax_run_in_a_shell() {
        for command in [
            "",
            " \n",
            "a\nb",
            "a;b",
            "a|b",
            "a&b",
            "a>b",
            "a<b",
            "a `b`",
            "a $b",
            "a ~",
            "a *",
            "a ?",
            "a [x]",
            "a {1,2}",
            "a 'b'",
            "a \"b\"",
            "a \\b",
            "a #b",
            "a !b",
            "a (b)",
            "a ^b",
            "A=1 b",
            "PATH=x",
            "echo a",
            "cd x",
            "true",
            "exit 3",
            ". x",
            ": x",
            "exec a",
            "time a",
            "for",
            "-a",
            "%1",
            "ulimit -n",
            "a é",
            "a\rb",
            "a\0b",
            "kill 1",
            "test -f x",
            "[ -f x ]",
            "source a",
            "if",
            "export A",
            "a{b",
            "a}b",
        ] {
            assert_eq!(split_words(command), None, "{command:?}");
        }
    }

    #[test]
    fn all_bash_builtins_and_keywords_are_recognised() {
        let Ok(output) = Command::new("bash").args(["-c", "compgen -b; compgen -k"]).output() else {
            tidegate_skip::report_skipped(
                "all_bash_builtins_and_keywords_are_recognised",
                "there is no bash",
            );
            return;
        };
        let listed = String::from_utf8(output.stdout).unwrap();
        assert!(listed.lines().count() > 50);
        for word in listed.lines() {
            assert_eq!(split_words(word), None, "{word}");
        }
    }

    #[test]
    fn words_are_split_as_a_shell_splits_them() {
        let seed: u64 = 0x7ead;
        println!("seed {seed:#x}");
        let alphabet: Vec<char> = "abZ09/._-+=:,@% \t".chars().collect();
        let mut state = seed;
        let mut draw = |below: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % below
        };
        for _ in 0..100 {
            let tail: String = (0..draw(30)).map(|_| alphabet[draw(alphabet.len())]).collect();
            let ours = split_words(&format!("/usr/bin/x {tail}")).map(|words| words[1..].join("\n"));
            let script = format!("for word in {tail}; do printf '%s\\n' $word; done");
            let shell = Command::new("sh").args(["-c", &script]).output().unwrap();
            let theirs = String::from_utf8(shell.stdout).unwrap();
            assert_eq!(ours.as_deref(), Some(theirs.trim_end_matches('\n')), "{tail:?}");
        }
    }

    #[test]
    fn only_programs_that_the_system_can_load_start_without_a_shell() {
        let temp = tempfile::tempdir().unwrap();
        let folder = temp.path();
        let write = |name: &str, content: &str, mode: u32| {
            fs::write(folder.join(name), content).unwrap();
            fs::set_permissions(folder.join(name), fs::Permissions::from_mode(mode)).unwrap();
        };
        write("script", "#!/bin/sh\n", 0o755);
        write("spaced", "#! /bin/sh -e\n", 0o755);
        write("bare", "echo hello\n", 0o755);
        write("orphan", "#!/no/such/interpreter\n", 0o755);
        write("windows", "#!/bin/sh\r\n", 0o755);
        write("closed", "#!/bin/sh\n", 0o644);
        let path = format!("/nonexistent:{}", folder.display());
        for (program, expected) in [
            ("script", true),
            ("spaced", true),
            ("bare", false),
            ("orphan", false),
            ("windows", false),
            ("closed", false),
            ("absent", false),
            ("./script", true),
            ("./absent", false),
            ("/bin/true", true),
            ("/bin", false),
        ] {
            assert_eq!(can_start(program, &path, folder), expected, "{program}");
        }
        assert!(!can_start("script", &format!("relative:{}", folder.display()), folder));
        assert!(!can_start("script", &format!("{}:", folder.display()), folder));
    }
}
