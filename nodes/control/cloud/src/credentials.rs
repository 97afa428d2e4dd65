//! Reads credentials from a file, a profile or a program, and caches them. No error message contains their text.

use crate::cloud::{CloudResult, refused};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{env, fs};
use tidegate_os::{command, env_vars};

/// How long credentials are cached. AWS and Azure both hand out temporary credentials that are valid for at least five
/// more minutes.
const KEPT: Duration = Duration::from_secs(240);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_BYTES: u64 = 1 << 20;

/// A cached value that is fetched again when it has expired. Concurrent callers wait for that fetch.
pub(crate) struct Expiring<T> {
    value: Mutex<Option<(Instant, T)>>,
    kept: Duration,
}

impl<T: Clone> Expiring<T> {
    pub(crate) fn new(kept: Duration) -> Expiring<T> {
        Expiring { value: Mutex::new(None), kept }
    }

    pub(crate) fn for_credentials() -> Expiring<T> {
        Expiring::new(KEPT)
    }

    pub(crate) fn get(&self, fetch: impl FnOnce() -> CloudResult<T>) -> CloudResult<T> {
        let mut value = self.value.lock().unwrap_or_else(PoisonError::into_inner);
        match &*value {
            Some((at, known)) if at.elapsed() < self.kept => Ok(known.clone()),
            _ => Ok(value.insert((Instant::now(), fetch()?)).1.clone()),
        }
    }

    /// Replaces the cached value. With `None`, the next call of `get` fetches it.
    pub(crate) fn set(&self, value: Option<T>) {
        *self.value.lock().unwrap_or_else(PoisonError::into_inner) =
            value.map(|value| (Instant::now(), value));
    }
}

/// Reads a file of at most 1 MiB.
pub(crate) fn read_small(path: &Path) -> CloudResult<String> {
    let unreadable = |error| refused(format!("cannot read {}: {error}", path.display()));
    if fs::metadata(path).map_err(unreadable)?.len() > MAX_BYTES {
        return Err(refused(format!("{} has more than {MAX_BYTES} bytes", path.display())));
    }
    fs::File::open(path).and_then(tidegate_os::text::read).map_err(unreadable)
}

pub(crate) fn from_file(path: &Path) -> CloudResult<Value> {
    let text = read_small(path)?;
    check_private(path)?;
    serde_json::from_str(&text).map_err(|_| refused(format!("{} holds no JSON", path.display())))
}

pub(crate) fn check_private(path: &Path) -> CloudResult<()> {
    let shown = path.display();
    if fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o007 != 0) {
        return Err(refused(format!(
            "every user of the machine can read the keys in {shown}; run `chmod 600 {}`",
            tidegate_scheduler::action::quoted_path(path)
        )));
    }
    Ok(())
}

pub(crate) fn from_command(args: &[String]) -> CloudResult<Value> {
    let (program, arguments) =
        args.split_first().ok_or_else(|| refused("`credentials.command` names no program"))?;
    run_for_json(Command::new(program).args(arguments))
}

pub(crate) fn run_for_json(command: &mut Command) -> CloudResult<Value> {
    let output = command::run_with_timeout(command, COMMAND_TIMEOUT);
    let program = command.get_program().display();
    let output =
        output.map_err(|error| refused(format!("cannot get credentials from {program}: {error}")))?;
    let printed = output.text.filter(|_| output.succeeded).and_then(|text| serde_json::from_str(&text).ok());
    printed.ok_or_else(|| {
        refused(format!("{program} failed or printed no JSON; run it as the controller's user to see why"))
    })
}

/// Reads the keys of the profile `name` of the AWS command line, and returns them in the JSON format of
/// `credential_process`.
pub(crate) fn from_profile(name: &str) -> CloudResult<Value> {
    let home = PathBuf::from(env::var_os(env_vars::HOME).unwrap_or_default()).join(".aws");
    let file = |variable, default| env::var_os(variable).map_or_else(|| home.join(default), PathBuf::from);
    let files = [
        file(env_vars::AWS_CONFIG_FILE, "config"),
        file(env_vars::AWS_SHARED_CREDENTIALS_FILE, "credentials"),
    ];
    let mut keys = BTreeMap::new();
    for path in files.iter().filter(|path| path.exists()) {
        keys.extend(section(&read_small(path)?, name));
    }
    match (keys.get("aws_access_key_id"), keys.get("credential_process")) {
        (Some(id), _) if !keys.contains_key("role_arn") => Ok(json!({
            "AccessKeyId": id, "SecretAccessKey": keys.get("aws_secret_access_key"), "SessionToken": keys.get("aws_session_token"),
        })),
        (None, Some(line)) => from_command(&["sh".into(), "-c".into(), line.clone()]),
        _ => Err(refused(format!(
            "profile {name} has no keys of its own in {}; for a role or SSO, write credentials.command = \
             [\"aws\", \"configure\", \"export-credentials\", \"--profile\", \"{name}\"]",
            files[1].display()
        ))),
    }
}

/// Returns the keys and values in the section `[NAME]` or `[profile NAME]` of `file`.
fn section(file: &str, name: &str) -> Vec<(String, String)> {
    let is_heading = |line: &&str| line.starts_with('[');
    let is_ours = |line: &&str| {
        is_heading(line) && line.trim_matches(['[', ']']).trim_start_matches("profile ").trim() == name
    };
    let lines = file
        .lines()
        .map(str::trim)
        .skip_while(|line| !is_ours(line))
        .skip(1)
        .take_while(|line| !is_heading(line));
    lines
        .filter_map(|line| line.split_once('='))
        .map(|(key, value)| (key.trim().to_lowercase(), value.trim().to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_profile_ends_at_the_next_section_header() {
        let file = "[default]\r\nregion = a\r\n[profile lab]\r\nAWS_ACCESS_KEY_ID = x=y\r\n\r\n[lab2]\r\nregion=b\r\n";
        assert_eq!(section(file, "lab"), [("aws_access_key_id".to_owned(), "x=y".to_owned())]);
        assert_eq!(section(file, "none"), []);
    }

    #[test]
    fn world_readable_keys_are_rejected_without_being_printed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "hunter2").unwrap();
        assert!(!from_file(file.path()).unwrap_err().message.contains("hunter2"));
        fs::set_permissions(file.path(), fs::Permissions::from_mode(0o644)).unwrap();
        assert!(from_file(file.path()).unwrap_err().message.contains("chmod 600"));
    }
}
