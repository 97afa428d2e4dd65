//! Searches for a secret in every form in which it could be stored or shown.

use std::{
    env, fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result};

/// A value that occurs nowhere by chance.
pub(super) struct UniqueSecret {
    value: String,
    /// The value as it is, in Base64 and in hexadecimal digits.
    forms: Vec<String>,
}

impl UniqueSecret {
    pub(super) fn random() -> UniqueSecret {
        let value = format!("{:032x}", rand::random::<u128>());
        let digits: String = value.bytes().map(|byte| format!("{byte:02x}")).collect();
        // Base64 encodes groups of three bytes, so inside a longer text the value has three possible encodings.
        let forms = (0..3).map(|skipped| base64(&value.as_bytes()[skipped..]));
        let forms = forms.chain([value.clone(), digits.to_uppercase(), digits]).collect();
        UniqueSecret { value, forms }
    }

    pub(super) fn value(&self) -> &str {
        &self.value
    }

    pub(super) fn is_in(&self, text: &str) -> bool {
        self.forms.iter().any(|form| text.contains(form))
    }

    /// The files that contain the secret, among these and those in these folders.
    pub(super) fn files(&self, places: &[&Path]) -> Result<Vec<String>> {
        let mut grep = Command::new("grep")
            .args(["--recursive", "--files-with-matches", "--text", "--fixed-strings", "--no-messages"])
            .args(["--devices=skip", "--file=-", "--"])
            .args(places)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start grep")?;
        // The patterns go to standard input, because as arguments they would put the secret into a command line.
        let mut forms = grep.stdin.take().context("standard input is piped")?;
        forms.write_all(self.forms.join("\n").as_bytes())?;
        drop(forms);
        // grep's exit code is ignored, because files can disappear during the search.
        let found = grep.wait_with_output()?.stdout;
        Ok(String::from_utf8_lossy(&found).lines().map(str::to_owned).collect())
    }

    /// The command lines of all processes that contain the secret.
    pub(super) fn command_lines(&self) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for entry in fs::read_dir("/proc")? {
            // Read errors are ignored: not every entry is a process, and processes may exit during the scan.
            let line = fs::read(entry?.path().join("cmdline")).unwrap_or_default();
            found.push(String::from_utf8_lossy(&line).replace('\0', " "));
        }
        found.retain(|line| self.is_in(line));
        Ok(found)
    }
}

/// Files outside the folders of single users that any user can read, and that are newer than `start`.
pub(super) fn public_files(start: &Path) -> Result<Vec<PathBuf>> {
    let found = Command::new("find")
        .args([env::temp_dir().as_path(), Path::new("/var/tmp"), Path::new("/dev/shm")])
        .args(["-xdev", "-type", "d", "!", "-perm", "-o=x", "-prune"])
        .args(["-o", "-type", "f", "-perm", "-o=r", "-newer"])
        .arg(start)
        .arg("-print")
        .stderr(Stdio::null())
        .output()
        .context("cannot start find")?;
    Ok(String::from_utf8_lossy(&found.stdout).lines().map(PathBuf::from).collect())
}

/// The complete groups of Base64, without padding.
fn base64(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let (groups, _) = bytes.as_chunks::<3>();
    let digits = groups.iter().flat_map(|[a, b, c]| {
        let bits = u32::from_be_bytes([0, *a, *b, *c]);
        [18, 12, 6, 0].map(|shift| char::from(DIGITS[(bits >> shift) as usize % 64]))
    });
    digits.collect()
}
