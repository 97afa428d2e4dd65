//! `tidegate run ls` and `tidegate run cat` list and print a run's files: from its node while it runs, and otherwise from
//! the server.

use super::download::StoredFiles;
use anyhow::anyhow;
use clap::Args;
use std::io::{self, PipeReader, Read};
use tidegate_api::{ExecStart, RunDetails, RunState};
use tidegate_client::Client;
use tidegate_console::array_index::{fetch_indices, resolve_element};
use tidegate_console::checkpoint::split_save;
use tidegate_console::error::CliError;
use tidegate_console::exec::{CommandStreams, EnteredRun, LocalSignals, exec};
use tidegate_console::file_list::{DirectoryDepth, DirectoryEntry, DirectoryEntryKind, list_tree};
use tidegate_console::follow::trials::resolve_to_one_run;
use tidegate_console::output::{OutputFormat, note, write_bytes};
use tidegate_console::printable::one_line;
use tidegate_console::run_names::{NameUse, resolve_name};
use tidegate_console::table::{size, table};
use tidegate_console::upload::first_few;
use tidegate_spec::PipelineDocument;
use tidegate_store::{FolderTree, TreeKind};

/// The maximum size of a list from inside a run, which is enough for about two million files.
const MAX_LIST_BYTES: u64 = 256 << 20;
const CHUNK_BYTES: usize = 64 << 10;

#[derive(Debug, Args)]
pub(crate) struct RunLsArgs {
    /// Name of the run, or `NAME@N` for its save N
    name: String,
    /// Directory or file in the run's working directory [default: the top]
    path: Option<String>,
    /// Also list the files of all subdirectories
    #[arg(short = 'R', long, short_alias = 'r')]
    recursive: bool,
    /// Index of the array element or instance [default: the first]
    #[arg(long, value_name = "N", alias = "instance")]
    element: Option<u32>,
}

#[derive(Debug, Args)]
pub(crate) struct RunCatArgs {
    /// Name of the run, or `NAME@N` for its save N
    name: String,
    /// Files in the run's working directory
    #[arg(value_name = "PATH")]
    paths: Vec<String>,
    /// Index of the array element or instance [default: the first]
    #[arg(long, value_name = "N", alias = "instance")]
    element: Option<u32>,
}

impl RunLsArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let (name, first) = split_path(&self.name);
        let path =
            normalize(&format!("{first}/{}", self.path.as_deref().map_or(Ok(String::new()), normalize)?))?;
        let source = FileSource::find(client, name, self.element)?;

        let mut files = match source.list_on_node(&path, self.recursive) {
            Some(files) => files,
            None => {
                let depth = if self.recursive { DirectoryDepth::Recursive } else { DirectoryDepth::OneLevel };
                let tree = source.fetch_stored()?.tree;
                list_tree(&tree, &path, depth).ok_or_else(|| source.explain_absence(&tree, &path))?
            }
        };
        files.sort_by(|one, other| one.path.split('/').cmp(other.path.split('/')));
        if files.is_empty() {
            note("there are no files");
        }
        format.print(&files, |files| table(["SIZE", "PATH"], files.iter().map(format_row)))
    }
}

fn format_row(file: &DirectoryEntry) -> [String; 2] {
    let path = one_line(&file.path);
    match &file.kind {
        DirectoryEntryKind::File { bytes } => [size(*bytes), path.into_owned()],
        DirectoryEntryKind::Directory => ["-".to_owned(), format!("{path}/")],
        DirectoryEntryKind::Link { target } => ["-".to_owned(), format!("{path} -> {}", one_line(target))],
    }
}

impl RunCatArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        format.require_text("a file is printed as it is; leave this option out")?;
        let (name, first) = split_path(&self.name);
        let typed = self.paths.iter().map(String::as_str);
        let paths = (!first.is_empty()).then_some(first).into_iter().chain(typed).map(normalize);
        let paths = paths.collect::<Result<Vec<_>, _>>()?;
        if paths.is_empty() {
            return Err(CliError::Usage(format!(
                "name a file after the run; `tidegate run ls {name}` lists them, and `tidegate logs {name}` prints its output"
            )));
        }

        let source = FileSource::find(client, name, self.element)?;
        let mut known = None;
        for path in &paths {
            if source.print_on_node(path)? {
                continue;
            }
            let stored = match &known {
                Some(stored) => stored,
                None => &*known.insert(source.fetch_stored()?),
            };
            let Some(real) = stored.tree.resolve(path) else {
                return Err(source.explain_absence(&stored.tree, path));
            };
            let Some(TreeKind::File { digest, .. }) = stored.tree.get(&real) else {
                return Err(CliError::Usage(format!(
                    "{path}/ is a directory; `tidegate run ls {name} {path}` lists it"
                )));
            };
            stored.print(client, path, *digest)?;
        }
        Ok(())
    }
}

/// Splits `RUN/PATH`, as `--include` takes it, or `RUN:PATH`, as `cp` does. The path is empty for a mere name.
fn split_path(typed: &str) -> (&str, &str) {
    typed.split_once(['/', ':']).map_or((typed, ""), |(name, path)| (name, path.trim_start_matches('/')))
}

fn normalize(path: &str) -> Result<String, CliError> {
    let names: Vec<&str> = path.split('/').filter(|name| !["", "."].contains(name)).collect();
    if names.contains(&"..") {
        return Err(CliError::Usage(format!("{path}: give a path inside the run's working directory")));
    }
    Ok(names.join("/"))
}

/// The directory that a command names.
struct FileSource<'a> {
    client: &'a Client,
    /// The run, or the best trial of a sweep.
    run: RunDetails,
    /// The index of the element, as users write it.
    index: Option<u32>,
    /// The position of that element, by which the server knows it.
    element: Option<u32>,
    save: Option<u32>,
}

