//! `tidegate run cp` copies files and folders into a run, or out of it.

use anyhow::Context as _;
use clap::Args;
use std::io::{self, PipeReader, PipeWriter};
use std::path::{Path, PathBuf};
use std::thread;
use tidegate_api::ExecStart;
use tidegate_client::Client;
use tidegate_console::copy::{pack, unpack};
use tidegate_console::error::CliError;
use tidegate_console::exec::{CommandStreams, EnteredRun, LocalSignals, PartOptions, exec};
use tidegate_console::output::OutputFormat;
use tidegate_console::run_names::{NameUse, resolve_name};

#[derive(Debug, Args)]
pub(crate) struct RunCopyArgs {
    /// File or directory to copy; use NAME:PATH for one in a run
    source: String,
    /// Destination; use NAME:PATH for one in a run
    target: String,
    /// Ignored, for users of `cp -r`: directories are always copied recursively
    #[arg(short, long, hide = true)]
    recursive: bool,
    #[command(flatten)]
    part: PartOptions,
}

impl RunCopyArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        format.require_text("nothing is printed; leave this option out")?;
        let whole = |name: &str, purpose| {
            let mut name = name.to_owned();
            resolve_name(client, &mut name, purpose).map(|()| name)
        };
        match (in_run(&self.source), in_run(&self.target)) {
            (Some((name, path)), None) => {
                let name = whole(name, NameUse::Read)?;
                download(client, &self.part.of(client, &name)?, path, self.target.as_ref())
            }
            (None, Some((name, path))) => {
                let name = whole(name, NameUse::Change)?;
                upload(client, &self.part.of(client, &name)?, self.source.as_ref(), path)
            }
            _ => Err(CliError::Usage(
                "one of the two paths must be in a run: write it as NAME:PATH, and a local path with a colon as ./PATH"
                    .to_owned(),
            )),
        }
    }
}

/// Splits `NAME:PATH` into a run's name and a path. Returns `None` for a local path. Names contain no `/`, so `./a:b`
/// is a local path.
fn in_run(path: &str) -> Option<(&str, &str)> {
    let is_on_drive = cfg!(windows) && Path::new(path).is_absolute();
    path.split_once(':').filter(|(name, _)| !name.is_empty() && !name.contains('/') && !is_on_drive)
}

fn download(client: &Client, run: &EnteredRun<'_>, path: &str, target: &Path) -> Result<(), CliError> {
    let name = Path::new(path).file_name().map_or_else(|| PathBuf::from(run.name), PathBuf::from);
    let (reader, writer) = io::pipe().map_err(anyhow::Error::from)?;
    let to = target.to_owned();
    let writing = thread::spawn(move || unpack(reader, &to, &name));
    let packed =
        exec(client, run, inside("pack", &[path]), streams(None, Some(writer)), LocalSignals::Default);
    let written = writing.join().unwrap_or_else(|_| Err(io::Error::other("the copying thread has panicked")));
    match packed {
        Ok(0) => {}
        // The copy is incomplete, and the run has already printed the reason.
        Ok(_) => return Err(incomplete("the run could not send all of it")),
        // The pipe was closed on this side, so the local write error below is the real cause.
        Err(CliError::OutputClosed) => {}
        Err(error) => return Err(error),
    }
    Ok(written.with_context(|| format!("cannot write {}", target.display()))?)
}

fn upload(client: &Client, run: &EnteredRun<'_>, source: &Path, path: &str) -> Result<(), CliError> {
    let reading = || format!("cannot read {}", source.display());
    let source = source.canonicalize().with_context(reading)?;
    let name = source.file_name().unwrap_or_default().to_str().context("the name is not UTF-8; rename it")?;
    let (reader, writer) = io::pipe().map_err(anyhow::Error::from)?;
    let from = source.clone();
    let packing = thread::spawn(move || pack(&from, writer));
    let to = if path.is_empty() { "." } else { path };
    let unpacked =
        exec(client, run, inside("unpack", &[to, name]), streams(Some(reader), None), LocalSignals::Default);
    if unpacked? != 0 {
        return Err(incomplete("the run could not take all of it"));
    }
    let packed = packing.join().unwrap_or_else(|_| Err(io::Error::other("the copying thread has panicked")));
    Ok(packed.with_context(reading)?)
}

fn incomplete(why: &str) -> CliError {
    anyhow::anyhow!("the copy is not complete: {why}").into()
}

/// Builds the command `tidegate inside VERB`, which packs or unpacks the files in the run.
fn inside(verb: &str, paths: &[&str]) -> ExecStart {
    let command =
        ["inside", verb, "--"].into_iter().chain(paths.iter().copied()).map(str::to_owned).collect();
    ExecStart { command, tidegate: true, terminal: None }
}

fn streams(input: Option<PipeReader>, stdout: Option<PipeWriter>) -> CommandStreams {
    CommandStreams {
        input: input.map_or_else(|| Box::new(io::empty()) as _, |input| Box::new(input) as _),
        stdout: stdout.map_or_else(|| Box::new(io::stdout()) as _, |stdout| Box::new(stdout) as _),
        stderr: Box::new(io::stderr()),
        reports_end: true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_distinguishes_run_paths_from_local_paths() {
        assert_eq!(in_run("train:outputs/a"), Some(("train", "outputs/a")));
        assert_eq!(in_run("train:"), Some(("train", "")));
        for local in ["a", "./a:b", "/a:b", ":a"] {
            assert_eq!(in_run(local), None, "{local}");
        }
    }

    #[test]
    fn a_file_name_may_begin_with_a_hyphen() {
        assert_eq!(inside("pack", &["-x"]).command, ["inside", "pack", "--", "-x"]);
    }
}
