//! How far a result may be from the published one, read from a sentence.

use anyhow::{Context, Result, anyhow};
use serde_json::Value;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Tolerance {
    /// A part of the published number.
    Relative(f64),
    /// In the unit of the figure.
    Absolute(f64),
    /// The published number was rounded to the decimals that it has, which are at least two.
    PublishedDecimals,
}

impl Tolerance {
    /// Takes the first of `1e-9 relative`, `2 %`, `within 1e-3 s` and `published decimals` in the text.
    pub(crate) fn parse(value: &Value) -> Result<Tolerance> {
        let text = value.as_str().context("`tolerance` must be a text, such as `exact to 1e-9 relative`")?;
        let tokens: Vec<&str> = text.split([' ', ';', ',']).filter(|token| !token.is_empty()).collect();
        let number = |token: &str| token.parse::<f64>().ok().filter(|number| *number >= 0.0);
        let found = tokens.windows(2).enumerate().find_map(|(at, pair)| match pair {
            ["published", "decimals"] => Some(Tolerance::PublishedDecimals),
            [amount, "relative"] => number(amount).map(Tolerance::Relative),
            [amount, "%"] => number(amount).map(|percent| Tolerance::Relative(percent / 100.0)),
            [amount, "s"] if at > 0 && tokens[at - 1] == "within" => number(amount).map(Tolerance::Absolute),
            _ => None,
        });
        found.ok_or_else(|| {
            anyhow!(
                "`tolerance` says `{text}`, which has none of `NUMBER relative`, `NUMBER %`, `within NUMBER s` \
                 and `published decimals`"
            )
        })
    }

    /// The largest difference that counts as the same.
    pub(crate) fn max_difference(self, published: f64) -> f64 {
        match self {
            Tolerance::Relative(part) => part * published.abs(),
            Tolerance::Absolute(amount) => amount,
            Tolerance::PublishedDecimals => {
                let decimals =
                    published.to_string().split_once('.').map_or(0, |(_, decimals)| decimals.len());
                // Allow half a unit of the last decimal place, plus a small margin for floating-point error.
                0.500_001 / 10f64.powi(decimals.max(2) as i32)
            }
        }
    }
}

impl fmt::Display for Tolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Tolerance::Relative(part) => write!(f, "tolerance: {part:e} of the published value"),
            Tolerance::Absolute(amount) => write!(f, "tolerance: {amount:e}"),
            Tolerance::PublishedDecimals => write!(f, "tolerance: the published decimals"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerances_are_parsed_from_sentences() {
        let parse = |text: &str| Tolerance::parse(&Value::from(text)).map_err(|error| error.to_string());
        assert_eq!(parse("exact to 1e-9 relative; otherwise accept 2 %"), Ok(Tolerance::Relative(1e-9)));
        assert_eq!(parse("accept 2 % here"), Ok(Tolerance::Relative(0.02)));
        assert_eq!(parse("all 801 start times within 1e-3 s and more"), Ok(Tolerance::Absolute(1e-3)));
        assert_eq!(parse("exact to the two published decimals"), Ok(Tolerance::PublishedDecimals));
        assert!(parse("roughly equal").is_err_and(|message| message.contains("`roughly equal`")));
        let allowed = |published| Tolerance::PublishedDecimals.max_difference(published);
        assert!(allowed(0.657) < 0.000_51 && allowed(75.07) < 0.0051 && allowed(258.3) < 0.0051);
    }
}
