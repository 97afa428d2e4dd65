//! Routes for blobs: the content that runs read and write, addressed by digest.

use crate::app::{App, run_blocking};
use crate::body_stream::{store_body, stream_from};
use crate::caller::Caller;
use crate::named_fields::JsonBody;
use crate::problem::{self, ApiError, ApiResult};
use crate::request_memory::declared_length;
use crate::routes::parameters::UploadQuery;
use actix_web::http::{StatusCode, header};
use actix_web::{HttpRequest, HttpResponse, get, head, post, put, web};
use std::collections::HashSet;
use std::str::FromStr;
use tidegate_admission::shares::budgets;
use tidegate_api::{BlobUpload, MissingBlobs, UPLOAD_OFFSET_HEADER, VERIFY_HEADER, WantedBlobs};
use tidegate_store::{
    BlobPart, BlobStore, Digest, MAX_BATCH_BLOBS, MAX_BATCH_BYTES, MAX_BATCHED_BLOB_BYTES, StoreError,
};

/// Largest number of digests in one request.
const MAX_DIGESTS: usize = 4096;

/// Returns which of the given blobs are not stored. Content of other workspaces counts as not stored.
#[utoipa::path(tag = "blobs", request_body = MissingBlobs, responses(
    (status = 200, description = "The blobs that are not stored.", body = MissingBlobs),
))]
#[post("/api/v1/blobs:missing")]
pub(crate) async fn missing(
    app: web::Data<App>,
    caller: Caller,
    wanted: JsonBody<MissingBlobs>,
) -> ApiResult {
    let digests = list_missing(&app, &caller, &wanted.digests, "digests").await?;
    Ok(HttpResponse::Ok().json(MissingBlobs { digests }))
}

/// Returns those of `wanted` that `caller` must upload. `key` is their place in the request's body.
pub(crate) async fn list_missing(
    app: &App,
    caller: &Caller,
    wanted: &[String],
    key: &str,
) -> ApiResult<Vec<String>> {
    if wanted.len() > MAX_DIGESTS {
        return Err(problem::too_large(format!(
            "a request has at most {MAX_DIGESTS} digests; send several requests"
        ))
        .at(key));
    }
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let digests: Vec<Digest> = wanted.iter().map(|text| digest(text)).collect::<Result<_, _>>()?;
    let blobs = app.controller.blobs().local().clone();
    let requested = digests.clone();
    let absent: HashSet<Digest> =
        run_blocking(move || blobs.find_missing(&requested)).await?.into_iter().collect();
    let stored: Vec<Digest> = digests.iter().copied().filter(|digest| !absent.contains(digest)).collect();
    let foreign = app.admission.find_unreadable(caller.user(), &stored).await?;
    let needed = digests.iter().filter(|digest| absent.contains(digest) || foreign.contains(digest));
    Ok(needed.map(Digest::to_string).collect())
}

/// Stores a blob. When the response arrives, the blob is durable on a majority of the controllers.
///
/// Content that does not match the digest is refused and not kept. A blob to which no run refers may be removed after a
/// day.
///
/// With the header `Upload-Offset: N`, the body is the blob from byte N on, and the received part of an interrupted
/// upload is kept for an hour.
#[utoipa::path(operation_id = "put_blob", tag = "blobs", params(("digest" = String, Path, description = "The blob's digest: `sha256-` followed by 64 hexadecimal digits."), UploadQuery),
    request_body(content = crate::routes::parameters::Bytes, content_type = "application/octet-stream"), responses(
    (status = 201, description = "The blob was stored."),
))]
#[put("/api/v1/blobs/{digest}")]
pub(crate) async fn put(
    app: web::Data<App>,
    caller: Caller,
    scope: web::Query<UploadQuery>,
    request: HttpRequest,
    name: web::Path<String>,
    body: web::Payload,
) -> ApiResult {
    let digest = digest(&name)?;
    let workspace = scope.check_workspace(&app, &caller)?;
    app.check_storage_limit(&caller, workspace).await?;
    let limit = app.config.limits.blob;
    let blobs = app.controller.blobs();
    if let Some((offset, len)) = parse_resumed_range(&request)? {
        if len > limit {
            return Err(problem::too_large(format!("a blob has at most {limit} bytes")));
        }
        let part = BlobPart { name: part_name(&caller, digest), len, digest: Some(digest) };
        store_body(&app, &request, body, "a blob", limit, |reader| blobs.put_part(part, offset, reader))
            .await?;
    } else {
        store_body(&app, &request, body, "a blob", limit, |reader| {
            blobs.put_stream(reader, Some(digest), limit)
        })
        .await?;
    }
    app.admission.note_upload(caller.user(), workspace, vec![digest]).await?;
    Ok(HttpResponse::Created().finish())
}

