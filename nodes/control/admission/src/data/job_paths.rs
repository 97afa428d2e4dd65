//! Pins the data of a job. Stored files get their content address; all else goes into `tidegate.data`, which the node follows.

use super::places::{DataPlace, DataPlaces, wrong};
use crate::admission::Admission;
use crate::earlier_job::EarlierJob;
use crate::error::{AdmissionError, AdmissionFault};
use crate::local_inputs;
use crate::once_cache::OnceCache;
use crate::request::CommandRequest;
use crate::target_pool::target_pool;
use serde_json::{Map, Value};
use std::path::PathBuf;
use tidegate_provider::ProviderSettings;
use tidegate_scheduler::Core;
use tidegate_scheduler::asset::{AssetKey, AssetKind, LATEST};
use tidegate_scheduler::command::{AssetChange, AssetCommand, ClientCommand, Submit};
use tidegate_scheduler::ids::RunId;
use tidegate_spec::{
    AssetPin, CommandJob, DataAddress, DataInput, DataKind, DataPath, InputMode, JobInput, JobOutput,
    MountMode, MountRequest, OWN_DATASTORE, OutputMode, PoolSpec, RemoteData, RemoteMount, RemotePath,
    RemoteStore,
};
use tidegate_store::{ContentAddress, Digest};

pub(crate) const REMOTE_MODEL: &str =
    "a registered model keeps its files in the cluster's store; remove `path` or `name`";

/// Returns `true` if [`pin`] may have anything to do for `job`. This check is cheap, since it runs for every job.
pub(crate) fn may_have_data(job: &CommandJob) -> bool {
    let needs_place = |input: &DataInput| {
        DataAddress::parse(input.path.as_str()).is_some() || input.mode == Some(InputMode::Direct)
    };
    job.inputs.values().filter_map(JobInput::data).any(needs_place)
        || job.outputs.values().any(|output| output.path.is_some() || output.name.is_some())
        || job.tidegate.data.is_some()
        || !job.tidegate.mounts.is_empty()
        || job.tidegate.checkpoint_store.is_some()
        || job.tidegate.checkpoint_shared.is_some()
        || !job.pins.data.is_empty()
        || !job.pins.publishes.is_empty()
}

/// The state of pinning the data of one job.
struct DataPinner<'a> {
    admission: &'a Admission,
    places: DataPlaces,
    /// The job of the run that already has the request's name, if any. A repeated request must resolve to the same data
    /// as the first time.
    earlier: Option<&'a CommandJob>,
    /// Whether a run with the request's name exists. That run may also be a pipeline.
    is_name_taken: bool,
    /// Whether the job is a step of a pipeline. A step runs later, and earlier steps may write what it reads.
    is_step: bool,
    remote: RemoteData,
    warnings: Vec<String>,
}

