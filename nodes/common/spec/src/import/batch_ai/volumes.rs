//! Translates `mountVolumes`. A share, a container or a file server maps to the datastore with its name.

use serde_json::{Value, json};

use super::{BatchAiTranslation, each, parse_resource_name};
use crate::diagnostics::error::SpecError;
use crate::reader::fields::{Field, Fields};

/// Returns the name of the mount at a path such as `$AZ_BATCHAI_MOUNT_ROOT/nfs`, or `None` if the path is not below a
/// mount root. Job and cluster may use the same relative path.
pub fn batch_ai_mount(path: &str) -> Option<String> {
    match path.replace(['{', '}'], "").split_once('/')? {
        ("$AZ_BATCHAI_MOUNT_ROOT", path) => Some(path.to_owned()),
        ("$AZ_BATCHAI_JOB_MOUNT_ROOT", path) => Some(job_mount(path)),
        _ => None,
    }
}

pub(super) fn job_mount(path: &str) -> String {
    format!("job.{}", path.replace('/', ".."))
}

impl BatchAiTranslation {
    /// Translates the `mountVolumes` of a job or cluster, and returns each mount with its relative path.
    pub(super) fn translate_volumes(&mut self, of: &Fields<'_>) -> Result<Vec<(String, Value)>, SpecError> {
        let kinds = keys!["azureFileShares", "azureBlobFileSystems", "fileServers", "unmanagedFileSystems"];
        let Some(all) = of.read("mountVolumes", |field| field.read_map(kinds))? else {
            return Ok(Vec::new());
        };
        let address =
            |name: &str, path: &str| format!("azureml://datastores/{name}/paths/{}", path.trim_matches('/'));
        let mut found = Vec::new();
        let schema = keys![
            "accountName",
            "azureFileUrl",
            "credentials",
            "relativeMountPath",
            "fileMode",
            "directoryMode"
        ];
        for share in each(&all, "azureFileShares", schema)? {
            let field = share.required("azureFileUrl")?;
            let url = format!("{}/", field.text()?);
            let [scheme, "", host, name, path] = url.splitn(5, '/').collect::<Vec<_>>()[..] else {
                return Err(field.invalid("a URL such as https://ACCOUNT.file.core.windows.net/SHARE"));
            };
            let store = json!({
                "type": "azure_file", "account_name": host.split('.').next(), "file_share_name": name,
                "endpoint": format!("{scheme}//{host}"),
            });
            self.translate_storage(&share, name, store)?;
            found.push((share, "path", address(name, path)));
        }
        let schema =
            keys!["accountName", "containerName", "credentials", "relativeMountPath", "mountOptions"];
        for blobs in each(&all, "azureBlobFileSystems", schema)? {
            let name = blobs.required("containerName")?.name("the name of a container")?;
            let store = json!({"type": "azure_blob", "account_name": blobs.text("accountName")?, "container_name": name});
            self.translate_storage(&blobs, &name, store)?;
            found.push((blobs, "path", address(&name, "")));
        }
        for server in each(
            &all,
            "fileServers",
            keys!["fileServer", "sourceDirectory", "relativeMountPath", "mountOptions"],
        )? {
            let name = parse_resource_name(&server.required("fileServer")?)?;
            let path = server.text("sourceDirectory")?;
            found.push((server, "path", address(&name, &path.unwrap_or_default())));
        }
        for other in each(&all, "unmanagedFileSystems", keys!["mountCommand", "relativeMountPath"])? {
            let line = other.required("mountCommand")?.name("a command")?;
            found.push((other, "shell", line));
        }
        let mut mounts: Vec<(String, Value)> = Vec::new();
        for (volume, key, source) in found {
            let field = volume.required("relativeMountPath")?;
            let path = field.text()?.trim_matches('/').to_owned();
            let is_within = |one: &str, other: &str| std::path::Path::new(one).starts_with(other);
            let overlaps = mounts.iter().any(|(other, _)| is_within(&path, other) || is_within(other, &path));
            if overlaps || path.is_empty() || path.contains("..") {
                return Err(field.invalid("a path without `..`, apart from those of the other mounts"));
            }
            mounts.push((path, json!({key: source, "mode": self.mode(&volume)?})));
        }
        Ok(mounts)
    }

    fn mode(&mut self, volume: &Fields<'_>) -> Result<&'static str, SpecError> {
        for key in ["fileMode", "directoryMode"] {
            let unusual = volume.get(key).filter(|mode| mode.node.to_json() != "0777");
            self.refuse(unusual, "modes for the files of a mount", "remove it; the datastore decides them");
        }
        let options = volume.text("mountOptions")?.unwrap_or_default();
        let options: Vec<&str> = options.split([' ', ',']).collect();
        if options.iter().any(|option| !["", "-o", "rw", "ro"].contains(option)) {
            self.warn(volume.get("mountOptions"), "only `ro` and `rw` have an effect");
        }
        Ok(if options.contains(&"ro") { "ro_mount" } else { "rw_mount" })
    }

    /// Adds the share or container `volume` to the needed datastores, as `name`, if its account key is given.
    fn translate_storage(
        &mut self,
        volume: &Fields<'_>,
        name: &str,
        mut store: Value,
    ) -> Result<(), SpecError> {
        let given = volume
            .read("credentials", |field| field.read_map(keys!["accountKey", "accountKeySecretReference"]))?;
        let Some(given) = given else { return Ok(()) };
        let in_vault = given.read("accountKeySecretReference", |field| self.parse_vault_secret(field))?;
        // Ignore placeholders such as `<AZURE_BATCHAI_STORAGE_KEY>`, which `az batchai` used to fill in.
        let key = given.read("accountKey", Field::secret)?.filter(|key| !key.starts_with('<'));
        if let Some(key) = key.or(in_vault) {
            store["credentials"] = json!({"account_key": key});
            self.needs.datastores.push((name.to_owned(), store));
        }
        Ok(())
    }

    /// Translates a reference to a Key Vault secret into a reference to the workspace's secret of the same name, and
    /// adds a warning.
    pub(super) fn parse_vault_secret(&mut self, field: &Field<'_>) -> Result<String, SpecError> {
        let url = field.read_map(keys!["sourceVault", "secretUrl"])?.required("secretUrl")?;
        let text = url.text()?;
        let name = text.split_once("/secrets/").and_then(|(_, rest)| rest.split('/').next());
        let name =
            name.ok_or_else(|| url.invalid("a URL such as https://VAULT.vault.azure.net/secrets/NAME"))?;
        self.warn(
            Some(url),
            format!("Key Vault is not asked; the workspace's secret {name} takes its place"),
        );
        Ok(format!("${{{{secrets.{name}}}}}"))
    }
}