/// Returns the offset at which the caller's upload of a blob continues, for the header `Upload-Offset`.
#[utoipa::path(operation_id = "resume_blob_upload", tag = "blobs", params(("digest" = String, Path, description = "The blob's digest: `sha256-` followed by 64 hexadecimal digits.")), responses(
    (status = 200, description = "The number of bytes that the server has received so far.", body = BlobUpload),
))]
#[post("/api/v1/blobs/{digest}/upload")]
pub(crate) async fn upload(app: web::Data<App>, caller: Caller, name: web::Path<String>) -> ApiResult {
    let part = part_name(&caller, digest(&name)?);
    let blobs = app.controller.blobs().local().clone();
    Ok(HttpResponse::Ok().json(BlobUpload { offset: run_blocking(move || blobs.received_len(&part)).await? }))
}

/// Returns the name under which the caller's partial upload of `digest` is stored. Users do not share partial uploads,
/// because completing one gives the right to read all of its bytes.
fn part_name(caller: &Caller, digest: Digest) -> Digest {
    Digest::of(format!("{digest} {}", caller.user()).as_bytes())
}

/// Returns the start and end offsets, within its blob, of the body of a resumable upload. Returns `None` if the upload
/// is not resumable.
fn parse_resumed_range(request: &HttpRequest) -> Result<Option<(u64, u64)>, ApiError> {
    let Some(offset) = request.headers().get(UPLOAD_OFFSET_HEADER) else { return Ok(None) };
    let offset = offset.to_str().ok().and_then(|offset| offset.parse::<u64>().ok());
    match (offset, declared_length(request.headers())) {
        (Some(offset), Some(length)) => Ok(Some((offset, offset.saturating_add(length as u64)))),
        _ => {
            Err(problem::bad_request("`Upload-Offset` must be a number of bytes, and needs `Content-Length`"))
        }
    }
}

/// Returns a blob. With the header `Range: bytes=N-`, returns the part from byte N on.
///
/// The response is aborted before its end if the blob is damaged. A caller that checks the digest itself can save the
/// server that work with the header `Tidegate-Verify: never`. After a mismatch, `Tidegate-Verify: first` makes the
/// server check and repair its copy before it responds.
#[utoipa::path(operation_id = "get_blob", tag = "blobs", params(("digest" = String, Path, description = "The blob's digest: `sha256-` followed by 64 hexadecimal digits.")), responses(
    (status = 200, description = "The blob's bytes.", body = crate::routes::parameters::Bytes, content_type = "application/octet-stream"),
    (status = 206, description = "The requested part of the blob.", body = crate::routes::parameters::Bytes, content_type = "application/octet-stream"),
))]
#[get("/api/v1/blobs/{digest}")]
pub(crate) async fn get(
    app: web::Data<App>,
    caller: Caller,
    request: HttpRequest,
    name: web::Path<String>,
) -> ApiResult {
    let digest = readable(&app, &caller, &name).await?;
    let from = first_byte(&request);
    let blobs = app.controller.blobs();
    let verify = request.headers().get(VERIFY_HEADER).map(header::HeaderValue::as_bytes);
    match verify {
        None | Some(b"never") => {}
        Some(b"first") => {
            let thread = budgets::TRANSFERS.take(1).await?;
            let blobs = blobs.clone();
            // The repair continues if the caller disconnects, so its task holds the share of the transfer budget.
            let repairing = actix_web::rt::spawn(async move {
                let _thread = thread;
                blobs.repair(digest).await
            });
            repairing.await.map_err(problem::internal)??;
        }
        Some(_) => return Err(problem::bad_request("`Tidegate-Verify` must be `never` or `first`")),
    }
    let mut reader = blobs.open_blob(digest).await?.ok_or_else(|| not_stored(&digest))?;
    if verify.is_some() {
        reader.skip_check();
    }
    let (length, body) = stream_from(reader, from)?;
    let mut response = HttpResponse::Ok();
    if from > 0 {
        if length == 0 {
            return Err(ApiError::new(
                416,
                "no-such-range",
                "The blob ends before",
                format!("blob {digest} has no byte {from}"),
            ));
        }
        let whole = from + length;
        response.status(StatusCode::PARTIAL_CONTENT);
        response.insert_header((header::CONTENT_RANGE, format!("bytes {from}-{}/{whole}", whole - 1)));
    }
    Ok(response
        .insert_header((header::ETAG, format!("\"{digest}\"")))
        .content_type("application/octet-stream")
        .no_chunking(length)
        .streaming(body))
}

