//! Parses the values of `--after`: `RUN`, `RUN:failed`, `RUN:ended` or `RUN:started`.

use std::str::FromStr;
use tidegate_console::invalid_argument::InvalidArgument;
use tidegate_spec::{After, DependsOn};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AfterArg(pub(crate) After);

impl FromStr for AfterArg {
    type Err = InvalidArgument;

    fn from_str(text: &str) -> Result<AfterArg, InvalidArgument> {
        let (run, on) = match text.split_once(':') {
            None => (text, DependsOn::default()),
            Some((run, keyword)) => {
                let on = DependsOn::named(keyword).ok_or_else(|| InvalidArgument::Keyword {
                    keyword: keyword.to_owned(),
                    expected: "a result of a run; use `completed`, `failed`, `ended` or `started`",
                })?;
                (run, on)
            }
        };
        match run {
            "" => Err(InvalidArgument::NoRun),
            run => Ok(AfterArg(After { run: run.to_owned(), on, element: None })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependency_parses_to_a_run_and_a_required_outcome() {
        let parsed = |text: &str| text.parse().map(|AfterArg(after)| (after.run, after.on));
        assert_eq!(parsed("a"), Ok(("a".to_owned(), DependsOn::Completed)));
        assert_eq!(parsed("a:failed"), Ok(("a".to_owned(), DependsOn::Failed)));
        assert_eq!(parsed("a:ended"), Ok(("a".to_owned(), DependsOn::Ended)));
        assert!(parsed("a:done").unwrap_err().to_string().contains("`failed`"));
        assert!(parsed(":ended").is_err());
    }
}
