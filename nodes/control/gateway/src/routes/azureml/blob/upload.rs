//! Receives the SDK's uploads.
//!
//! The SDK sends a folder file by file, and a large file block by block. Each is stored immediately. This controller
//! remembers their names until the SDK confirms the folder, which then appears atomically.

use super::{account_path, blob_name, create_signature, view};
use crate::app::run_blocking;
use crate::body_stream::store_body;
use crate::guard::SESSION_LIFETIME;
use crate::problem::{ApiError, ApiResult, bad_request, internal, too_large};
use crate::request_memory;
use crate::routes::arm::{ArmCall, ok, unsupported};
use crate::routes::azureml::resource;
use actix_web::http::Method;
use actix_web::{HttpResponse, web};
use dashmap::DashMap;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::time::Instant;
use tidegate_admission::shares::budgets;
use tidegate_history::tracking::StoredFile;
use tidegate_reconcile::runs::artifacts::build_tree;
use tidegate_store::{BlobReader, BlobStore, ContentAddress, Digest, FolderTree, TreeKind};

/// The folder of a datastore in which the SDK puts local files.
pub(super) const FOLDER: &str = "LocalUpload/";
/// The name prefix of the container for one upload of code. No datastore has such a name.
pub(super) const CODE: &str = "-code-";
/// The maximum memory for the open uploads of one user. Each entry counts as the length of its name plus `ENTRY_BYTES`.
const BYTES_OF_USER: usize = 64 << 20;
const ENTRY_BYTES: usize = 128;
/// The maximum size of a block list, which is enough for the 50,000 blocks that Azure allows.
const BLOCK_LIST_BYTES: usize = 8 << 20;

pub(crate) struct OpenUploads {
    /// The prefix of this process's upload ids. Any other process does not know an upload's earlier files, and must
    /// refuse the upload.
    process: String,
    /// The open uploads, keyed by user, and then by workspace, container and upload id.
    of_users: DashMap<String, BTreeMap<String, OpenUpload>>,
}

struct OpenUpload {
    started_at: Instant,
    bytes: usize,
    /// The digest and size of each stored part, keyed by file name and block id. The block id is empty for a whole
    /// file.
    parts: BTreeMap<(String, String), (Digest, u64)>,
    /// The digest of the stored folder. `None` until the upload is confirmed.
    folder: Option<Digest>,
}

impl Default for OpenUploads {
    fn default() -> OpenUploads {
        OpenUploads { process: format!("{:016x}", rand::random::<u64>()), of_users: DashMap::new() }
    }
}

impl OpenUploads {
    pub(crate) fn new_id(&self) -> String {
        format!("{}{:016x}", self.process, rand::random::<u64>())
    }
}

/// Calls `work` with the caller's upload `id`, whose memory use grows by `bytes`. Fails if another process started the
/// upload, or if the user's uploads would exceed `BYTES_OF_USER`.
fn with_upload<T>(
    call: &ArmCall,
    (container, id): (&str, &str),
    bytes: usize,
    work: impl FnOnce(&mut OpenUpload) -> T,
) -> ApiResult<T> {
    let uploads = &call.app.uploads;
    if !id.starts_with(&uploads.process) {
        let detail = "this upload was begun at another controller, or before a restart; repeat the call";
        return Err(ApiError::new(409, "upload-lost", "The upload is not known", detail));
    }
    let mut user_uploads = uploads.of_users.entry(call.caller.user().to_owned()).or_default();
    // Drop uploads whose signatures have expired.
    user_uploads.retain(|_, upload| upload.started_at.elapsed() < SESSION_LIFETIME);
    if user_uploads.iter().map(|(key, upload)| key.len() + ENTRY_BYTES + upload.bytes).sum::<usize>() + bytes
        > BYTES_OF_USER
    {
        return Err(too_large(
            "your unfinished uploads have too many files; `tidegate data cp` copies large directories",
        ));
    }
    let new = || OpenUpload { started_at: Instant::now(), bytes: 0, parts: BTreeMap::new(), folder: None };
    let upload = user_uploads.entry(format!("{}/{container}/{id}", call.workspace)).or_insert_with(new);
    upload.bytes += bytes;
    Ok(work(upload))
}

fn upload_of(call: &ArmCall) -> (&str, &str) {
    (call.part("container"), call.query("si").unwrap_or_default())
}

/// Handles a `PUT` of the SDK's upload, such as that of a file or a block. `body` is the first parameter, so that
/// `ArmCall` does not read it as JSON.
pub(super) async fn put(body: web::Payload, call: ArmCall) -> ApiResult {
    let name = blob_name(&call)?;
    let app = &call.app;
    if !name.starts_with(FOLDER) && !call.part("container").starts_with(CODE) {
        return Err(unsupported(
            "only the uploads of `azure-ai-ml` are taken here; `tidegate data cp` writes other files",
        ));
    }
    app.check_storage_limit(&call.caller, Some(&call.workspace)).await?;
    let limit = app.config.limits.blob;
    let stored = match call.query("comp") {
        None | Some("block") => {
            store_body(app, &call.request, body, "a file", limit, |reader| {
                app.controller.blobs().put_stream(reader, None, limit)
            })
            .await?
        }
        Some("blocklist") => join_blocks(&call, &name, body).await?,
        Some("metadata") => return confirm(&call).await.map(|()| HttpResponse::Ok().finish()),
        Some(other) => {
            return Err(unsupported(format!(
                "Tidegate has no counterpart of `comp={other:.40}` of Blob Storage"
            )));
        }
    };
    let block = call.query("blockid").unwrap_or_default().to_owned();
    with_upload(&call, upload_of(&call), name.len() + block.len() + ENTRY_BYTES, |upload| {
        upload.parts.insert((name, block), stored)
    })?;
    Ok(HttpResponse::Created().insert_header(("etag", format!("\"{}\"", stored.0))).finish())
}