/// Returns several small blobs as a tar file, in which each is named by its digest.
///
/// The file has up to 8 MiB of blobs, each of at most 1 MiB, in any order. It lacks those that do not fit, and those of
/// which this controller has no intact copy. Content of other workspaces counts as not stored. `GET /blobs/{digest}` returns
/// a blob that was left out, or the reason why there is none.
#[utoipa::path(operation_id = "read_blobs", tag = "blobs", request_body = WantedBlobs, responses(
    (status = 200, description = "A tar file with some or all of the blobs.", body = crate::routes::parameters::Bytes, content_type = "application/octet-stream"),
))]
#[post("/api/v1/blobs:read")]
pub(crate) async fn read(app: web::Data<App>, caller: Caller, wanted: JsonBody<WantedBlobs>) -> ApiResult {
    if wanted.digests.len() > MAX_BATCH_BLOBS {
        let detail = format!("a request has at most {MAX_BATCH_BLOBS} digests; send several requests");
        return Err(problem::too_large(detail).at("digests"));
    }
    let mut digests: Vec<Digest> =
        wanted.digests.iter().map(|text| digest(text)).collect::<Result<_, _>>()?;

    let mut skipped = app.admission.find_unreadable(caller.user(), &digests).await?;
    // This also drops repetitions.
    digests.retain(|digest| skipped.insert(*digest));

    let blobs = app.controller.blobs().local().clone();
    let archive = run_blocking(move || pack(read_fitting(&blobs, &digests)?)).await?;
    Ok(HttpResponse::Ok().content_type("application/octet-stream").body(archive))
}

/// Reads as many of the intact blobs among `digests` as fit into a batch.
fn read_fitting(blobs: &BlobStore, digests: &[Digest]) -> Result<Vec<(Digest, Vec<u8>)>, StoreError> {
    let mut found = Vec::new();
    let mut space = MAX_BATCH_BYTES;
    let mut reserve = |size: u64| {
        let fits = size <= space.min(MAX_BATCHED_BLOB_BYTES);
        space -= if fits { size } else { 0 };
        fits
    };

    let mut small = HashSet::new();
    blobs.visit_small(digests, &mut |digest, bytes| {
        small.insert(digest);
        if reserve(bytes.len() as u64) {
            found.push((digest, bytes.to_vec()));
        }
    })?;

    for digest in digests.iter().filter(|digest| !small.contains(digest)) {
        if blobs.len(digest)?.is_some_and(&mut reserve) {
            match blobs.get(digest) {
                // The request for this blob alone repairs it, or names the damage.
                Err(StoreError::Damaged { .. }) => {}
                bytes => found.extend(bytes?.map(|bytes| (*digest, bytes))),
            }
        }
    }
    Ok(found)
}

fn pack(blobs: Vec<(Digest, Vec<u8>)>) -> ApiResult<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (digest, bytes) in blobs {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, digest.to_string(), bytes.as_slice()).map_err(problem::internal)?;
    }
    archive.into_inner().map_err(problem::internal)
}

/// Returns whether a blob is stored, and its size.
#[utoipa::path(operation_id = "head_blob", tag = "blobs", params(("digest" = String, Path, description = "The blob's digest: `sha256-` followed by 64 hexadecimal digits.")), responses(
    (status = 200, description = "The blob exists, and `Content-Length` is its size."),
    (status = "4XX", description = "The blob is not stored, or the request is invalid."),
))]
#[head("/api/v1/blobs/{digest}")]
pub(crate) async fn head(app: web::Data<App>, caller: Caller, name: web::Path<String>) -> ApiResult {
    let digest = readable(&app, &caller, &name).await?;
    let opened = app.controller.blobs().open_blob(digest).await?;
    let length = opened.ok_or_else(|| not_stored(&digest))?.len();
    Ok(HttpResponse::Ok()
        .no_chunking(length)
        .streaming(futures_util::stream::empty::<Result<web::Bytes, !>>()))
}

/// Returns the offset N of a `Range: bytes=N-` header, or 0. Other forms of range are ignored, so that the client gets
/// the whole blob.
fn first_byte(request: &HttpRequest) -> u64 {
    let range = request.headers().get(header::RANGE).and_then(|range| range.to_str().ok());
    let from = range.and_then(|range| range.strip_prefix("bytes=")?.strip_suffix('-')?.parse().ok());
    from.unwrap_or(0)
}

/// Parses the digest `text`. Fails as if the blob were not stored, unless `caller` may read it.
async fn readable(app: &App, caller: &Caller, text: &str) -> Result<Digest, ApiError> {
    let digest = digest(text)?;
    let foreign = app.admission.find_unreadable(caller.user(), &[digest]).await?;
    if foreign.is_empty() { Ok(digest) } else { Err(not_stored(&digest)) }
}

fn digest(text: &str) -> Result<Digest, ApiError> {
    Digest::from_str(text).map_err(|error| problem::bad_request(error.to_string()))
}

fn not_stored(digest: &Digest) -> ApiError {
    ApiError::new(
        404,
        "unknown-blob",
        "The blob is not stored here",
        format!("there is no blob {digest} here"),
    )
}
