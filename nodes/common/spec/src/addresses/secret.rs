//! References to secrets in environment variables and in the credentials of an environment's URLs: `${{secrets.NAME}}`.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::CondaFile;
use crate::EnvironmentRef;
use crate::addresses::credentials::{credentials, replace, texts_mut};

/// A reference to a secret, with its position in the text.
struct SecretReference<'a> {
    range: Range<usize>,
    name: &'a str,
}

fn references(text: &str) -> impl Iterator<Item = SecretReference<'_>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            let start = at + text[at..].find("${{")?;
            at = start + "${{".len();
            if let Some(rest) = text[at..].trim_start().strip_prefix("secrets.") {
                let (name, after) = rest.split_once("}}")?;
                at = text.len() - after.len();
                return Some(SecretReference { range: start..at, name: name.trim_end() });
            }
        }
    })
}

/// Returns the first name that `text` refers to and that is not a valid name for a secret.
pub(crate) fn misspelt(text: &str) -> Option<&str> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let usable = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(plain) && name.len() <= 255
    };
    names(text).find(|name| !usable(name))
}

/// An error for a reference to a secret that has no value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the secret {name} has no value")]
pub struct MissingSecret {
    pub name: String,
}

/// Returns the names of the secrets that `text` refers to.
pub fn names(text: &str) -> impl Iterator<Item = &str> {
    references(text).map(|reference| reference.name)
}

/// Splits `text` into parts, each of which either is a reference to a secret or contains none. If the parts are filled
/// one by one, no value can be mistaken for an expression.
pub fn split_at_secrets(text: &str) -> impl Iterator<Item = &str> {
    let ends = references(text).flat_map(|reference| [reference.range.start, reference.range.end]);
    ends.chain([text.len()]).scan(0, |start, end| Some(&text[std::mem::replace(start, end)..end]))
}

/// Replaces references to secrets by their values.
pub fn fill_secrets(text: &str, value: impl Fn(&str) -> Option<String>) -> Result<String, MissingSecret> {
    let mut filled = String::new();
    let mut rest = 0;
    for SecretReference { range, name } in references(text) {
        filled.push_str(&text[rest..range.start]);
        filled.push_str(&value(name).ok_or_else(|| MissingSecret { name: name.to_owned() })?);
        rest = range.end;
    }
    filled.push_str(&text[rest..]);
    Ok(filled)
}

/// Percent-encodes `value` for the credentials of a URL. A `:` is kept, so a value may be `USER:PASSWORD`.
fn in_url(value: &str) -> String {
    tidegate_os::url::escape(value.trim()).replace("%3A", ":")
}

impl EnvironmentRef {
    /// Returns the strings of an inline environment that list packages: those of its conda file, its project and its
    /// files.
    fn package_lists(&mut self) -> Vec<&mut String> {
        let EnvironmentRef::Inline(environment) = self else { return Vec::new() };
        let mut texts = Vec::new();
        if let Some(CondaFile::Inline(content)) = &mut environment.conda_file {
            texts.extend(content.values_mut().flat_map(texts_mut));
        }
        texts.extend(
            environment.project.iter_mut().flat_map(|project| [&mut project.pyproject, &mut project.lock]),
        );
        texts.extend(environment.files.values_mut());
        texts
    }

    /// Returns the names of the secrets that the URLs in the environment's package lists refer to.
    pub fn secrets(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for text in self.clone().package_lists() {
            let found = credentials(text).flat_map(|(range, _)| references(&text[range]));
            names.extend(found.map(|reference| reference.name.to_owned()));
        }
        names
    }

    /// Replaces the references to secrets in the URLs of the environment's package lists with their values.
    pub fn fill_secrets(&mut self, value: impl Fn(&str) -> Option<String>) -> Result<(), MissingSecret> {
        for text in self.package_lists() {
            let fill = |part: &str| fill_secrets(part, |name| Some(in_url(&value(name)?)));
            *text = replace(text, credentials(text).map(|(range, _)| range), fill)?.into_owned();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CommandJob;

    #[test]
    fn secret_references_are_substituted_and_other_expressions_are_kept() {
        let value = |name: &str| (name != "gone").then(|| format!("<{name}>"));
        for (text, filled) in [
            ("${{secrets.token}}", "<token>"),
            ("a ${{ secrets.a-b }}:${{secrets.c}} z", "a <a-b>:<c> z"),
            ("${{inputs.x}} ${{secrets.c}}", "${{inputs.x}} <c>"),
            ("$SECRET ${{", "$SECRET ${{"),
            ("", ""),
        ] {
            assert_eq!(fill_secrets(text, value).as_deref(), Ok(filled), "{text}");
        }
        assert_eq!(fill_secrets("x${{secrets.gone}}", value), Err(MissingSecret { name: "gone".to_owned() }));
        assert_eq!(
            fill_secrets("${{secrets.a}}", |_| Some("${{secrets.b}}".into())).unwrap(),
            "${{secrets.b}}"
        );
    }

    #[test]
    fn a_package_list_takes_its_password_from_a_secret() {
        let environment = |password: &str| {
            let list = serde_json::json!({"dependencies": [{"pip": [format!("-i http://u:{password}@h/")]}]});
            let job = serde_json::json!({"command": "x", "environment": {"conda_file": list}});
            CommandJob::from_json(&job).unwrap().environment
        };
        let mut filled = environment("${{ secrets.index }}");
        assert_eq!(Vec::from_iter(filled.secrets()), ["index"]);
        assert_eq!(filled.fill_secrets(|_| None), Err(MissingSecret { name: "index".to_owned() }));
        filled.fill_secrets(|_| Some("a/b@c\n".to_owned())).unwrap();
        assert_eq!(filled, environment("a%2Fb%40c"));
    }

    #[test]
    fn job_lists_the_secrets_it_references() {
        let job = serde_json::json!({"command": "x", "environment_variables":
            {"A": "${{secrets.one}}", "B": 1, "C": "${{secrets.two}}${{secrets.one}}"}});
        let names: Vec<String> = CommandJob::from_json(&job).unwrap().secrets().into_iter().collect();
        assert_eq!(names, ["one", "two"]);
        let job = serde_json::json!({"command": "x", "environment_variables": {"A": "${{secrets.a b}}"}});
        let error = CommandJob::from_json(&job).unwrap_err().to_string();
        assert!(error.contains("environment_variables.A") && error.contains("`a b`"), "{error}");
        let job = serde_json::json!({"command": "echo ${{secrets.token}}"});
        let job = CommandJob::from_json(&job).unwrap();
        let error = job.template().unwrap_err().to_string();
        assert!(error.contains("environment_variables") && error.contains("$TOKEN"), "{error}");
    }
}
