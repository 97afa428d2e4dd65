//! Joins the arguments of a typed command into a shell line, quoted so that the program receives the same arguments.

use super::portability::convert_separators;
use std::io::Read;
use std::path::Path;
use tidegate_os::env_vars;
use tidegate_os::search_path::{find_program, is_executable};

/// The number of bytes at the start of a script that are searched for its interpreter and for directives of other
/// schedulers.
const HEAD_BYTES: u64 = 16 << 10;
const ELF_MAGIC: &[u8] = b"\x7fELF";

/// Returns a shell line that passes `args` to a program unchanged. A first argument that is itself a shell line is not
/// quoted.
pub fn command_line(args: &[String]) -> String {
    command_line_with(args, |_| None)
}

/// Builds a shell line like [`command_line`], but inserts unquoted whatever text `to_shell_code` returns for an
/// argument.
pub(crate) fn command_line_with(args: &[String], to_shell_code: impl Fn(&str) -> Option<String>) -> String {
    let args = &args.iter().map(|arg| convert_separators(arg).into_owned()).collect::<Vec<_>>();
    let Some((first, rest)) = args.split_first() else { return String::new() };
    let program =
        if is_shell_line(args) { first.clone() } else { script(first).unwrap_or_else(|| quote_arg(first)) };
    rest.iter().fold(program, |line, arg| line + " " + &to_shell_code(arg).unwrap_or_else(|| quote_arg(arg)))
}

/// Returns `true` if the first argument is not a program but a shell line, such as `make && ./test`.
pub fn is_shell_line(args: &[String]) -> bool {
    args.first().is_some_and(|first| {
        // An absolute path with spaces may exist only on the nodes, so treat it as a path if arguments follow.
        let is_path = Path::new(first).exists() || (first.starts_with('/') && args.len() > 1);
        !is_path && first.contains(|c: char| c.is_whitespace() || ";|&<>".contains(c))
    })
}

/// Returns the argument `file`, quoted for a shell, if no such file exists and its first token is a program. This
/// detects a command that was given in place of a job file.
pub(crate) fn mistaken_for_file(file: &Path) -> Option<String> {
    let typed = file.to_str().filter(|_| !file.exists())?;
    find_program(&[typed.split_whitespace().next()?]).map(|_| quote_arg(typed))
}

/// Returns the shell code that starts the local script `arg`, adding a missing `./`, or an interpreter if the script is
/// not executable. Returns `None` if `arg` is not such a script.
fn script(arg: &str) -> Option<String> {
    let path = Path::new(arg);
    let is_bare = !arg.contains('/');
    if path.has_root() || (is_bare && find_program(&[arg]).is_some()) {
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

/// Returns the first `HEAD_BYTES` of the file at `path`, or only the magic number of a compiled program. Returns `None` if
/// it is not a regular file or cannot be read.
pub(crate) fn file_head(path: &Path) -> Option<String> {
    if !path.is_file() {
        return None;
    }
    let mut head = Vec::new();
    let mut file = std::fs::File::open(path).ok()?.take(HEAD_BYTES);
    file.by_ref().take(ELF_MAGIC.len() as u64).read_to_end(&mut head).ok()?;
    // Commands often name a compiled program, and searching that as text would only delay the submission.
    if head != ELF_MAGIC {
        file.read_to_end(&mut head).ok()?;
    }
    Some(String::from_utf8_lossy(&head).into_owned())
}

/// Returns the first variable reference in `arg` that the program will receive as literal text instead of expanded.
pub fn variable_as_text(arg: &str) -> Option<&str> {
    match next_variable(arg) {
        Some((before, _, after)) => first_variable(before).or_else(|| variable_as_text(after)),
        None => first_variable(arg),
    }
}

/// Returns the first `$NAME`, `${NAME` or `$((NAME` in `text` whose name is in capitals.
pub(crate) fn first_variable(text: &str) -> Option<&str> {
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

/// Quotes `text`, if necessary, so that the shell takes it literally.
fn literal(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,+@%".contains(c);
    if text.chars().all(is_plain) {
        return text.to_owned();
    }
    // Insert `''` into `$[[ ]]` and `{inputs.x}`, so that they are not expanded in the job's command. `${{inputs.x}}`
    // is left intact, for use with `--set inputs.x=...`.
    let mut text = tidegate_spec::shell::quoted(text).replace("$[[", "$''[[");
    for side in ["inputs.", "outputs.", "search_space."] {
        text = text.replace(&format!("{{{side}"), &format!("{{''{side}"));
        text = text.replace(&format!("{{{{''{side}"), &format!("{{{{{side}"));
    }
    text
}

/// Finds the first `$TIDEGATE_NAME` or `${TIDEGATE_NAME}` in `text`, or the first arithmetic expansion of such
/// variables. Returns the text before it, the name or expression that follows the `$`, and the text after it.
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

/// Returns the length of the `((...))` at the start of `text`, if it uses Tidegate's variables and no others. Other
/// variables belong to an inner shell.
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
    fn plain_arguments_are_not_quoted() {
        assert_eq!(line(&["python", "train.py", "--lr=0.1", "-v"]), "python train.py --lr=0.1 -v");
    }

    #[test]
    fn quoted_arguments_reach_the_program_unchanged() {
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
    fn run_variables_are_expanded_on_the_node() {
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
