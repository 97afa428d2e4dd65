//! Writes the words of a typed command as a line for a shell, so that the program gets the same words.

use std::io::Read;
use std::path::Path;
use tidegate_os::env_vars;
use tidegate_os::search_path::{find_program, is_executable};

/// How much of a script is searched for its interpreter, and for lines of other schedulers.
const HEAD_BYTES: u64 = 16 << 10;

/// The line that gives a program these words. A first word that is a line for a shell stays as it is.
pub(in crate::commands) fn command_line(args: &[String]) -> String {
    command_line_with(args, |_| None)
}

/// Like [`command_line`], but `to_shell_code` may give an argument's text in the line, which then is not quoted.
pub(super) fn command_line_with(args: &[String], to_shell_code: impl Fn(&str) -> Option<String>) -> String {
    let Some((first, rest)) = args.split_first() else { return String::new() };
    let program =
        if is_shell_line(args) { first.clone() } else { script(first).unwrap_or_else(|| quote_arg(first)) };
    rest.iter().fold(program, |line, arg| line + " " + &to_shell_code(arg).unwrap_or_else(|| quote_arg(arg)))
}

/// Whether the first word is no program, but a line such as `make && ./test`.
pub(in crate::commands) fn is_shell_line(args: &[String]) -> bool {
    args.first().is_some_and(|first| {
        // A path with blanks may exist only on the nodes.
        let is_path = Path::new(first).exists() || (first.starts_with('/') && args.len() > 1);
        !is_path && first.contains(|c: char| c.is_whitespace() || ";|&<>".contains(c))
    })
}

/// The argument as it is typed, if it names no file but begins with a program.
pub(super) fn mistaken_for_file(file: &Path) -> Option<String> {
    let typed = file.to_str().filter(|_| !file.exists())?;
    find_program(&[typed.split_whitespace().next()?]).map(|_| quote_arg(typed))
}

/// How a shell starts a script of the current folder that lacks `./`, or the permission to be executed.
fn script(arg: &str) -> Option<String> {
    let path = Path::new(arg);
    let is_bare = !arg.contains('/');
    if path.is_absolute() || (is_bare && find_program(&[arg]).is_some()) {
        return None;
    }
    let head = file_head(path)?;
    let named = head.lines().next().and_then(|line| line.strip_prefix("#!"));
    let default_interpreter = match path.extension().and_then(|extension| extension.to_str()) {
        Some("sh" | "bash") => Some("bash"),
        Some("py") => Some("python3"),
        _ => None,
    };
    let file = quote_arg(&if is_bare { format!("./{arg}") } else { arg.to_owned() });
    if is_executable(path) && (named.is_some() || default_interpreter != Some("python3")) {
        return Some(file);
    }
    let interpreter = named.or(default_interpreter)?.split_whitespace().map(quote_arg);
    Some(interpreter.chain([file]).collect::<Vec<_>>().join(" "))
}

/// The beginning of a regular file; `None` if there is none, or it cannot be read.
pub(super) fn file_head(path: &Path) -> Option<String> {
    if !path.is_file() {
        return None;
    }
    let mut head = Vec::new();
    std::fs::File::open(path).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    Some(String::from_utf8_lossy(&head).into_owned())
}

/// The first variable in a word that the program will get as text.
pub(in crate::commands) fn variable_as_text(arg: &str) -> Option<&str> {
    match next_variable(arg) {
        Some((before, _, after)) => first_variable(before).or_else(|| variable_as_text(after)),
        None => first_variable(arg),
    }
}

/// The first `$NAME`, `${NAME` or `$((NAME` with a name in capitals.
pub(super) fn first_variable(text: &str) -> Option<&str> {
    text.match_indices('$').find_map(|(at, _)| {
        let after = &text[at + 1..];
        let name = after.strip_prefix("((").or(after.strip_prefix('{')).unwrap_or(after);
        let rest = name.trim_start_matches(is_in_name);
        let is_name =
            name.len() - rest.len() > 1 && name.starts_with(|first: char| first.is_ascii_uppercase());
        is_name.then(|| &text[at..text.len() - rest.len()])
    })
}

fn is_in_name(c: char) -> bool {
    c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_'
}

