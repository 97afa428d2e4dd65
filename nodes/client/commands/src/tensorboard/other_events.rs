//! Copies the records other than scalars from a run's event files: from inside the run while it runs, and from its
//! outputs afterwards.

use super::{POLL_INTERVAL, append};
use anyhow::{Context as _, anyhow};
use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::thread;
use tidegate_api::{ExecStart, RunState};
use tidegate_client::{BlobDownload, Client};
use tidegate_console::error::CliError;
use tidegate_console::exec::{CommandStreams, EnteredRun, LocalSignals, exec};
use tidegate_console::output::note;
use tidegate_os::env_vars::TIDEGATE_NOTICE_FILE;
use tidegate_store::event_files::{EventFile, find_event_files, is_event_file, read_record};
use tidegate_store::{FolderTree, MAX_TREE_BYTES};

/// The maximum length of the JSON line that precedes a record, in bytes.
const LINE_BYTES: u64 = 16 << 10;
/// What precedes the names of the files in named outputs.
const NAMED: &str = "../named";

/// Streams the non-scalar records of a run's event files to `out`. Executes inside the run until it is terminated. Each
/// record is preceded by a line of JSON with its file and its offset in that file.
pub fn send_events(mut out: impl Write) -> io::Result<()> {
    let mut files = HashMap::new();
    let notice = PathBuf::from(std::env::var_os(TIDEGATE_NOTICE_FILE).unwrap_or_default());
    let named = notice.with_file_name("named");
    loop {
        for path in find_event_files(vec![".".into(), named.clone(), "../checkpoint".into()]) {
            // The copy from the stored outputs continues under the same name.
            let name = path.strip_prefix(&named).map_or(path.clone(), |inside| Path::new(NAMED).join(inside));
            let file = files.entry(path.clone()).or_insert(EventFile { path, offset: 0 });
            // Ignore read errors: a corrupt event file is reported in the run's notes.
            while let Some(records) = file.read_on().ok().filter(|records| !records.is_empty()) {
                for (offset, bytes) in
                    records.into_iter().filter_map(|(offset, record)| Some((offset, record.other?)))
                {
                    writeln!(out, "{}", serde_json::json!([name.to_string_lossy(), offset]))?;
                    out.write_all(&bytes)?;
                }
            }
        }
        out.flush()?;
        thread::sleep(POLL_INTERVAL);
    }
}

pub(super) struct OtherEvents {
    client: Client,
    name: String,
    folder: PathBuf,
    /// For each file, the offset after the last record that was copied.
    copied: HashMap<PathBuf, u64>,
    may_enter: bool,
}

impl OtherEvents {
    pub(super) fn new(client: &Client, name: &str, folder: &Path) -> Self {
        let client = client.clone();
        let name = name.to_owned();
        let folder = folder.to_owned();
        Self { client, name, folder, copied: HashMap::new(), may_enter: true }
    }

    /// Copies new records, blocking for as long as an attempt runs. Returns `true` once no more records can appear.
    pub(super) fn update(&mut self) -> Result<bool, CliError> {
        let state = self.client.run_status(&self.name)?.state;
        if state.is_over() {
            return self.copy_outputs().map(|()| true);
        }
        if state == RunState::Running && self.may_enter {
            match self.copy_live() {
                Err(CliError::Refused(problem)) if problem.status == 403 => {
                    note(format_args!(
                        "images and histograms of {} appear once it has ended: {problem}",
                        self.name
                    ));
                    self.may_enter = false;
                }
                copied => copied?,
            }
        }
        Ok(false)
    }

    fn copy_live(&mut self) -> Result<(), CliError> {
        let (reader, writer) = io::pipe().map_err(anyhow::Error::from)?;
        let client = self.client.clone();
        let name = self.name.clone();
        let sending = thread::spawn(move || {
            let start = ExecStart {
                command: vec!["inside".to_owned(), "events".to_owned()],
                tidegate: true,
                terminal: None,
            };
            let streams = CommandStreams {
                input: Box::new(io::empty()),
                stdout: Box::new(writer),
                stderr: Box::new(io::sink()),
                // Do not report the end of the command, which stops with each attempt and is restarted in the next.
                reports_end: false,
            };
            exec(&client, &EnteredRun { name: &name, element: None }, start, streams, LocalSignals::Default)
        });
        let mut reader = BufReader::new(reader);
        let mut line = String::new();
        while reader.by_ref().take(LINE_BYTES).read_line(&mut line).map_err(anyhow::Error::from)? > 0 {
            let (path, offset): (PathBuf, u64) =
                serde_json::from_str(&std::mem::take(&mut line)).context("the run sends no events")?;
            self.copy_record(&path, offset, &mut reader)?;
        }
        sending.join().map_err(|_| anyhow!("the thread that reads the run has panicked"))??;
        Ok(())
    }

    fn copy_outputs(&mut self) -> Result<(), CliError> {
        let outputs = self.client.outputs(&self.name, None)?;
        let is_in_store = outputs.workdir.is_some_and(|view| view.record.is_some());
        for output in outputs.items {
            let client = self.client.clone();
            let mut bytes = Vec::new();
            let list = BlobDownload::open(&client, &output.tree.parse().map_err(anyhow::Error::from)?, 0)?;
            list.take(MAX_TREE_BYTES as u64).read_to_end(&mut bytes).map_err(anyhow::Error::from)?;
            let tree = FolderTree::decode(&bytes).with_context(|| format!("output {}", output.name))?;
            let base = if output.name == "default" {
                PathBuf::from(".")
            } else {
                Path::new(NAMED).join(&output.name)
            };
            for (path, digest, _) in tree.files().filter(|(path, ..)| is_event_file(path.as_ref())) {
                if is_in_store && output.name == "default" {
                    // Resolving the address copies the file from the datastore to the server.
                    client.data_files(
                        &format!("azureml://jobs/{}/outputs/default/paths/{path}", self.name),
                        false,
                        1,
                    )?;
                }
                let path = base.join(path);
                let mut offset = self.copied.get(&path).copied().unwrap_or(0);
                let mut file = BufReader::new(BlobDownload::open(&client, &digest, offset)?);
                while let Some(next) =
                    self.copy_record(&path, offset, &mut file).with_context(|| path.display().to_string())?
                {
                    offset = next;
                }
            }
        }
        Ok(())
    }

    /// Reads the record at `offset` of `path` from `from`, and copies it unless it holds only scalars or was copied
    /// before. Returns the offset of the next record, or `None` at the end.
    fn copy_record(&mut self, path: &Path, offset: u64, from: &mut impl Read) -> anyhow::Result<Option<u64>> {
        let Some(record) = read_record(from)? else { return Ok(None) };
        let copied = self.copied.entry(path.to_owned()).or_default();
        if let Some(bytes) = record.other.filter(|_| offset >= *copied) {
            let shown = format!("{}/{}", self.name, path.parent().unwrap_or(path).display());
            append(&self.folder, shown.as_ref(), &bytes)?;
            *copied = offset + record.len;
        }
        Ok(Some(offset + record.len))
    }
}
