//! Stores the secrets and datastores that are embedded in a Batch AI file.

use crate::error::CliError;
use crate::output::note;
use std::path::Path;
use tidegate_api::{AssetPut, SecretPut};
use tidegate_client::Client;
use tidegate_spec::{BatchAiNeeds, DatastoreSpec};
use tidegate_types::asset::AssetKind;

/// Stores the secrets and datastores that are embedded in the Batch AI `file`, without which the server cannot check
/// it. Returns whether anything was stored.
///
/// Nothing that exists is replaced, except the secrets of this file. The assets in `coming` are skipped, because other
/// files provide them.
pub fn store_needs(
    file: &Path,
    coming: &[(AssetKind, &str)],
    client: &Client,
    is_dry_run: bool,
) -> Result<bool, CliError> {
    let BatchAiNeeds { secrets, login, datastores } = BatchAiNeeds::from_file(file)?;
    let done = if is_dry_run { "is not stored by a dry run, so the check may miss it" } else { "is stored" };
    let store = |(name, value): (String, String), shared: Option<bool>| -> Result<(), CliError> {
        if !is_dry_run {
            client.set_secret(&name, &SecretPut { value, shared })?;
        }
        note(format_args!("the secret {name} {done}"));
        Ok(())
    };
    let mut has_needs = !secrets.is_empty();
    for (name, mut definition) in datastores {
        if coming.contains(&(AssetKind::DATASTORE, name.as_str())) {
            continue;
        }
        if let Some(known) =
            client.assets(AssetKind::DATASTORE)?.items.into_iter().find(|datastore| datastore.name == name)
        {
            BatchAiNeeds::check_existing(&name, &definition, &known.definition.unwrap_or_default())?;
            note(format_args!("the datastore {name} exists, so the account's key is not used"));
            continue;
        }
        let keys = DatastoreSpec::move_to_secrets(&name, &mut definition);
        let put = AssetPut { version: None, definition };
        let advise = |_: &_| {
            note(format_args!("a datastore named {name}, of any type, can take the place of Azure's storage"))
        };
        client.dry_run_asset(AssetKind::DATASTORE, &name, &put).inspect_err(advise)?;
        has_needs = true;
        keys.into_iter().try_for_each(|key| store(key, Some(true)))?;
        if !is_dry_run {
            client.put_asset(AssetKind::DATASTORE, &name, &put)?;
        }
        note(format_args!("the datastore {name} {done}"));
    }
    match login {
        Some((name, _)) if client.secrets()?.items.iter().any(|secret| secret.name == name) => {
            note(format_args!("the workspace's secret {name} takes the place of the registry's password"));
        }
        Some(login) => {
            has_needs = true;
            store(login, None)?;
        }
        None => {}
    }
    secrets.into_iter().try_for_each(|secret| store(secret, None))?;
    Ok(has_needs && !is_dry_run)
}