fn quote_arg(arg: &str) -> String {
    if arg.is_empty() {
        return "''".to_owned();
    }
    let mut line = String::new();
    let mut rest = arg;
    while let Some((before, name, after)) = next_variable(rest) {
        line.push_str(&literal(before));
        line.push_str(&format!("\"${name}\""));
        rest = after;
    }
    line + &literal(rest)
}

/// Text that the shell takes as it is.
fn literal(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,+@%".contains(c);
    if text.chars().all(is_plain) {
        return text.to_owned();
    }
    // In a job's command, `$[[ ]]` and `{inputs.x}` have a meaning; a pair of quotes within takes it away. `${{inputs.x}}`
    // keeps it, for commands with `--set inputs.x=...`.
    let mut text = text.replace('\'', r"'\''").replace("$[[", "$''[[");
    for side in ["inputs.", "outputs.", "search_space."] {
        text = text.replace(&format!("{{{side}"), &format!("{{''{side}"));
        text = text.replace(&format!("{{{{''{side}"), &format!("{{{{{side}"));
    }
    format!("'{text}'")
}

/// The first `$TIDEGATE_NAME` or `${TIDEGATE_NAME}`: the text before it, what follows the `$`, and the text after
/// it. Arithmetic with these variables counts too.
fn next_variable(text: &str) -> Option<(&str, &str, &str)> {
    text.match_indices('$').find_map(|(at, _)| {
        let after = &text[at + 1..];
        if let Some(length) = arithmetic(after) {
            return Some((&text[..at], &after[..length], &after[length..]));
        }
        let (body, is_braced) = after.strip_prefix('{').map_or((after, false), |body| (body, true));
        let end = body.find(|c| !is_in_name(c)).unwrap_or(body.len());
        let (name, rest) = body.split_at(end);
        let rest = if is_braced { rest.strip_prefix('}')? } else { rest };
        name.starts_with(env_vars::PREFIX).then_some((&text[..at], name, rest))
    })
}

/// The length of `((...))` at the start of a text, if it has Tidegate's variables and no others: those belong to an inner shell.
fn arithmetic(text: &str) -> Option<usize> {
    let mut depth = 2;
    let length = 3 + text.strip_prefix("((")?.find(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        depth == 0
    })?;
    let tokens = text[..length].split(|c| " ()+-*/%<>=!?:${}".contains(c));
    let mut names = tokens.filter(|token| !token.bytes().all(|byte| byte.is_ascii_digit())).peekable();
    let is_own = |name: &str| name.starts_with(env_vars::PREFIX) && name.chars().all(is_in_name);
    (names.peek().is_some() && names.all(is_own)).then_some(length)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    fn line(args: &[&str]) -> String {
        command_line(&args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn plain_words_stay_as_they_are_typed() {
        assert_eq!(line(&["python", "train.py", "--lr=0.1", "-v"]), "python train.py --lr=0.1 -v");
    }

    #[test]
    fn a_program_gets_the_typed_words() {
        let args = [
            "two words",
            "",
            "it's",
            "\"quoted\"",
            "$HOME",
            "*",
            "a\\b",
            "a;b|c&d>e",
            "~",
            "line\nline",
            "$(date)",
            "`date`",
            "#x",
            "!",
            "ä",
            "s/$[[:space:]]*//",
            "f'{inputs.shape}'",
            "a$",
        ];
        let script = line(&[&["printf", "<%s>\\n"][..], &args].concat());
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        let expected: String = args.iter().map(|arg| format!("<{arg}>\n")).collect();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), expected);
    }

    #[test]
    fn variables_of_the_run_are_expanded_there() {
        let typed = ["$TIDEGATE_ARRAY_INDEX", "--out=a b/${TIDEGATE_ARRAY_INDEX}.txt", "$TIDEGATE", "$X"];
        assert_eq!(
            line(&typed),
            r#""$TIDEGATE_ARRAY_INDEX" '--out=a b/'"$TIDEGATE_ARRAY_INDEX".txt '$TIDEGATE' '$X'"#
        );
    }

    #[test]
    fn only_doubled_braces_are_expressions() {
        let line = line(&["--data=${{inputs.data}}", "{inputs.x}", "$[[a]]"]);
        assert_eq!(line, "'--data=${{inputs.data}}' '{''inputs.x}' '$''[[a]]'");
    }
}
