//! Reads the words of one line of a case.

use std::fmt;
use std::str::FromStr;

/// The line of a case that cannot be read.
#[derive(Debug)]
pub(crate) struct MalformedCase(pub(super) String);

impl fmt::Display for MalformedCase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the line `{}` is incomplete, or has an unknown word, run or node", self.0)
    }
}

/// The words that have not been read yet. A value that cannot be read stays, so that the line is rejected.
pub(super) struct LineWords<'a>(Vec<&'a str>);

impl<'a> LineWords<'a> {
    pub(super) fn split(line: &'a str) -> LineWords<'a> {
        LineWords(line.split_whitespace().collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn take_first(&mut self) -> Option<&'a str> {
        (!self.0.is_empty()).then(|| self.0.remove(0))
    }

    pub(super) fn take_flag(&mut self, flag: &str) -> bool {
        let count = self.0.len();
        self.0.retain(|word| *word != flag);
        self.0.len() < count
    }

    pub(super) fn take_number<T: FromStr>(&mut self, key: &str) -> Option<T> {
        self.take_value(key, |value| value.parse().ok())
    }

    pub(super) fn take_choice<T: Copy>(&mut self, key: &str, choices: &[(&str, T)]) -> Option<T> {
        self.take_value(key, |value| {
            choices.iter().find(|(name, _)| *name == value).map(|(_, choice)| *choice)
        })
    }

    /// Removes the words `key=value`, and returns the last value, so that a later feature overrides an earlier one.
    fn take_value<T>(&mut self, key: &str, read: impl Fn(&str) -> Option<T>) -> Option<T> {
        let mut last = None;
        self.0.retain(|word| {
            let value = word.strip_prefix(key).and_then(|rest| rest.strip_prefix('=')).and_then(&read);
            value.map(|value| last = Some(value)).is_none()
        });
        last
    }
}