/// Resolves the job's inputs, outputs, mounts and checkpoint store, and returns warnings. Without an `uploader`, mirrored
/// inputs are checked but not stored.
pub(crate) async fn pin(
    admission: &Admission,
    request: &mut CommandRequest,
    earlier: &mut EarlierJob,
    uploader: Option<&str>,
    is_step: bool,
) -> Result<Vec<String>, AdmissionError> {
    let workspace = &request.workspace;
    let job = &mut *request.job;
    job.tidegate.data = None;
    let may_be_an_output = |path: &str| {
        matches!(DataAddress::parse(path), Some(DataAddress::Asset { .. }))
            || DataAddress::own_path(path).is_some()
    };
    if job.inputs.values().filter_map(|input| input.data()).any(|input| may_be_an_output(input.path.as_str()))
        || job
            .outputs
            .values()
            .any(|output| output.version.is_some() || output.name.is_some() && output.path.is_some())
    {
        admission.await_published(workspace).await?;
    }
    let submitted = find_run(admission, workspace.clone(), request.name.clone()).await?;
    let earlier = earlier.of(admission, submitted).await?;
    let places = admission.load_data_places(workspace).await?;
    let remote = RemoteData { allowed: places.allowed.clone(), ..RemoteData::default() };
    let is_name_taken = submitted.is_some();
    let mut pinner =
        DataPinner { admission, places, earlier, is_name_taken, is_step, remote, warnings: Vec::new() };
    let is_array = request.count.is_some_and(|count| count > 1) || job.tidegate.array.is_some();
    pinner.drop_outdated(job);
    let at = |key: String| move |error: AdmissionError| error.at(format!("job.{key}"));
    for (name, input) in job.data_inputs() {
        pinner.pin_version(job, &name, &input).map_err(at(format!("inputs.{name}.path")))?;
    }
    // Mirrors are resolved after versions are pinned, because a data version's address may have a local mirror too.
    local_inputs::fill(admission, uploader, job).await?;
    for (name, input) in job.data_inputs() {
        pinner.pin_input(job, &name, &input).await.map_err(at(format!("inputs.{name}.path")))?;
    }
    for (name, output) in job.outputs.clone() {
        let key = if output.path.is_some() { "path" } else { "name" };
        pinner
            .pin_output(job, &name, &output, is_array)
            .await
            .map_err(at(format!("outputs.{name}.{key}")))?;
    }
    for (name, wanted) in &job.tidegate.mounts {
        let mount = resolve_mount_command(admission, &pinner.places, wanted)
            .and_then(|wanted| mount(admission, &pinner.places, &wanted))
            .map_err(at(format!("tidegate.mounts.{name}")))?;
        pinner.remote.mounts.insert(name.clone(), mount);
    }
    if let Some(address) = &job.tidegate.checkpoint_store {
        let found = checkpoint_store(&pinner.places, address);
        pinner.remote.checkpoints = Some(found.map_err(at("tidegate.checkpoint_store".to_owned()))?);
    }
    check_shared_checkpoints(job, &pinner.remote).map_err(at("tidegate.checkpoint_shared".to_owned()))?;
    if pinner.remote.paths().next().is_some() {
        admission.check_secrets(None, &pinner.places.workspace, pinner.remote.secrets()).await?;
        job.tidegate.data = Some(Box::new(pinner.remote));
    }
    Ok(pinner.warnings)
}

async fn find_run(
    admission: &Admission,
    workspace: String,
    name: String,
) -> Result<Option<RunId>, AdmissionError> {
    let find = move |core: &Core| core.state().find_run(&workspace, &name).map(|(run, _)| run);
    Ok(admission.controller.read(find).await?)
}

/// Marks `input` as a file if `is_file` is `true`. Fails if the type that the job declares for the input contradicts
/// `is_file`.
fn set_kind(job: &mut CommandJob, input: &str, is_file: bool) -> Result<(), AdmissionError> {
    match (job.data_input(input).and_then(|data| data.kind), is_file) {
        (Some(DataKind::UriFile), false) => {
            Err(wrong("this is a directory, but the input's type is `uri_file`"))
        }
        (Some(kind @ (DataKind::UriFolder | DataKind::Mltable)), true) => {
            Err(wrong(format!("this is a file, but the input's type is `{}`", kind.name())))
        }
        (_, true) => job.mark_input_as_file(input).map_err(AdmissionError::in_job),
        (_, false) => Ok(()),
    }
}

