//! Records when commands were started and which log entry decided it. Each command writes a file named by its fencing
//! number, whose modification time is the start time. So the command needs no second process to read the clock. File
//! times have a resolution of 4 ms or better.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result, bail};

use crate::wait;

/// Interval between checks for new files.
const POLL: Duration = Duration::from_millis(10);
/// The lowest bits of a fencing number are the position within a log entry; the others are the entry's index.
const POSITION_BITS: u32 = 16;

/// The start of one command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartRecord {
    pub run: String,
    pub attempt: u32,
    /// Index of the log entry that decided the start.
    pub index: u64,
    pub at: SystemTime,
}

/// The recorded starts of a test's commands.
#[derive(Debug)]
pub struct StartRecords {
    folder: PathBuf,
    taken: Vec<StartRecord>,
}

impl StartRecords {
    /// Creates a folder to which commands write their records.
    pub fn new(folder: &Path) -> Result<StartRecords> {
        fs::create_dir(folder).with_context(|| format!("cannot create {}", folder.display()))?;
        Ok(StartRecords { folder: folder.to_owned(), taken: Vec::new() })
    }

    /// A shell command that first writes its record and then runs `body`.
    pub fn command(&self, body: &str) -> String {
        let folder = self.folder.display();
        format!("echo \"$TIDEGATE_RUN $TIDEGATE_ATTEMPT\" >> {folder}/$TIDEGATE_FENCE\n{body}\n")
    }

    /// Reads the records written since the last call.
    pub fn take(&mut self) -> Result<()> {
        for path in self.files_since(0)? {
            let stamps = read(&path)?;
            // An empty file was created but not written yet, so it is read next time.
            if !stamps.is_empty() {
                fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
                self.taken.extend(stamps);
            }
        }
        Ok(())
    }

    /// Waits for the first command that an entry after `index` has started. Ignores records that
    /// [`StartRecords::take`] has read.
    pub fn wait_for_first_after(&self, index: u64) -> Result<StartRecord> {
        wait::until_every(
            POLL,
            wait::DEADLINE,
            &format!("a command started by an entry after {index}"),
            || {
                let mut found = Vec::new();
                for path in self.files_since(index + 1)? {
                    found.extend(read(&path)?);
                }
                Ok(found.into_iter().min_by_key(|stamp| stamp.at))
            },
        )
    }

    /// Waits for any command whose record was not read by [`StartRecords::take`].
    pub fn wait_for_any(&self) -> Result<StartRecord> {
        self.wait_for_first_after(0)
    }

    /// All records that were read, by run.
    pub fn by_run(&self) -> BTreeMap<&str, Vec<&StartRecord>> {
        let mut runs: BTreeMap<&str, Vec<&StartRecord>> = BTreeMap::new();
        for stamp in &self.taken {
            runs.entry(&stamp.run).or_default().push(stamp);
        }
        runs
    }

    /// The files of commands started by this entry or a later one.
    fn files_since(&self, index: u64) -> Result<Vec<PathBuf>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.folder)? {
            let path = entry?.path();
            if parse_index(&path)? >= index {
                found.push(path);
            }
        }
        Ok(found)
    }
}

fn parse_index(path: &Path) -> Result<u64> {
    let fence = path.file_name().and_then(|name| name.to_str()).and_then(|name| name.parse::<u64>().ok());
    Ok(fence.with_context(|| format!("the file name {} is not a fencing number", path.display()))?
        >> POSITION_BITS)
}

/// Reads one record for each line. Several lines mean that an attempt was executed twice, which the caller checks.
fn read(path: &Path) -> Result<Vec<StartRecord>> {
    let doing = || format!("cannot read {}", path.display());
    let text = fs::read_to_string(path).with_context(doing)?;
    let at = fs::metadata(path).and_then(|metadata| metadata.modified()).with_context(doing)?;
    let index = parse_index(path)?;
    let stamp = |line: &str| {
        let Some((run, attempt)) = line.split_once(' ') else {
            bail!("invalid record in {}: {line:?}", path.display())
        };
        Ok(StartRecord { run: run.to_owned(), attempt: attempt.parse()?, index, at })
    };
    text.lines().map(stamp).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_records_are_attributed_to_the_log_entry_that_started_the_run() {
        let home = crate::TestHome::new().unwrap();
        let mut stamps = StartRecords::new(&home.path().join("stamps")).unwrap();
        let write = |index: u64, position: u64, text: &str| {
            fs::write(stamps.folder.join(((index << 16) | position).to_string()), text).unwrap();
        };
        write(5, 1, "one 1\n");
        write(7, 0, "two 3\n");
        write(9, 0, "");
        assert_eq!(stamps.wait_for_first_after(4).unwrap().run, "one");
        let later = stamps.wait_for_first_after(5).unwrap();
        assert_eq!((later.run.as_str(), later.attempt, later.index), ("two", 3, 7));
        stamps.take().unwrap();
        let runs = stamps.by_run();
        assert_eq!((runs.len(), runs["one"][0].index), (2, 5));
        assert_eq!(stamps.files_since(0).unwrap().len(), 1, "an empty file must not be taken");
    }
}
