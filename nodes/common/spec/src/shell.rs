//! Quotes text for the commands that Tidegate composes, and finds the commands of a script.

pub(crate) mod outline;

/// Quotes `text` as one word for the shell. The result always has quotes, because the value of an expression may later
/// replace a part of it.
///
/// `shlex` spells most words differently. That would change the commands of jobs, and so the digests by which stored
/// results are reused.
pub fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
