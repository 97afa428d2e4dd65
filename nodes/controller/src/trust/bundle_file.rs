//! The file of a join bundle. It is created before the cluster adds the controller, because a bundle that cannot be written
//! would be lost, and the new controller could not join.

use crate::trust::bundle::{BundleError, JoinBundle, file};
use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// A new file for a join bundle, readable only by its owner. The file is removed if this value is dropped before a
/// bundle has been written.
#[derive(Debug)]
pub struct BundleFile {
    path: PathBuf,
    file: File,
    written: bool,
}

impl BundleFile {
    /// Creates the file at `path`. Fails if the file already exists, and leaves it unchanged.
    pub fn make(path: &Path) -> Result<BundleFile, BundleError> {
        let made = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
        let made = made.map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => BundleError::Exists { path: path.to_owned() },
            _ => file("make", path)(error),
        });
        Ok(BundleFile { path: path.to_owned(), file: made?, written: false })
    }

    /// Writes the bundle, and returns once it is durable.
    pub fn write(mut self, bundle: &JoinBundle) -> Result<(), BundleError> {
        let unreadable = |reason: String| BundleError::Unreadable { path: self.path.clone(), reason };
        let text = toml::to_string(bundle).map_err(|error| unreadable(error.to_string()))?;
        let written = self.file.write_all(text.as_bytes()).and_then(|()| self.file.sync_all());
        written.map_err(file("write", &self.path))?;
        self.written = true;
        Ok(())
    }
}

impl JoinBundle {
    /// Writes the bundle to a new file that only its owner can read. Fails if the file already exists, and leaves it
    /// unchanged.
    pub fn save(&self, path: &Path) -> Result<(), BundleError> {
        BundleFile::make(path)?.write(self)
    }
}

impl Drop for BundleFile {
    fn drop(&mut self) {
        if !self.written
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove the unused file for a join bundle");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership;
    use crate::trust::bundle::create_cluster;

    #[test]
    fn a_bundle_is_installed_only_into_an_empty_folder() {
        let temp = tempfile::tempdir().unwrap();
        let bundles = create_cluster("sea", &["127.0.0.1:1".to_owned(), "127.0.0.1:2".to_owned()]).unwrap();
        assert_eq!(bundles[1].founders, [1, 2]);
        let path = temp.path().join("c2.join");
        bundles[1].save(&path).unwrap();
        let again = JoinBundle::load(&path).unwrap();
        assert!(again == bundles[1]);
        let data = temp.path().join("c2");
        again.install(&data).unwrap();
        let of = membership::read(&data).unwrap().unwrap();
        assert_eq!((of.id, of.founders.as_slice(), of.cluster.as_str()), (2, [1, 2].as_slice(), "sea"));
        assert_eq!(membership::read_peers(&data).unwrap(), bundles[1].peers);
        assert!(matches!(bundles[0].install(&data), Err(BundleError::Taken { of, .. }) if of.id == 2));
        assert!(
            matches!(bundles[0].save(&path), Err(BundleError::Exists { .. })),
            "an existing file is not overwritten"
        );
        let new = temp.path().join("c9.join");
        let taken = BundleFile::make(&new).unwrap();
        assert!(new.exists() && BundleFile::make(&new).is_err());
        drop(taken);
        assert!(!new.exists(), "an unused file is removed");
    }
}