impl<'a> FileSource<'a> {
    /// Resolves `NAME` or `NAME[INDEX]`, either with an optional `@SAVE`.
    fn find(client: &'a Client, typed: &str, mut index: Option<u32>) -> Result<FileSource<'a>, CliError> {
        let (mut name, save) = split_save(typed)?;
        if let Some((array, number)) = name.strip_suffix(']').and_then(|rest| rest.split_once('['))
            && let Ok(number) = number.parse()
        {
            name = array;
            index = index.or(Some(number));
        }
        let mut name = name.to_owned();
        resolve_name(client, &mut name, NameUse::Read)?;

        let mut run = client.run(&name, None)?;
        if PipelineDocument::is_sweep(&run.job) {
            let Some(trial) = resolve_to_one_run(client, &run)? else {
                return Err(CliError::Usage(format!(
                    "sweep {name} has no best trial; name one of those that `tidegate run trials {name}` lists"
                )));
            };
            note(format_args!("the best trial is {trial}"));
            run = client.run(&trial, None)?;
        }
        if index.is_none() && run.summary.count > 1 && run.gang.is_none() {
            note("these are the files of the first element; --element chooses another");
            index = Some(fetch_indices(client, &run.summary.name)?.index(0));
        }
        let element = resolve_element(client, &run.summary.name, index)?;
        Ok(FileSource { client, run, index, element, save })
    }

    fn is_on_node(&self) -> bool {
        self.save.is_none() && self.run.summary.steps.is_none() && self.run.summary.state == RunState::Running
    }

    /// Executes `tidegate inside ARGS` in the run, and gives its output to `read`. Also returns whether it has succeeded.
    ///
    /// Its errors are not shown: a colleague may not enter the run, and the run may end at any time. The stored files then
    /// give the answer, or the error.
    fn ask_node<T: Send>(
        &self,
        args: &[&str],
        read: impl FnOnce(PipeReader) -> T + Send,
    ) -> io::Result<(T, bool)> {
        let command = ["inside"].iter().chain(args).map(|arg| (*arg).to_owned()).collect();
        let start = ExecStart { command, tidegate: true, terminal: None };
        let (reader, writer) = io::pipe()?;
        let streams = CommandStreams {
            input: Box::new(io::empty()),
            stdout: Box::new(writer),
            stderr: Box::new(io::sink()),
            reports_end: false,
        };
        let run = EnteredRun { name: &self.run.summary.name, element: self.element };
        std::thread::scope(|scope| {
            let reading = scope.spawn(|| read(reader));
            let code = exec(self.client, &run, start, streams, LocalSignals::Default);
            let result = reading.join().map_err(|_| io::Error::other("the reading thread has panicked"))?;
            Ok((result, matches!(code, Ok(0))))
        })
    }

    fn list_on_node(&self, path: &str, is_recursive: bool) -> Option<Vec<DirectoryEntry>> {
        if !self.is_on_node() {
            return None;
        }
        let args: &[&str] =
            if is_recursive { &["list", "--recursive", "--", path] } else { &["list", "--", path] };
        let parse =
            |list: PipeReader| serde_json::from_reader(io::BufReader::new(list.take(MAX_LIST_BYTES))).ok();
        self.ask_node(args, parse).ok()?.0
    }

    /// Returns `false` if the node has not given the file, and nothing was printed.
    fn print_on_node(&self, path: &str) -> Result<bool, CliError> {
        if !self.is_on_node() {
            return Ok(false);
        }
        let print = |mut content: PipeReader| -> Result<bool, CliError> {
            let mut chunk = vec![0; CHUNK_BYTES];
            let mut has_printed = false;
            while let count @ 1.. = content.read(&mut chunk).map_err(anyhow::Error::from)? {
                write_bytes(&chunk[..count], &mut io::stdout())?;
                has_printed = true;
            }
            Ok(has_printed)
        };
        let (has_printed, is_whole) =
            self.ask_node(&["read", "--", path], print).map_err(anyhow::Error::from)?;
        if has_printed? && !is_whole {
            return Err(anyhow!("the run could not send all of {path}; try again").into());
        }
        Ok(is_whole)
    }

    fn fetch_stored(&self) -> Result<StoredFiles, CliError> {
        let name = &self.run.summary.name;
        if self.save.is_none() && !self.run.summary.state.is_over() {
            note(format_args!("run {name} has not ended, and these are the files that it has stored so far"));
        }
        if let Some(directory) = self.run.job["tidegate"]["slurm"]["chdir"].as_str()
            && directory.starts_with('/')
        {
            note(format_args!("its script works in place, so its files are in {}", one_line(directory)));
        }
        StoredFiles::fetch(self.client, &self.run, self.index, self.save)
    }

    /// Returns the error for a missing `path`, with the entries of the nearest directory that exists.
    fn explain_absence(&self, tree: &FolderTree, path: &str) -> CliError {
        let mut above = path.rmatch_indices('/').map(|(end, _)| &path[..end]).chain([""]);
        let files = above
            .find_map(|directory| list_tree(tree, directory, DirectoryDepth::OneLevel))
            .unwrap_or_default();
        let paths: Vec<&str> = files.iter().map(|file| file.path.as_str()).collect();
        let others = if paths.is_empty() { String::new() } else { format!("; it has {}", first_few(&paths)) };
        let save = self.save.map(|number| format!(" at save {number}")).unwrap_or_default();
        CliError::Usage(format!("run {} has no `{path}`{save}{others}", self.run.summary.name))
    }
}
