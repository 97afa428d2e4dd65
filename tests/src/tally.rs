//! Counts executions independently of the cluster: the commands themselves write files.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Result, bail};

/// The folder to which commands write.
#[derive(Debug, Clone)]
pub struct ExecutionTally(PathBuf);

/// The recorded executions of one element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Executions {
    /// Numbers of the attempts that started, in order.
    pub started: Vec<u32>,
    /// Numbers of the attempts that reached their last line, in order.
    pub ended: Vec<u32>,
}

impl ExecutionTally {
    /// Creates the folder.
    pub fn new(folder: &Path) -> Result<ExecutionTally> {
        fs::create_dir(folder)?;
        Ok(ExecutionTally(folder.to_owned()))
    }

    /// The folder. Pass it to commands in the variable `TALLY`.
    pub fn folder(&self) -> &Path {
        &self.0
    }

    /// A command that writes a line before and after `body`. The body must not end the shell.
    pub fn counted(body: &str) -> String {
        let line = |keyword: &str| {
            format!(r#"echo "{keyword} $TIDEGATE_RUN ${{TIDEGATE_ARRAY_INDEX:-0}} $TIDEGATE_ATTEMPT" >> $f"#)
        };
        let file = "f=$TALLY/$TIDEGATE_RUN.${TIDEGATE_ARRAY_INDEX:-0}";
        format!("{file}\n{}\n{}\n{}\n", line("start"), body.trim(), line("end"))
    }

    /// Creates the file `$TALLY/release`, for which long-running commands wait.
    pub fn release(&self) -> Result<()> {
        Ok(fs::write(self.0.join("release"), "")?)
    }

    /// Number of commands that have started but not ended, of runs whose names begin with `names`.
    pub fn at_work(&self, names: &str) -> Result<usize> {
        let mut count = 0;
        for entry in fs::read_dir(&self.0)? {
            let path = entry?.path();
            let counts = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(names));
            let lines = if counts { fs::read_to_string(&path)?.lines().count() } else { 0 };
            // Each execution writes two lines, so an odd number means that one has not ended.
            count += lines % 2;
        }
        Ok(count)
    }

    /// The executions of an element so far.
    pub fn of(&self, run: &str, element: u32) -> Result<Executions> {
        let text = match fs::read_to_string(self.0.join(format!("{run}.{element}"))) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            text => text?,
        };
        let mut found = Executions { started: Vec::new(), ended: Vec::new() };
        for line in text.lines() {
            let fields: Vec<&str> = line.split(' ').collect();
            let [keyword, of, number, attempt] = fields[..] else {
                bail!("unexpected line in {run}.{element}: {line:?}")
            };
            if of != run || number.parse() != Ok(element) {
                bail!("unexpected line in {run}.{element}: {line:?}");
            }
            match keyword {
                "start" => found.started.push(attempt.parse()?),
                "end" => found.ended.push(attempt.parse()?),
                _ => bail!("unexpected line in {run}.{element}: {line:?}"),
            }
        }
        Ok(found)
    }
}
