//! Writes the words of a typed command as a line for a shell, so that the program gets the same words.

use tidegate_os::env_vars;

/// The line that gives a program these words.
pub(super) fn command_line(words: &[String]) -> String {
    words.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ")
}

fn shell_word(word: &str) -> String {
    if word.is_empty() {
        return "''".to_owned();
    }
    let mut line = String::new();
    let mut rest = word;
    while let Some((before, name, after)) = next_variable(rest) {
        line.push_str(&literal(before));
        line.push_str(&format!("\"${name}\""));
        rest = after;
    }
    line + &literal(rest)
}

/// Text that the shell takes as it is.
fn literal(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./:=,+@%".contains(letter);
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

/// The first `$TIDEGATE_NAME` or `${TIDEGATE_NAME}`: the text before it, its name, and the text after it.
fn next_variable(text: &str) -> Option<(&str, &str, &str)> {
    text.match_indices('$').find_map(|(at, _)| {
        let after = &text[at + 1..];
        let (body, is_braced) = after.strip_prefix('{').map_or((after, false), |body| (body, true));
        let is_in_name =
            |letter: char| letter.is_ascii_uppercase() || letter.is_ascii_digit() || letter == '_';
        let end = body.find(|letter| !is_in_name(letter)).unwrap_or(body.len());
        let (name, rest) = body.split_at(end);
        let rest = if is_braced { rest.strip_prefix('}')? } else { rest };
        name.starts_with(env_vars::PREFIX).then_some((&text[..at], name, rest))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    fn line(words: &[&str]) -> String {
        command_line(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn plain_words_stay_as_they_are_typed() {
        assert_eq!(line(&["python", "train.py", "--lr=0.1", "-v"]), "python train.py --lr=0.1 -v");
    }

    #[test]
    fn a_program_gets_the_typed_words() {
        let words = [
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
        let script = format!("printf '<%s>\\n' {}", line(&words));
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        let expected: String = words.iter().map(|word| format!("<{word}>\n")).collect();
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
