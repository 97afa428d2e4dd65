//! Limits the length of functions. The sources are formatted, so a function ends at the first closing brace with the
//! function's own indentation. Only code counts, so that paragraphs and comments cost nothing.

use crate::{
    refuse,
    tree::{self, File},
};

const MAX_LINES: usize = 70;

/// `lines` counts the lines of code, including the signature.
struct Function<'a> {
    line: usize,
    name: &'a str,
    lines: usize,
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

fn is_code(line: &str) -> bool {
    let line = line.trim_start();
    !line.is_empty() && !line.starts_with("//")
}

/// The name of the function that starts in this line, if one does.
fn name(line: &str) -> Option<&str> {
    let keywords = ["pub", "pub(crate)", "pub(super)", "const", "async", "unsafe", "extern", "\"C\""];
    let mut rest = line.trim_start();
    loop {
        if let Some(name) = rest.strip_prefix("fn ") {
            return name.split(['(', '<']).next();
        }
        let (token, after) = rest.split_once(' ')?;
        let known = keywords.contains(&token) || token.starts_with("pub(in");
        rest = known.then_some(after)?;
    }
}

fn functions(file: &File) -> Vec<Function<'_>> {
    let lines: Vec<&str> = file.text.lines().collect();
    let starts = lines.iter().enumerate().filter_map(|(at, line)| Some((at, name(line)?)));
    starts
        .filter_map(|(at, name)| {
            let depth = indent(lines[at]);
            let ends = |line: &&str| indent(line) == depth && (line.trim_end().ends_with([';', '}']));
            let more = if ends(&lines[at]) {
                // A declaration without body, or a function in one line.
                0
            } else {
                1 + lines[at + 1..].iter().position(|line| indent(line) == depth && line.trim() == "}")?
            };
            let code_lines = lines[at..=at + more].iter().filter(|line| is_code(line)).count();
            Some(Function { line: at + 1, name, lines: code_lines })
        })
        .collect()
}

#[test]
fn functions_have_fewer_than_70_lines_of_code() {
    let mut seen = 0;
    let mut offenders = Vec::new();
    for file in tree::files(".rs") {
        for function in functions(&file) {
            seen += 1;
            if function.lines >= MAX_LINES {
                let Function { line, name, lines } = function;
                offenders.push(format!("{}:{line}: {name} has {lines} lines of code", file.path));
            }
        }
    }
    assert!(seen > 500, "found only {seen} functions: the check no longer recognises them");
    refuse(
        "a function has fewer than 70 lines of code",
        "Move a part of it into a function of its own.",
        &offenders,
    );
}

#[test]
fn function_lengths_are_measured() {
    let text = "impl A {\n    pub(crate) async fn one(\n        x: u8,\n    ) -> u8 {\n        if x {\n        }\n    }\n\n    \
                fn two() {}\n}\nextern \"C\" fn three() {\n}\ntrait T {\n    fn four();\n}\nlet x = fn_like(2);\n";
    let file = File { path: String::new(), text: text.to_owned() };
    let found: Vec<(usize, &str, usize)> =
        functions(&file).iter().map(|function| (function.line, function.name, function.lines)).collect();
    assert_eq!(found, [(2, "one", 6), (9, "two", 1), (11, "three", 2), (14, "four", 1)]);
}

#[test]
fn blank_lines_and_comments_do_not_count() {
    let text = "fn one() {\n    // A comment.\n    first();\n\n    second(); // Code.\n}\n";
    let file = File { path: String::new(), text: text.to_owned() };
    assert_eq!(functions(&file)[0].lines, 4);
}