async fn join_blocks(call: &ArmCall, name: &str, mut body: web::Payload) -> ApiResult<(Digest, u64)> {
    let too_long = || too_large(format!("a list of blocks has at most {BLOCK_LIST_BYTES} bytes"));
    let holder = call.caller.holder();
    let list = request_memory::receive(
        &budgets::BATCHES,
        holder,
        call.request.headers(),
        &mut body,
        BLOCK_LIST_BYTES,
        &too_long,
    )
    .await?;
    let _thread = budgets::TRANSFERS.take(1).await?;
    let list = String::from_utf8_lossy(&list);
    let ids = list.split('<').filter_map(|element| {
        ["Latest>", "Uncommitted>", "Committed>"].iter().find_map(|tag| element.strip_prefix(tag))
    });
    let blocks = with_upload(call, upload_of(call), 0, |upload| {
        ids.map(|id| upload.parts.get(&(name.to_owned(), id.to_owned())).copied()).collect::<Option<Vec<_>>>()
    })?;
    let blocks = blocks.ok_or_else(|| bad_request("the list names a block that was not uploaded"))?;
    let blobs = call.app.controller.blobs();
    blobs.check_space_for(blocks.iter().map(|(_, size)| size).sum()).await?;
    let reader = JoinedBlocks { store: blobs.local().clone(), left: blocks.into_iter(), open: None };
    Ok(blobs.put_stream(reader, None, call.app.config.limits.blob).await?)
}

/// A reader that concatenates stored blocks, with only one file open at a time.
struct JoinedBlocks {
    store: BlobStore,
    left: std::vec::IntoIter<(Digest, u64)>,
    open: Option<BlobReader>,
}

impl Read for JoinedBlocks {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.open.as_mut().map_or(Ok(0), |block| block.read(into))?;
            if count > 0 || into.is_empty() {
                return Ok(count);
            }
            let Some((digest, _)) = self.left.next() else { return Ok(0) };
            self.open = Some(
                self.store.open_blob(&digest).map_err(io::Error::other)?.ok_or(io::ErrorKind::NotFound)?,
            );
        }
    }
}

/// Completes an upload by storing its files as a folder. The SDK signals the end of an upload by setting the metadata
/// of its first file.
async fn confirm(call: &ArmCall) -> ApiResult<()> {
    let files: Vec<StoredFile> = with_upload(call, upload_of(call), 0, |upload| {
        let whole = upload.parts.iter().filter(|((_, block), _)| block.is_empty());
        whole.map(|((path, _), &(digest, size))| StoredFile { path: path.clone(), digest, size }).collect()
    })?;
    if files.is_empty() {
        return Ok(());
    }
    let container = call.part("container");
    let limit = call.app.config.limits.folder;
    let is_code = container.starts_with(CODE);
    let tree = run_blocking(move || build_folder(files, is_code)).await?;
    if tree.total_bytes() > limit {
        return Err(too_large(format!("a directory has at most {limit} bytes")));
    }
    let digest = call.app.admission.store_tree(&call.workspace, &tree).await?;
    if !is_code {
        call.send(
            Method::POST,
            "/data-files",
            &json!({"from": ContentAddress::Tree(digest), "to": view::uri(container, "")}),
        )
        .await?;
    }
    with_upload(call, upload_of(call), 0, |upload| {
        upload.parts.clear();
        upload.bytes = 0;
        upload.folder = Some(digest);
    })
}

fn build_folder(mut files: Vec<StoredFile>, is_code: bool) -> ApiResult<FolderTree> {
    if !is_code {
        return Ok(build_tree(files)?);
    }
    // Strip the name of the local directory, which prefixes each path unless the code is a single file.
    for file in &mut files {
        file.path.drain(..file.path.find('/').map_or(0, |slash| slash + 1));
    }
    // Make all files executable, because blobs have no file modes and `./train.sh` must work.
    let mut entries = build_tree(files)?.entries().to_vec();
    for entry in &mut entries {
        if let TreeKind::File { executable, .. } = &mut entry.kind {
            *executable = true;
        }
    }
    FolderTree::new(entries).map_err(internal)
}

/// Responds with an empty list when the SDK searches for existing code by its own hash. Code is not an asset here, so
/// the SDK sends it again, and it is stored only once.
pub(super) async fn list_code(call: ArmCall) -> ApiResult {
    call.respond_with_page(Vec::new(), None)
}

pub(super) async fn start_code(call: ArmCall) -> ApiResult {
    let id = call.app.uploads.new_id();
    let url = format!("{}{}{CODE}{id}", call.origin(), account_path(&call));
    let credential =
        json!({"credentialType": "SAS", "sasUri": format!("{url}?{}", create_signature(&call, &id)?)});
    ok(
        json!({"pendingUploadId": id, "blobReferenceForConsumption": {"blobUri": url, "credential": credential}}),
    )
}

/// Registers uploaded code, and responds with a resource that is named by the code's digest.
pub(super) async fn finish_code(call: ArmCall) -> ApiResult {
    let uri = call.body["properties"]["codeUri"].as_str().unwrap_or_default();
    let unknown = || unsupported("code must be a local directory or file, which the SDK uploads");
    let upload = uri
        .split('/')
        .find_map(|container| Some((container, container.strip_prefix(CODE)?)))
        .ok_or_else(unknown)?;
    let digest = with_upload(&call, upload, 0, |upload| upload.folder)?.ok_or_else(unknown)?;
    ok(resource(&call, &format!("codes/{digest}/versions/1"), json!({"properties": call.body["properties"]})))
}