impl DataPinner<'_> {
    /// Removes the pins that a resubmitted job has inherited for inputs and outputs that it may no longer have.
    fn drop_outdated(&self, job: &mut CommandJob) {
        let holds = |input: &str, pin: &AssetPin| {
            let path = job.inputs.get(input).and_then(JobInput::data).map_or("", |data| data.path.as_str());
            let is_tree = ContentAddress::parse_tree(path).is_some();
            // An input also matches the pinned version if it is stored content and the version's address has a local
            // mirror.
            let is_copy = |address: &str| is_tree && self.admission.config.outside.mirror(address).is_some();
            match pin.as_version().map(|(name, version)| self.places.find_data(name, version)) {
                Some(Ok((_, data))) => data.path == path || is_copy(&data.path),
                Some(Err(_)) | None => is_tree,
            }
        };
        job.pins.data.retain(|input, pin| holds(input, pin));
        job.pins.overwrites.clear();
        job.pins.publishes.clear();
    }

    /// Replaces the path of an input that names a data asset with the path of the chosen version, and pins that
    /// version.
    fn pin_version(
        &self,
        job: &mut CommandJob,
        input: &str,
        wanted: &DataInput,
    ) -> Result<(), AdmissionError> {
        let DataPath::Uri(address) = &wanted.path else { return Ok(()) };
        let Some(DataAddress::Asset { name, version }) = DataAddress::parse(address) else { return Ok(()) };
        let version = match self.earlier.and_then(|earlier| earlier.pins.data.get(input)?.as_version()) {
            Some((was, then)) if was == name && version == LATEST => then,
            _ => &version,
        };
        let (version, data) = self.places.find_data(&name, version)?;
        if let Some(kind) = &data.kind {
            set_kind(job, input, kind == DataKind::UriFile.name())?;
        }
        job.set_input_path(input, &data.path);
        job.pins.data.insert(
            input.to_owned(),
            AssetPin::Version { name: name.to_string(), version: version.to_string() },
        );
        Ok(())
    }

    async fn pin_input(
        &mut self,
        job: &mut CommandJob,
        name: &str,
        input: &DataInput,
    ) -> Result<(), AdmissionError> {
        let address = input.path.as_str();
        let is_address = matches!(input.path, DataPath::Uri(_)) && DataAddress::parse(address).is_some();
        let is_folder = matches!(input.kind, Some(DataKind::UriFolder | DataKind::Mltable));
        let mirror = self
            .admission
            .config
            .outside
            .mirror(address)
            .filter(|mirror| DataAddress::parse(mirror).is_some());
        let place = is_address.then(|| self.places.place(mirror.as_deref().unwrap_or(address), is_folder));
        match place.transpose()? {
            Some(DataPlace::Remote(mut path)) => {
                let version = job
                    .pins
                    .data
                    .get(name)
                    .and_then(AssetPin::as_version)
                    .and_then(|(name, version)| self.places.find_data(name, version).ok());
                path.listing = version.and_then(|(_, data)| data.origin?.listing);
                self.remote.inputs.insert(name.to_owned(), *path);
                return Ok(());
            }
            Some(DataPlace::Own(path)) => self.pin_own_input(job, name, input, &path).await?,
            None => {}
        }
        if input.mode == Some(InputMode::Direct) && input.kind != Some(DataKind::Mltable) {
            self.warnings.push(format!(
                "the input `{name}` is in the cluster's store, which has no address for other tools; the command gets a path"
            ));
        }
        Ok(())
    }

    /// Pins an input from the workspace's own datastore, so that the run gets the files as they are now.
    async fn pin_own_input(
        &mut self,
        job: &mut CommandJob,
        name: &str,
        input: &DataInput,
        path: &str,
    ) -> Result<(), AdmissionError> {
        let pin = AssetPin::Address(input.path.as_str().to_owned());
        if let Some(earlier) = self.earlier
            && earlier.pins.data.get(name) == Some(&pin)
            && let Some(pinned) = earlier.inputs.get(name)
        {
            job.inputs.insert(name.to_owned(), pinned.clone());
        } else {
            let (tree, is_file) = match self.admission.load_own_files(&self.places, path).await {
                Err(error) if self.is_step && matches!(*error.cause, AdmissionFault::NoData(_)) => {
                    self.warnings.push(format!(
                        "{OWN_DATASTORE} has no file at `{path}` now; an earlier step must write it"
                    ));
                    return Ok(());
                }
                Ok(_) if self.is_step => return Ok(()),
                found => found?,
            };
            set_kind(job, name, is_file)?;
            let stored = self.admission.store_tree(&self.places.workspace, &tree).await?;
            job.set_input_path(name, &ContentAddress::Tree(stored).to_string());
        }
        job.pins.data.insert(name.to_owned(), pin);
        Ok(())
    }

    /// Records in the job which versions of data assets `output` at `path` would overwrite. A new job is refused for
    /// them. The node of a stored one reports them, since nobody reads the response to a schedule's submission.
    fn record_overwrites(&self, job: &mut CommandJob, output: &str, path: &RemotePath) {
        let versions = match self.earlier {
            Some(earlier) => earlier.pins.overwrites.get(output).cloned(),
            None => self.versions_at(path),
        };
        if let Some(versions) = versions {
            job.pins.overwrites.insert(output.to_owned(), versions);
        }
    }

    /// Describes the versions of data assets that contain `path` or lie below it. Returns `None` if there are none.
    fn versions_at(&self, path: &RemotePath) -> Option<String> {
        let written = PathBuf::from(path.url());
        let mut versions = self.places.remote_versions();
        versions.retain(|(_, files)| written.starts_with(files) || files.starts_with(&written));
        let (last, _) = versions.pop()?;
        Some(if versions.is_empty() { last } else { format!("{last} and {} more", versions.len()) })
    }

    async fn pin_output(
        &mut self,
        job: &mut CommandJob,
        name: &str,
        output: &JobOutput,
        is_array: bool,
    ) -> Result<(), AdmissionError> {
        let mut targets = Vec::new();
        let is_model = output.kind().name().ends_with("_model");
        if let Some(path) = &output.path {
            let repeated = path.matches("${{output_name}}").count() * name.len();
            if repeated > tidegate_scheduler::limits::agreed::BODY_BYTES {
                return Err(AdmissionFault::JobTooLarge(repeated).into());
            }
            let address = path.replace("${{output_name}}", name);
            // A web URL is resolved as a folder only if it points to Azure storage.
            let is_web = DataAddress::parse(&address) == Some(DataAddress::Web)
                && DataAddress::bucket(&address).is_none();
            match self.places.place(&address, output.kind() != DataKind::UriFile && !is_web)? {
                DataPlace::Remote(path) if matches!(path.store, RemoteStore::Web { .. }) => {
                    return Err(wrong("an output cannot go to a web address; name a datastore"));
                }
                DataPlace::Remote(_) if is_model && output.name.is_some() => {
                    return Err(wrong(REMOTE_MODEL));
                }
                DataPlace::Remote(path) => {
                    if is_array {
                        self.warnings.push(format!(
                            "all elements write the output `{name}` to one path, where files of the same name replace each \
                             other; put $TIDEGATE_ARRAY_INDEX into the names of their files"
                        ));
                    }
                    self.record_overwrites(job, name, &path);
                    self.remote.outputs.insert(name.to_owned(), *path);
                }
                DataPlace::Own(_) if output.mode == Some(OutputMode::Direct) => {
                    return Err(wrong(format!(
                        "{OWN_DATASTORE} has no address for other tools; remove `mode: direct`"
                    )));
                }
                DataPlace::Own(_) => targets.push(address.clone()),
            }
            job.outputs.insert(name.to_owned(), JobOutput { path: Some(address), ..output.clone() });
        }
        if let Some(asset) = &output.name {
            let kind = if is_model { AssetKind::MODEL } else { AssetKind::DATA };
            let is_positive = |version: &String| version.parse::<u32>().is_ok_and(|number| number > 0);
            if is_model && !output.version.iter().all(is_positive) {
                return Err(wrong("the version of a model is a number from 1 on"));
            }
            if !self.is_name_taken {
                let key = AssetKey::new(&self.places.workspace, kind, asset);
                self.admission.check_free(key, output.version.clone()).await?;
            }
            targets.push(format!("{kind} {asset}"));
        }
        if !targets.is_empty() {
            if is_array {
                return Err(wrong(
                    "each element of an array has its own outputs, so they cannot share this place; remove the key",
                ));
            }
            job.pins.publishes.insert(name.to_owned(), targets.join(", "));
        }
        Ok(())
    }
}

