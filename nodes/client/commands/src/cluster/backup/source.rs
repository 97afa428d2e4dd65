//! Opens a backup in a directory or a datastore without a cluster, and creates and reads the files of its keys.

use crate::edition::Edition;
use anyhow::Context as _;
use clap::Args;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_os::atomic_file::PRIVATE;
use tidegate_os::permissions::open_with_mode;
use tidegate_spec::{DataAddress, DatastoreSpec, RemotePath};
use tidegate_store::{BackupFolder, BackupKey, BackupMedium, StoredBackup};
use tidegate_types::asset::AssetKind;

const MAX_SECRET_BYTES: u64 = 64 << 10;

#[derive(Debug, Args)]
pub struct BackupSourceArgs {
    /// Use this generation instead of the newest
    #[arg(long, value_name = "N")]
    pub generation: Option<u64>,
    /// File with the key of an encrypted backup
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// File that defines the backup's datastore, as for `datastore apply`
    #[arg(long, value_name = "FILE")]
    datastore: Option<PathBuf>,
    /// File with the value of a secret that the datastore's definition names; repeatable
    #[arg(long, value_name = "NAME=FILE", requires = "datastore")]
    secret: Vec<String>,
}

impl BackupSourceArgs {
    pub fn open(&self, source: &Path, edition: &dyn Edition) -> Result<StoredBackup, CliError> {
        let key = self.key.as_deref().map(read_key).transpose()?;
        let address = source.to_string_lossy();
        let medium: Box<dyn BackupMedium> = match (DataAddress::parse(&address), &self.datastore) {
            (Some(DataAddress::Datastore { path, .. }), Some(file)) => {
                self.open_datastore(&address, &path, file, edition)?
            }
            (Some(DataAddress::Datastore { .. }), None) => {
                return Err(CliError::Usage(
                    "give the file that defines this datastore with `--datastore FILE`".to_owned(),
                ));
            }
            (_, Some(_)) => {
                let why = "with `--datastore`, name the backup as `azureml://datastores/NAME/paths/PATH`";
                return Err(CliError::Usage(why.to_owned()));
            }
            (_, None) => Box::new(BackupFolder::open(source)?),
        };
        Ok(StoredBackup::open(medium, key.as_ref(), self.generation)?)
    }

    fn open_datastore(
        &self,
        address: &str,
        below: &str,
        file: &Path,
        edition: &dyn Edition,
    ) -> Result<Box<dyn BackupMedium>, CliError> {
        let mut definition = crate::assets::commands_of(AssetKind::DATASTORE).read(file)?.put.definition;
        let mut secrets = DatastoreSpec::move_to_secrets("backup", &mut definition);
        let DatastoreSpec { store, prefix } = DatastoreSpec::from_json(&definition)?;
        for name in store.secrets() {
            if secrets.iter().any(|(known, _)| *known == name) {
                continue;
            }
            let given = self.secret.iter().find_map(|given| given.strip_prefix(&name)?.strip_prefix('='));
            let absent = || {
                CliError::Usage(format!("the datastore needs the secret {name}; add `--secret {name}=FILE`"))
            };
            let value = read_secret(Path::new(given.ok_or_else(absent)?))?;
            secrets.push((name, value));
        }
        let path = format!("{prefix}/{below}").trim_matches('/').to_owned();
        let path =
            RemotePath { address: address.trim_end_matches('/').to_owned(), store, path, listing: None };
        edition.open_datastore(path, secrets)
    }
}

fn read_secret(path: &Path) -> anyhow::Result<String> {
    let text = File::open(path).and_then(|file| io::read_to_string(file.take(MAX_SECRET_BYTES)));
    text.with_context(|| format!("cannot read {}", path.display()))
}

pub(super) fn read_key(path: &Path) -> anyhow::Result<BackupKey> {
    let wrong = || format!("{} is not a file that `tidegate backup create-key` has written", path.display());
    BackupKey::parse(&read_secret(path)?).with_context(wrong)
}

pub(super) fn create_key(path: &Path, format: OutputFormat) -> Result<(), CliError> {
    let key = BackupKey::generate();
    let write = || {
        // A key that is replaced takes all of its backups with it.
        let mut file = open_with_mode(PRIVATE).create_new(true).open(path)?;
        file.write_all(key.to_text().as_bytes())?;
        file.sync_all()
    };
    write().with_context(|| format!("cannot create {}", path.display()))?;
    note(format_args!(
        "keep a copy of {} outside the cluster, such as in a password manager: nothing else opens the backups",
        path.display()
    ));
    format
        .print(&serde_json::json!({"file": path, "public_key": key.to_recipient().hex()}), |_| String::new())
}
