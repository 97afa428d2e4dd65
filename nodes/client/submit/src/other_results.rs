//! Keeps the results of other runs out of a job's code, where a program would take them for its own.

use super::checkpoint_dir::list_local_files;
use super::included::IncludedPaths;
use super::placed_input::PlacedInput;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use tidegate_client::{Client, CodeOptions, IncludedPath};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::printable::one_line;
use tidegate_console::run_files::brought_home::BroughtHome;
use tidegate_console::run_files::rivals::{ProjectFiles, join, list_directory, split};
use tidegate_console::run_files::starting::fetch_tree;
use tidegate_console::run_files::{find_checkpoint_dir, find_setting};
use tidegate_console::upload::first_few;
use tidegate_spec::recorded::ORIGIN;
use tidegate_spec::{JobProgram, PipelineDocument};
use tidegate_store::{IgnoredPath, RESULTS, TreeKind, hash_reader};
use tidegate_types::action::quoted;

impl IncludedPaths {
    /// Chooses what the command job or sweep `job` does not get of its local directory `code`: the rivals of an
    /// included run's files, the checkpoint directory, and of what an update has brought home the saves of its own
    /// program, or in a sweep all.
    pub(crate) fn exclude_other_results(
        &mut self,
        job: &Value,
        code: Option<&Path>,
        connect: &dyn Fn() -> Result<Client, CliError>,
    ) -> Result<(), CliError> {
        let named = find_checkpoint_dir(job);
        if named.is_none() && may_adopt_checkpoint(job) {
            self.checkpoint_dir = self.inputs.iter().rev().find_map(|input| input.checkpoint_dir.clone());
        }
        self.results = self.inputs.iter().flat_map(|input| input.replaced.iter().cloned()).collect();
        let Some(code) = code else { return self.omit_from_stored_code(job, connect) };

        let brought_home = BroughtHome::load(code);
        let earlier_results = brought_home.list();
        self.exclude_rivals(&ProjectFiles {
            list: &|directory| list_directory(&code.join(directory)),
            is_result: &|path| earlier_results.contains(path),
            is_replaced: &|_| true,
        });
        self.keep_edited_code(code, &brought_home)?;

        if let Some(directory) = named.map(str::to_owned).or(self.checkpoint_dir.clone()) {
            let saved = list_local_files(&code.join(&directory));
            self.results.extend(saved.iter().map(|name| format!("{directory}/{name}")));
            self.make_inputs_of_saves(Path::new(&directory))?;
        }
        if PipelineDocument::is_sweep(job) {
            self.results.extend(earlier_results);
        } else {
            self.results.extend(brought_home.list_saves(job));
        }
        Ok(())
    }

    fn exclude_rivals(&mut self, project: &ProjectFiles<'_>) {
        for source in self.inputs.iter().filter_map(|input| input.source.as_ref()) {
            let rivals = project.find_rivals(&source.written, &source.started);
            for (directory, names) in
                rivals.iter().filter(|(directory, _)| Path::new(directory).starts_with(&source.part))
            {
                self.results.extend(names.iter().map(|name| join(directory, name)));
            }
        }
    }

    /// Adds the user's version of each file that an included run has only written back as its code had it.
    fn keep_edited_code(&mut self, code: &Path, brought_home: &BroughtHome) -> Result<(), CliError> {
        let mut edited = BTreeSet::new();
        for source in self.inputs.iter().filter_map(|input| input.source.as_ref()) {
            for (path, content, _) in
                source.written.files().filter(|(path, ..)| Path::new(path).starts_with(&source.part))
            {
                let differs = || {
                    File::open(code.join(path))
                        .and_then(|mut file| hash_reader(&mut file))
                        .is_ok_and(|(own, _)| own != content)
                };
                if source.started.is_as_in_code(path, content) && brought_home.has_own_file(path) && differs()
                {
                    edited.insert(path.to_owned());
                } else {
                    edited.remove(path);
                }
            }
        }
        for path in edited {
            self.inputs.push(copy_local(&path, &code.join(&path))?);
        }
        Ok(())
    }

    /// Turns the included paths that have files of the checkpoint `directory` into inputs, since a node removes the code's.
    fn make_inputs_of_saves(&mut self, directory: &Path) -> Result<(), CliError> {
        let has_saves = |path: &mut IncludedPath| {
            directory.starts_with(&path.name) || Path::new(&path.name).starts_with(directory)
        };
        for IncludedPath { name, source } in self.paths.extract_if(.., has_saves) {
            self.inputs.push(copy_local(&name, &source)?);
        }
        Ok(())
    }

    /// Has a node remove the replaced files from code that is uploaded already, as that of `--like` is.
    fn omit_from_stored_code(
        &mut self,
        job: &Value,
        connect: &dyn Fn() -> Result<Client, CliError>,
    ) -> Result<(), CliError> {
        let address = job.get("code").or(job["trial"].get("code"));
        let Some(address) = address.filter(|address| address.is_string() && !self.inputs.is_empty()) else {
            return Ok(());
        };
        let Some(code) = fetch_tree(&connect()?, address) else { return Ok(()) };
        let list = |directory: &str| {
            let inside = code.entries().iter().filter(|entry| split(&entry.path).0 == directory);
            inside.map(|entry| (split(&entry.path).1.to_owned(), entry.kind == TreeKind::Dir)).collect()
        };
        self.exclude_rivals(&ProjectFiles { list: &list, is_result: &|_| false, is_replaced: &|_| true });

        let paths = code.entries().iter().map(|entry| &entry.path);
        let replaced =
            paths.filter(|path| self.results.iter().any(|above| Path::new(path).starts_with(above)));
        let omitted: Vec<String> = replaced.cloned().collect();
        if let Some(first) = self.inputs.first_mut() {
            first.omitted.extend(omitted);
        }
        Ok(())
    }

    pub(crate) fn add_to_options<'a>(&'a self, options: CodeOptions<'a>) -> CodeOptions<'a> {
        CodeOptions { included: &self.paths, results: Some(&self.results), ..options }
    }
}

/// Creates an input that the run can overwrite.
fn copy_local(path: &str, source: &Path) -> Result<PlacedInput, CliError> {
    let mut input = PlacedInput::from_source(path, &source.to_string_lossy())?;
    if let Some(keys) = &mut input.keys {
        keys["mode"] = "download".into();
    }
    Ok(input)
}

/// Returns `true` if nothing else decides what the checkpoint directory of `job` starts with.
fn may_adopt_checkpoint(job: &Value) -> bool {
    let is_session =
        job["command"].as_str().is_some_and(|command| JobProgram::from_command(command).is_session());
    let has_own =
        ["checkpoints", "checkpoint_shared"].into_iter().any(|key| find_setting(job, key).is_some());
    !is_session && !has_own && job["properties"][ORIGIN].is_null()
}

/// Names the results that were left out of the code. Those in `checkpoint_dir` have a note of their own.
pub(crate) fn note_other_results(ignored: &[IgnoredPath], checkpoint_dir: Option<&str>) {
    let is_save = |path: &str| checkpoint_dir.is_some_and(|directory| Path::new(path).starts_with(directory));
    let results = ignored.iter().filter(|out| out.rule == RESULTS && !is_save(&out.path));
    let paths: Vec<&str> = results.map(|out| out.path.as_str()).collect();
    if let Some(first) = paths.first() {
        note(format_args!(
            "not uploaded, so that two experiments are not mixed: {}; `--include {}` adds yours",
            first_few(&paths),
            one_line(&quoted(first.trim_end_matches('/')))
        ));
    }
}