/// Replaces the shell line of a mount with the name of the equal command in the controller's configuration, and fails
/// if there is none. The agent executes a mount command, so a job may only repeat a configured one.
fn resolve_mount_command(
    admission: &Admission,
    places: &DataPlaces,
    wanted: &MountRequest,
) -> Result<MountRequest, AdmissionError> {
    let Some(line) = &wanted.shell else { return Ok(wanted.clone()) };
    let is_same = |store: &RemoteStore| matches!(store, RemoteStore::Command { mount, .. } if line.split_whitespace().eq(mount));
    let found =
        admission.config.data.commands(&places.workspace).into_iter().find(|(_, store)| is_same(store));
    let (name, _) = found.ok_or_else(|| {
        wrong(
            "a job cannot bring a mount command of its own, since the agent executes it; an operator of the cluster gives it \
             to the pool, or writes the same words below `[datastores.mount_commands]` in the server's configuration",
        )
    })?;
    Ok(MountRequest { command: Some(name.to_owned()), shell: None, ..wanted.clone() })
}

fn mount(
    admission: &Admission,
    places: &DataPlaces,
    wanted: &MountRequest,
) -> Result<RemoteMount, AdmissionError> {
    let source = if let Some(name) = &wanted.command {
        let mut commands = admission.config.data.commands(&places.workspace);
        let known = commands.keys().copied().collect::<Vec<_>>().join(", ");
        let store = commands.remove(name.as_str()).ok_or_else(|| {
            wrong(format!(
                "workspace {} has no mount command `{name:.100}`; an operator defines it below `[datastores.mount_commands]` in the \
                 server's configuration, which has {}",
                places.workspace,
                if known.is_empty() { "none" } else { &known }
            ))
        })?;
        RemotePath { address: format!("the mount command {name}"), store, path: String::new(), listing: None }
    } else if let Some(line) = &wanted.shell {
        let mount = ["sh", "-c", &format!("{} \"$1\"", line.trim_end()), "mount"].map(str::to_owned).into();
        let store = RemoteStore::Command { mount, unmount: None };
        RemotePath {
            address: "the pool's mount command".to_owned(),
            store,
            path: String::new(),
            listing: None,
        }
    } else {
        let mut address = wanted.path.clone().unwrap_or_default();
        if let Some(DataAddress::Asset { name, version }) = DataAddress::parse(&address) {
            address = places.find_data(&name, &version)?.1.path;
        }
        match ContentAddress::parse_tree(&address)
            .is_none()
            .then(|| places.place(&address, true))
            .transpose()?
        {
            Some(DataPlace::Remote(path)) => *path,
            Some(DataPlace::Own(_)) | None => {
                return Err(wrong(
                    "files in the cluster's store cannot be mounted; name them in an input or an output",
                ));
            }
        }
    };
    Ok(RemoteMount { source, is_writable: wanted.mode == MountMode::RwMount })
}

