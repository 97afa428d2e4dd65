//! Finds the options of a batch script: in its `#SBATCH` lines, and on the command line of `sbatch`.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::job::ScriptJob;
use super::options::{SlurmOption, parse_slurm_options};
use crate::diagnostics::error::{ErrorLocation, SpecError, SpecProblem};
use crate::import::conversion::Converted;
use crate::reader::load::read_source;
use crate::reader::source::SourceText;

const DIRECTIVE: &str = "#SBATCH";

/// The options and arguments on the command line of `sbatch`, apart from the script.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SbatchCall {
    /// The options on the command line, which override those of the script.
    pub options: Vec<SlurmOption>,
    pub arguments: Vec<String>,
    /// The options that depend on the cluster, and that the caller translates itself.
    pub obeyed: Vec<&'static str>,
    /// The caller is `sbatch`, which never rewrites a script, and obeys its `--wait`, `--parsable` and `--quiet`.
    pub is_sbatch: bool,
}

impl SbatchCall {
    /// Translates the file `script` into a job, whose code is the current folder.
    ///
    /// # Errors
    /// The file cannot be read, or `sbatch` would refuse it.
    pub fn convert_file(&self, script: &Path) -> Result<Converted, SpecError> {
        self.convert(&read_source(script)?, ".")
    }

    /// Translates the text `script`, which errors call `name`, into a job whose code is the current folder.
    pub fn convert_text(&self, script: &str, name: &str) -> Result<Converted, SpecError> {
        self.convert(&SourceText::new(name, script), ".")
    }

    /// Returns the value of the option `name` from the command line, or else its last value in `script`. Returns `None`
    /// if neither has the option.
    pub fn find_option(&self, script: &str, name: &str) -> Result<Option<String>, SpecError> {
        let source = SourceText::new("the script", script);
        let of_script = BatchScript::read(&source)?.options.into_iter().map(|(option, _)| option);
        let last = of_script.chain(self.options.iter().cloned()).rfind(|option| option.name == name);
        Ok(last.map(|option| option.value))
    }

    fn convert(&self, source: &Arc<SourceText>, code: &str) -> Result<Converted, SpecError> {
        let mut script = BatchScript::read(source)?;
        script.options.extend(self.options.iter().map(|option| (option.clone(), None)));
        ScriptJob::convert(script, code, self)
    }
}

/// Returns `true` if the file at `path` is a batch script for Slurm. An unreadable file gives `false`; its error is
/// reported when the file is read.
pub fn is_batch_script(path: &Path) -> bool {
    read_source(path).is_ok_and(|source| is_script(&source))
}

fn is_script(source: &SourceText) -> bool {
    let ends_with = |endings: &[&str]| endings.iter().any(|ending| source.name.ends_with(ending));
    let has_directive = source.text.lines().any(|line| line.starts_with(DIRECTIVE));
    ends_with(&[".sbatch", ".slurm"])
        || has_directive && (source.text.starts_with("#!") || ends_with(&[".sh"]))
}

pub(crate) fn convert(source: &Arc<SourceText>) -> Option<Result<Converted, SpecError>> {
    is_script(source).then(|| {
        // A Slurm script runs in the directory from which it is submitted, but a job's paths are relative to its file.
        let here = current_folder()?;
        let is_here = Path::new(&here).join(&source.name).parent() == Some(Path::new(&here));
        SbatchCall::default().convert(source, if is_here { "." } else { &here })
    })
}

pub(super) fn current_folder() -> Result<String, SpecError> {
    std::env::current_dir().map(|folder| folder.display().to_string()).map_err(|error| {
        SpecError::new(
            SpecProblem::Unreadable { error: error.to_string() },
            ErrorLocation::in_file("the current directory"),
        )
    })
}

/// The byte range of the script's line that has an option, or `None` for the command line.
pub(super) type OptionPlace = Option<Range<usize>>;

pub(super) struct BatchScript<'a> {
    pub(super) source: &'a Arc<SourceText>,
    pub(super) options: Vec<(SlurmOption, OptionPlace)>,
    pub(super) notes: Vec<SpecError>,
    /// The lines with `#PBS` or `#BSUB`, which Slurm obeys too.
    pub(super) foreign_directives: Vec<OptionPlace>,
}

impl<'a> BatchScript<'a> {
    fn read(source: &'a Arc<SourceText>) -> Result<Self, SpecError> {
        let mut script =
            BatchScript { source, options: Vec::new(), notes: Vec::new(), foreign_directives: Vec::new() };
        let mut offset = 0;
        let mut is_head = true;
        for line in source.text.split('\n') {
            let place = Some(offset..offset + line.len());
            let text = line.trim_start();
            offset += line.len() + 1;
            if line.ends_with('\r') {
                return Err(
                    script.error(&place, "the script has line breaks of DOS; change them with `dos2unix`")
                );
            }
            is_head &= text.is_empty() || text.starts_with('#');
            if let Some(rest) = line.strip_prefix(DIRECTIVE).filter(|_| is_head) {
                let args =
                    split_slurm_words(rest).ok_or_else(|| script.error(&place, "a quote is not closed"))?;
                let (options, rest) =
                    parse_slurm_options(&args, false).map_err(|error| script.error(&place, error))?;
                match rest.first().map(String::as_str) {
                    Some("hetjob" | "packjob") => {
                        script.refuse(&place, "a heterogeneous job", "submit each part by itself")
                    }
                    Some(arg) => return Err(script.error(&place, format!("`{arg}` is no option"))),
                    None => script.options.extend(options.into_iter().map(|option| (option, place.clone()))),
                }
            } else if text.starts_with(DIRECTIVE) {
                script.warn(
                    &place,
                    "as in Slurm, `#SBATCH` counts only at the start of a line, and before the first command",
                );
            } else if is_head && (line.starts_with("#PBS") || line.starts_with("#BSUB")) {
                script.foreign_directives.push(place);
            }
        }
        Ok(script)
    }

    fn locate(&self, place: &OptionPlace, problem: SpecProblem) -> SpecError {
        match place {
            Some(line) => SpecError::within(self.source, line.clone(), problem),
            None => SpecError::new(problem, ErrorLocation::default()),
        }
    }

    pub(super) fn error(&self, place: &OptionPlace, what: impl std::fmt::Display) -> SpecError {
        self.locate(place, SpecProblem::Contradiction { what: what.to_string() })
    }

    pub(super) fn warn(&mut self, place: &OptionPlace, what: impl Into<String>) {
        self.notes.push(self.locate(place, SpecProblem::NoCounterpart { what: what.into() }));
    }

    pub(super) fn refuse(&mut self, place: &OptionPlace, what: impl Into<String>, advice: &'static str) {
        self.notes
            .push(self.locate(place, SpecProblem::Unsupported { what: what.into(), advice: Some(advice) }));
    }
}

/// Splits a directive into its arguments, up to a comment. Returns `None` if a quote is not closed.
pub fn split_slurm_words(line: &str) -> Option<Vec<String>> {
    let mut args = Vec::new();
    let mut arg = None::<String>;
    let mut quote = None;
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match (c, quote) {
            ('\\', _) => arg.get_or_insert_default().extend(chars.next()),
            ('"' | '\'', None) => {
                quote = Some(c);
                // An empty pair of quotes is an argument too.
                arg.get_or_insert_default();
            }
            (_, Some(open)) if c == open => quote = None,
            ('#', None) => break,
            (_, None) if c.is_whitespace() => args.extend(arg.take()),
            _ => arg.get_or_insert_default().push(c),
        }
    }
    args.extend(arg);
    quote.is_none().then_some(args)
}
