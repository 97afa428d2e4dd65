//! Converts the text below the options in a command's help to man page format.

use clap_mangen::roff::{Roff, roman};

#[derive(PartialEq)]
enum Kind {
    Blank,
    Sentence,
    Indented,
}

fn kind(line: &str) -> Kind {
    match line.chars().next() {
        None => Kind::Blank,
        Some(' ') => Kind::Indented,
        Some(_) => Kind::Sentence,
    }
}

/// Appends `text` to `page`. Paragraphs are filled. Each line of a list becomes an item, with its description below it.
/// A block with deeper indentation, such as a YAML file, is kept verbatim.
pub(super) fn add<'a>(page: &'a mut Roff, text: &str) -> &'a Roff {
    let lines: Vec<&str> = text.lines().collect();
    for part in lines.chunk_by(|line, next| kind(line) == kind(next)) {
        match kind(part[0]) {
            Kind::Blank => {}
            Kind::Sentence => {
                page.control("PP", []).text([roman(part.join("\n"))]);
            }
            Kind::Indented if part.iter().any(|line| line.starts_with("   ")) => {
                page.control("PP", []).control("nf", []).text([roman(part.join("\n"))]).control("fi", []);
            }
            Kind::Indented => part.iter().for_each(|line| add_item(page, line.trim())),
        }
    }
    page
}

fn add_item(page: &mut Roff, line: &str) {
    let (item, meaning) = line.split_once("  ").unwrap_or((line, ""));
    page.control("TP", []).text([roman(item)]);
    if !meaning.is_empty() {
        page.text([roman(meaning.trim_start_matches([' ', '#']))]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn man_page_keeps_preformatted_lines_and_splits_examples_from_comments() {
        let examples = "  tidegate up    # start a server\n  tidegate up --data d\n\n  tidegate status";
        let rest = "Two lines of\na paragraph:\n  tidegate:\n    team: nlp  # a comment";
        assert_eq!(
            add(&mut Roff::new(), examples).to_roff(),
            ".TP\ntidegate up\nstart a server\n.TP\ntidegate up \\-\\-data d\n.TP\ntidegate status\n"
        );
        assert_eq!(
            add(&mut Roff::new(), rest).to_roff(),
            ".PP\nTwo lines of\na paragraph:\n.PP\n.nf\n  tidegate:\n    team: nlp  # a comment\n.fi\n"
        );
    }
}
