//! The file with published results and the rules by which they were made.

use super::ComparedFigure;
use super::measures::Measures;
use super::tolerance::Tolerance;
use anyhow::{Error, Result, anyhow};
use serde_json::{Map, Value};
use std::fs;
use std::path::{Path, PathBuf};

pub(crate) struct ExpectedFile {
    path: PathBuf,
    root: Map<String, Value>,
}

impl ExpectedFile {
    pub(crate) fn open(path: &Path) -> Result<ExpectedFile> {
        let text = fs::read_to_string(path).map_err(|error| anyhow!("{}: {error}", path.display()))?;
        ExpectedFile::parse(path, &text)
    }

    pub(crate) fn parse(path: &Path, text: &str) -> Result<ExpectedFile> {
        let root = serde_json::from_str(text).map_err(|error| anyhow!("{}: {error}", path.display()))?;
        Ok(ExpectedFile { path: path.to_owned(), root })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// An error in this file.
    pub(crate) fn wrong(&self, what: impl std::fmt::Display) -> Error {
        anyhow!("{}: {what}", self.path.display())
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.root.contains_key(key)
    }

    pub(crate) fn get(&self, key: &str) -> Result<&Value> {
        self.root.get(key).ok_or_else(|| self.wrong(format!("`{key}` is missing")))
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.root.iter()
    }

    pub(crate) fn count(&self, key: &str) -> Result<u32> {
        let number = self.get(key)?.as_u64().and_then(|number| u32::try_from(number).ok());
        number
            .filter(|number| *number > 0)
            .ok_or_else(|| self.wrong(format!("`{key}` must be a number above 0")))
    }

    pub(crate) fn list(&self, key: &str) -> Result<&Vec<Value>> {
        let list = self.get(key)?.as_array().filter(|list| !list.is_empty());
        list.ok_or_else(|| self.wrong(format!("`{key}` must be a list with at least one entry")))
    }

    /// The names and string values in the JSON object at `key`, such as `semantics`. Empty if the key is missing.
    pub(crate) fn texts(&self, key: &str) -> Result<Vec<(&str, &str)>> {
        let Some(value) = self.root.get(key) else { return Ok(Vec::new()) };
        let map = value.as_object().ok_or_else(|| self.wrong(format!("`{key}` must have keys and texts")))?;
        Ok(map.iter().filter_map(|(name, value)| Some((name.as_str(), value.as_str()?))).collect())
    }

    /// Checks that each rule below a key is one that is followed here. Rules are known by the beginning of their names, and
    /// by words that their texts must have.
    pub(crate) fn check_rules(&self, key: &str, known: &[(&str, &[&str])]) -> Result<()> {
        for (name, text) in self.texts(key)? {
            let Some((_, keywords)) = known.iter().find(|(begin, _)| name.starts_with(begin)) else {
                let names: Vec<&str> = known.iter().map(|(name, _)| *name).collect();
                return Err(
                    self.wrong(format!("unknown rule `{key}.{name}`; known are: {}", names.join(", ")))
                );
            };
            let text = text.to_lowercase();
            if let Some(missing) = keywords.iter().find(|keyword| !text.contains(**keyword)) {
                return Err(self.wrong(format!(
                    "`{key}.{name}` is another rule than the known one, which says `{missing}`"
                )));
            }
        }
        Ok(())
    }

    /// Checks that a figure, if the file defines it, is what is computed here.
    pub(crate) fn check_definition(&self, figure: &str, known: &str) -> Result<()> {
        match self.root.get(figure).and_then(Value::as_str) {
            Some(text) if !text.split_whitespace().collect::<String>().contains(known) => {
                Err(self.wrong(format!("`{figure}` is defined as `{text}`; only `{known}` is known")))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn tolerance(&self) -> Result<Tolerance> {
        Tolerance::parse(self.get("tolerance")?).map_err(|what| self.wrong(what))
    }

    /// The name of the log, if the file has it.
    pub(crate) fn title(&self) -> String {
        self.root.get("trace").and_then(Value::as_str).unwrap_or("log").to_owned()
    }

    /// Compares all published figures in a row of a table. If a row has none, its reproduced ones are taken.
    pub(crate) fn compare(
        &self,
        policy: &str,
        row: &Map<String, Value>,
        ours: &Measures,
    ) -> Result<Vec<ComparedFigure>> {
        let with = |prefix: &'static str| {
            row.iter().filter_map(move |(key, value)| Some((key.strip_prefix(prefix)?, value.as_f64()?)))
        };
        let mut figures: Vec<(&str, f64)> = with("published_").collect();
        if figures.is_empty() {
            figures = with("reproduced_").collect();
        }
        if figures.is_empty() {
            return Err(
                self.wrong(format!("the row of `{policy}` has no figure that begins with `published_`"))
            );
        }
        figures.into_iter().map(|(figure, published)| self.figure(policy, figure, published, ours)).collect()
    }

    pub(crate) fn figure(
        &self,
        policy: &str,
        figure: &str,
        published: f64,
        ours: &Measures,
    ) -> Result<ComparedFigure> {
        let Some(value) = ours.get(figure) else {
            let known = Measures::NAMES.join(", ");
            return Err(self.wrong(format!("`{policy}`: unknown figure `{figure}`; known are: {known}")));
        };
        let allowed = self.tolerance()?.max_difference(published);
        Ok(ComparedFigure {
            policy: policy.to_owned(),
            figure: figure.to_owned(),
            published,
            ours: value,
            allowed,
        })
    }
}