/// Resolves `address` as the store for checkpoints. Agents copy to that store, so it cannot be one that is only
/// mounted.
fn checkpoint_store(places: &DataPlaces, address: &str) -> Result<RemotePath, AdmissionError> {
    if address.contains("${{") {
        return Err(wrong("each run gets a directory of its own below this path; remove the expression"));
    }
    match places.place(address, true)? {
        DataPlace::Remote(path)
            if path.store.needs_rclone() || matches!(path.store, RemoteStore::Folder { .. }) =>
        {
            Ok(*path)
        }
        DataPlace::Remote(_) => Err(wrong(
            "checkpoints cannot be copied to this kind of store; use a bucket, SFTP, or a directory that all nodes have mounted",
        )),
        DataPlace::Own(_) => Err(wrong(format!(
            "{OWN_DATASTORE} is on the controllers, where checkpoints go by default; name another datastore, or remove the key"
        ))),
    }
}

/// Refuses a shared checkpoint directory that cannot work. The node checks a store that comes from the pool.
fn check_shared_checkpoints(job: &CommandJob, remote: &RemoteData) -> Result<(), AdmissionError> {
    if job.tidegate.checkpoint_shared != Some(true) {
        return Ok(());
    }
    if remote.checkpoints.as_ref().is_some_and(|path| !matches!(path.store, RemoteStore::Folder { .. })) {
        return Err(wrong("the `checkpoint_store` must be a directory that all nodes have mounted"));
    }
    if !job.tidegate.checkpoints.is_empty() {
        return Err(wrong(
            "a shared directory starts empty, so it cannot begin from another run's checkpoint; pass that run's directory \
             as an input",
        ));
    }
    Ok(())
}

