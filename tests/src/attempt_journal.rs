//! Proves that no two attempts of an element overlap, on whichever machines they run: each writes to a file that all
//! machines share, and locks it as long as one of its processes lives.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};

/// A shared folder with one file for each element.
#[derive(Debug, Clone)]
pub struct AttemptJournal {
    folder: PathBuf,
    /// The path of the same folder on the machines that run the attempts.
    seen_at: PathBuf,
}

/// An attempt, as recorded by the lines that it wrote to the journal.
#[derive(Debug, Clone, PartialEq)]
pub struct JournaledAttempt {
    pub attempt: u32,
    /// The host name of its machine.
    pub machine: String,
    /// Seconds since this machine has booted, by a clock that never jumps.
    pub started_at: f64,
    /// When it reached its last line; `None` if it was stopped before, or still runs.
    pub ended: Option<f64>,
}

/// The lines of one element, in the order in which they were written.
#[derive(Debug, Default)]
struct ElementJournal {
    attempts: Vec<JournaledAttempt>,
    wrong: Vec<String>,
}

impl AttemptJournal {
    /// Creates the folder `folder`, which the attempts see at `seen_at`.
    pub fn new(folder: &Path, seen_at: &Path) -> Result<AttemptJournal> {
        fs::create_dir(folder).with_context(|| format!("cannot create {}", folder.display()))?;
        // The directory must be world-writable, because agents and their runs use a different Unix user.
        fs::set_permissions(folder, fs::Permissions::from_mode(0o777))?;
        Ok(AttemptJournal { folder: folder.to_owned(), seen_at: seen_at.to_owned() })
    }

    /// A shell command that notes its begin and its end around `body`. The body must not end the shell. To wait in it for
    /// [`AttemptJournal::release`], use [`AttemptJournal::until_released`].
    pub fn command(&self, body: &str) -> String {
        let folder = self.seen_at.display();
        format!(
            r#"mask=$(umask)
umask 0 # The next attempt may be of another user.
exec 9>>"{folder}/$TIDEGATE_RUN.${{TIDEGATE_ARRAY_INDEX:-${{AZUREML_CR_NODE_RANK:-0}}}}"
umask "$mask"
note() {{
  read -r up _ </proc/uptime
  echo "$1 $TIDEGATE_ATTEMPT $(hostname) $up" >&9
}}
flock --nonblock 9 || note overlap
note begin
{}
note end
"#,
            body.trim()
        )
    }

    /// Shell commands that last until `name` is released.
    pub fn until_released(&self, name: &str) -> String {
        format!("while [ ! -e '{}/released-{name}' ]; do sleep 0.1; done", self.seen_at.display())
    }

    /// Unblocks the commands that wait for `name`.
    pub fn release(&self, name: &str) -> Result<()> {
        Ok(fs::write(self.folder.join(format!("released-{name}")), "")?)
    }

    /// The attempts of an element so far, in the order of their begin.
    pub fn attempts(&self, run: &str, element: u32) -> Result<Vec<JournaledAttempt>> {
        let path = self.folder.join(format!("{run}.{element}"));
        match fs::read_to_string(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
            text => Ok(ElementJournal::read(&text?)?.attempts),
        }
    }

    /// Everything that shows that two attempts of an element overlapped, or that one began twice.
    pub fn problems(&self) -> Result<Vec<String>> {
        let mut wrong = Vec::new();
        for entry in fs::read_dir(&self.folder)? {
            let path = entry?.path();
            let element = path.file_name().unwrap_or_default().display().to_string();
            if element.starts_with("released-") {
                continue;
            }
            let journal =
                ElementJournal::read(&fs::read_to_string(&path)?).with_context(|| element.clone())?;
            wrong.extend(journal.wrong.into_iter().map(|what| format!("{element}: {what}")));
        }
        Ok(wrong)
    }
}

impl ElementJournal {
    fn read(text: &str) -> Result<ElementJournal> {
        let mut journal = ElementJournal::default();
        let mut numbers: BTreeMap<u32, usize> = BTreeMap::new();
        // The last line is skipped if it has no newline, because an attempt may still be writing it.
        for line in text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            let fields: Vec<&str> = line.split(' ').collect();
            let [keyword, number, machine, time] = fields[..] else {
                anyhow::bail!("unexpected line {line:?}")
            };
            let (attempt, time): (u32, f64) = (number.parse()?, time.parse()?);
            match (keyword, journal.attempts.last_mut()) {
                ("overlap", _) => {
                    journal.wrong.push(format!("another attempt was alive when this one began: {line}"));
                }
                ("begin", _) => {
                    *numbers.entry(attempt).or_default() += 1;
                    let machine = machine.to_owned();
                    journal.attempts.push(JournaledAttempt {
                        attempt,
                        machine,
                        started_at: time,
                        ended: None,
                    });
                }
                ("end", Some(last)) if last.attempt == attempt && last.ended.is_none() => {
                    last.ended = Some(time);
                }
                _ => journal.wrong.push(format!("written after a later attempt began: {line}")),
            }
        }
        let repeated = numbers.into_iter().filter(|(_, times)| *times > 1);
        journal
            .wrong
            .extend(repeated.map(|(attempt, times)| format!("attempt {attempt} began {times} times")));
        Ok(journal)
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};

    use super::*;
    use crate::wait;

    fn attempt(journal: &AttemptJournal, number: u32, body: &str) -> Result<Child> {
        let mut shell = Command::new("sh");
        shell.args(["-c", &journal.command(body)]);
        shell.env("TIDEGATE_RUN", "r").env("TIDEGATE_ATTEMPT", number.to_string());
        Ok(shell.env_remove("TIDEGATE_ARRAY_INDEX").env_remove("AZUREML_CR_NODE_RANK").spawn()?)
    }

    #[test]
    fn the_journal_accepts_sequential_attempts_and_detects_overlapping_ones() -> Result<()> {
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("journal");
        let journal = AttemptJournal::new(&path, &path)?;
        assert!(attempt(&journal, 1, "true")?.wait()?.success());
        let lasting = journal.until_released("all");
        let mut killed = attempt(&journal, 2, &lasting)?;
        wait::until("the second attempt", || Ok((journal.attempts("r", 0)?.len() == 2).then_some(())))?;
        killed.kill()?;
        killed.wait()?;
        // The killed attempt's `sleep` may live a moment longer, and until it exits the attempt counts as running.
        wait::until("its processes to end", || {
            let free = Command::new("flock").arg("--nonblock").arg(path.join("r.0")).arg("true").status()?;
            Ok(free.success().then_some(()))
        })?;
        let mut third = attempt(&journal, 3, &lasting)?;
        wait::until("the third attempt", || Ok((journal.attempts("r", 0)?.len() == 3).then_some(())))?;
        assert_eq!(journal.problems()?, Vec::<String>::new());
        let seen = journal.attempts("r", 0)?;
        assert!(seen[0].ended.is_some() && seen[1].ended.is_none(), "{seen:?}");
        assert!(
            seen[0].started_at <= seen[1].started_at && seen[1].started_at <= seen[2].started_at,
            "{seen:?}"
        );

        assert!(attempt(&journal, 4, "true")?.wait()?.success());
        journal.release("all")?;
        assert!(third.wait()?.success());
        let problems = journal.problems()?;
        assert!(problems.iter().any(|what| what.contains("overlap 4")), "{problems:?}");
        assert!(problems.iter().any(|what| what.contains("end 3")), "{problems:?}");
        Ok(())
    }
}
