//! Sends a whole home as one tar archive, for browsers, which cannot write a directory.

use super::HomeQuery;
use crate::app::App;
use crate::body_stream::stream_blob;
use crate::caller::Caller;
use crate::problem::{ApiError, ApiResult};
use crate::routes::parameters::WorkspaceQuery;
use actix_web::web::Bytes;
use actix_web::{HttpResponse, get, web};
use futures_util::stream::LocalBoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::io;
use tar::{Builder, EntryType, Header};
use tidegate_reconcile::homes;
use tidegate_reconcile::runs::outputs::not_stored;
use tidegate_store::{TreeEntry, TreeKind};

const BLOCK_BYTES: u64 = 512;
/// The two empty blocks that end an archive. Its start also pads a file to whole blocks.
static END: [u8; 1024] = [0; 1024];

/// Returns all files of a home as a tar archive, below the directory `home`.
#[utoipa::path(operation_id = "get_home_archive", tag = "homes", params(HomeQuery, WorkspaceQuery), responses(
    (status = 200, description = "The archive.", body = crate::routes::parameters::Bytes, content_type = "application/octet-stream"),
))]
#[get("/api/v1/home/archive")]
pub(crate) async fn get(
    app: web::Data<App>,
    caller: Caller,
    query: web::Query<HomeQuery>,
    scope: web::Query<WorkspaceQuery>,
) -> ApiResult {
    let owner = query.resolve_owner(&caller);
    let (tree, times) = homes::load_files(&app, caller.user(), &scope.name(), owner).await?;
    let entries = tree.entries().to_vec().into_iter().zip(times.list_seconds());
    // A file is opened only when its turn comes. An error aborts the response, so the download fails.
    let body = stream::iter(entries)
        .then(move |(entry, time)| stream_entry(app.clone(), entry, time))
        .try_flatten()
        .chain(stream::iter([Ok(Bytes::from_static(&END))]));
    Ok(HttpResponse::Ok().content_type("application/octet-stream").streaming(body))
}

async fn stream_entry(
    app: web::Data<App>,
    entry: TreeEntry,
    time: u64,
) -> io::Result<LocalBoxStream<'static, io::Result<Bytes>>> {
    let header = stream::iter([Ok(Bytes::from(encode_header(&entry, time)?))]);
    let TreeKind::File { digest, size: size @ 1.., .. } = entry.kind else { return Ok(header.boxed_local()) };

    let fail = |error: ApiError| io::Error::other(format!("{}: {error}", entry.path));
    let opened = stream_blob(&app, digest, 0).await.map_err(fail)?;
    let (_, content) = opened.ok_or_else(|| fail(not_stored(&app, digest).into()))?;
    let padding = Bytes::from_static(&END[..(size.next_multiple_of(BLOCK_BYTES) - size) as usize]);
    // An empty chunk would end a chunked response.
    let padding = stream::iter((!padding.is_empty()).then_some(Ok(padding)));
    Ok(header.chain(content).chain(padding).boxed_local())
}

/// Returns the blocks that precede the content of `entry`. There are several if it has a long name.
fn encode_header(entry: &TreeEntry, time: u64) -> io::Result<Vec<u8>> {
    let (kind, size, mode) = match entry.kind {
        TreeKind::Dir => (EntryType::Directory, 0, 0o700),
        TreeKind::File { size, executable, .. } => {
            (EntryType::Regular, size, if executable { 0o700 } else { 0o600 })
        }
        TreeKind::Symlink { .. } => (EntryType::Symlink, 0, 0o777),
    };
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(mode);
    header.set_mtime(time);

    let path = format!("home/{}", entry.path);
    let mut builder = Builder::new(Vec::new());
    match &entry.kind {
        TreeKind::Symlink { target } => builder.append_link(&mut header, path, target)?,
        _ => builder.append_data(&mut header, path, io::empty())?,
    }
    Ok(std::mem::take(builder.get_mut()))
}