/// The mounts and the checkpoint store that a pool adds to its runs.
#[derive(Clone)]
pub(crate) struct PoolData {
    pool: String,
    mounts: Map<String, Value>,
    checkpoints: Option<String>,
}

/// A cache of [`PoolData`], keyed by workspace and pool name.
pub(crate) type KnownPoolMounts = OnceCache<(String, Option<String>), Option<PoolData>>;

/// Returns the mounts and the checkpoint store of a run's pool, or `None` if the pool has neither.
pub(crate) async fn resolve_pool_data(
    admission: &Admission,
    known: &KnownPoolMounts,
    submit: &Submit,
) -> Result<Option<PoolData>, AdmissionError> {
    if submit.scheduling.serverless.is_some() {
        return Ok(None);
    }
    let workspace = submit.workspace.clone();
    let pool = submit.pool.clone();
    let question = (workspace.clone(), pool.clone());
    let find = move |core: &Core| {
        let state = core.state();
        let (id, pool) = target_pool(state, &workspace, pool.as_deref())?;
        let settings = ProviderSettings::of(state, id).ok()?;
        let checkpoints = settings.checkpoint_store();
        let data = PoolData { pool: pool.settings.name.clone(), mounts: settings.mounts(), checkpoints };
        (!data.mounts.is_empty() || data.checkpoints.is_some()).then_some(data)
    };
    Ok(known.get(question, || admission.controller.read(find)).await?)
}

/// Adds the mounts and the checkpoint store of the run's pool to its job and its body. Those of the job take precedence.
pub(crate) async fn add_pool_mounts(
    admission: &Admission,
    PoolData { pool, mounts, checkpoints }: PoolData,
    submit: &mut Submit,
    job: &mut CommandJob,
) -> Result<(), AdmissionError> {
    let places = admission.load_data_places(&submit.workspace).await?;
    let remote = job.tidegate.data.get_or_insert_default();
    remote.allowed = places.allowed.clone();
    if let Some(address) = checkpoints.filter(|_| remote.checkpoints.is_none()) {
        let in_pool =
            |error| wrong(format!("the `checkpoint_store` of pool {pool}: {error}")).at("job.compute");
        remote.checkpoints = Some(checkpoint_store(&places, &address).map_err(in_pool)?);
    }
    for (name, wanted) in mounts {
        if !remote.mounts.contains_key(&name) {
            let wanted = &serde_json::from_value(wanted).map_err(AdmissionError::internal)?;
            let in_pool =
                |error| wrong(format!("the mount `{name}` of pool {pool}: {error}")).at("job.compute");
            remote.mounts.insert(name.clone(), mount(admission, &places, wanted).map_err(in_pool)?);
        }
    }
    admission.check_secrets(None, &submit.workspace, remote.secrets()).await?;
    submit.body = serde_json::to_vec(job).map_err(AdmissionError::internal)?;
    submit.digest = Digest::of(&submit.body).into();
    Ok(())
}

impl Admission {
    /// Checks that `version` of the asset `key` could be added, to refuse now what the core would refuse when the run
    /// has completed.
    pub async fn check_free(&self, key: AssetKey, version: Option<String>) -> Result<(), AdmissionError> {
        let change = AssetChange::Put { version, definition: b"{}".to_vec(), blobs: Vec::new() };
        let state = self.controller.read(|core| core.state().fork()).await?;
        Ok(crate::try_out::try_out(&state, ClientCommand::Asset(Box::new(AssetCommand::new(key, change))))?)
    }

    /// Refuses a mount or a checkpoint store with which the pool would refuse every run.
    pub async fn check_pool_mounts(&self, workspace: &str, pool: &PoolSpec) -> Result<(), AdmissionError> {
        if let Some(address) = pool.checkpoint_store() {
            let found = checkpoint_store(&self.load_data_places(workspace).await?, address);
            found.map_err(|error| error.at("tidegate.checkpoint_store"))?;
        }
        for (name, wanted) in pool.mounts() {
            let found = mount(self, &self.load_data_places(workspace).await?, wanted);
            found.map_err(|error| error.at(format!("tidegate.mounts.{name}")))?;
        }
        Ok(())
    }
}
