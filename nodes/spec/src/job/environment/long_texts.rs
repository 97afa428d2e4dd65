//! The files of an environment that are too long to be part of a job. They are uploaded, and the job has their addresses.

use super::InlineEnvironment;
use crate::addresses::credentials::credentials;
use crate::addresses::data_path::DataPath;

/// A longer lock file or list of packages is uploaded, because the server limits the size of a job.
pub(super) const MAX_BYTES: usize = 32 << 10;
/// The same for each of the further files, of which there may be several.
const MAX_FURTHER_BYTES: usize = 4 << 10;

fn address(text: &str) -> Option<DataPath> {
    Some(DataPath::parse(text)).filter(|path| matches!(path, DataPath::Blob(_)))
}

impl InlineEnvironment {
    /// The texts that a client replaces by addresses. A further file with credentials stays in the job, where its secrets are found
    /// and its passwords hidden.
    pub fn long_texts(&mut self) -> impl Iterator<Item = &mut String> {
        let lock = self.project.iter_mut().map(|project| &mut project.lock);
        let further = self.files.values_mut();
        let further =
            further.filter(|text| text.len() > MAX_FURTHER_BYTES && credentials(text).next().is_none());
        lock.filter(|lock| lock.len() > MAX_BYTES).chain(further)
    }

    /// The addresses that stand for texts, each with its key in the environment.
    pub fn addresses(&self) -> impl Iterator<Item = (String, DataPath)> {
        let lock = self.project.iter().map(|project| ("project.lock".to_owned(), &project.lock));
        let further = self.files.iter().map(|(name, text)| (format!("files.{name}"), text));
        lock.chain(further).filter_map(|(key, text)| Some((key, address(text)?)))
    }

    /// The same addresses, for a node to replace by their texts.
    pub fn addresses_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let lock = self.project.iter_mut().map(|project| &mut project.lock);
        lock.chain(self.files.values_mut()).filter(|text| address(text).is_some())
    }
}
