//! Routes for blobs: the content that runs read and write, addressed by digest.

use crate::app::{App, blocking};
use crate::body_stream::{blob_body, store_body};
use crate::caller::Caller;
use crate::named_fields::JsonBody;
use crate::problem::{self, ApiError, ApiResult};
use crate::routes::parameters::UploadQuery;
use actix_web::http::{StatusCode, header};
use actix_web::{HttpRequest, HttpResponse, get, head, post, put, web};
use std::collections::HashSet;
use std::convert::Infallible;
use std::str::FromStr;
use tidegate_api::MissingBlobs;
use tidegate_store::Digest;

/// Largest number of digests in one request.
const MAX_DIGESTS: usize = 4096;

/// Returns which of the given blobs are not stored. Content of other workspaces counts as not stored.
#[utoipa::path(tag = "blobs", request_body = MissingBlobs, responses(
    (status = 200, description = "The blobs that are not stored", body = MissingBlobs),
))]
#[post("/api/v1/blobs:missing")]
pub(crate) async fn missing(
    app: web::Data<App>,
    caller: Caller,
    wanted: JsonBody<MissingBlobs>,
) -> ApiResult {
    if wanted.digests.len() > MAX_DIGESTS {
        return Err(problem::too_large(format!(
            "a request has at most {MAX_DIGESTS} digests; send several requests"
        ))
        .at("digests"));
    }
    let digests: Vec<Digest> = wanted.digests.iter().map(|text| digest(text)).collect::<Result<_, _>>()?;
    let blobs = app.controller.blobs().local().clone();
    let asked = digests.clone();
    let absent: HashSet<Digest> = blocking(move || blobs.missing(&asked)).await?.into_iter().collect();
    let stored: Vec<Digest> = digests.iter().copied().filter(|digest| !absent.contains(digest)).collect();
    let foreign = app.admission.foreign(caller.user(), &stored).await?;
    let missing = digests.iter().filter(|digest| absent.contains(digest) || foreign.contains(digest));
    Ok(HttpResponse::Ok().json(MissingBlobs { digests: missing.map(Digest::to_string).collect() }))
}

/// Stores a blob. When the response arrives, it is durable on a majority of the controllers.
///
/// Content that does not match the digest is refused and not kept. A blob to which no run refers may be removed
/// after a day.
#[utoipa::path(operation_id = "put_blob", tag = "blobs", params(("digest" = String, Path, description = "`sha256-` and 64 hexadecimal digits"), UploadQuery),
    request_body(content = crate::routes::parameters::Bytes, content_type = "application/octet-stream"), responses(
    (status = 201, description = "The blob is stored"),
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
    let workspace = scope.checked(&app, &caller)?;
    app.check_room(&caller, workspace).await?;
    let limit = app.config.limits.blob;
    store_body(&app, &request, body, "a blob", limit, |reader| {
        app.controller.blobs().put_stream(reader, Some(digest), limit)
    })
    .await?;
    app.admission.note_upload(caller.user(), workspace, vec![digest]).await?;
    Ok(HttpResponse::Created().finish())
}

/// Returns a blob, or the part that begins at byte N with the header `Range: bytes=N-`.
#[utoipa::path(operation_id = "get_blob", tag = "blobs", params(("digest" = String, Path, description = "`sha256-` and 64 hexadecimal digits")), responses(
    (status = 200, description = "The blob's bytes", body = crate::routes::parameters::Bytes, content_type = "application/octet-stream"),
    (status = 206, description = "The requested part of the blob", body = crate::routes::parameters::Bytes, content_type = "application/octet-stream"),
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
    let (length, body) = blob_body(&app, digest, from).await?.ok_or_else(|| not_stored(&digest))?;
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

/// Returns whether a blob is stored, and its size.
#[utoipa::path(operation_id = "head_blob", tag = "blobs", params(("digest" = String, Path, description = "`sha256-` and 64 hexadecimal digits")), responses(
    (status = 200, description = "The blob is stored; `Content-Length` is its size"),
    (status = "4XX", description = "The blob is not stored, or the request is wrong"),
))]
#[head("/api/v1/blobs/{digest}")]
pub(crate) async fn head(app: web::Data<App>, caller: Caller, name: web::Path<String>) -> ApiResult {
    let digest = readable(&app, &caller, &name).await?;
    let opened = app.controller.blobs().open_blob(digest).await?;
    let length = opened.ok_or_else(|| not_stored(&digest))?.len();
    Ok(HttpResponse::Ok()
        .no_chunking(length)
        .streaming(futures_util::stream::empty::<Result<web::Bytes, Infallible>>()))
}

/// Offset at which the response begins. Other forms of ranges are ignored, so that the client gets the whole blob.
fn first_byte(request: &HttpRequest) -> u64 {
    let range = request.headers().get(header::RANGE).and_then(|range| range.to_str().ok());
    let from = range.and_then(|range| range.strip_prefix("bytes=")?.strip_suffix('-')?.parse().ok());
    from.unwrap_or(0)
}

/// The digest, if the user may read its blob.
async fn readable(app: &App, caller: &Caller, text: &str) -> Result<Digest, ApiError> {
    let digest = digest(text)?;
    let foreign = app.admission.foreign(caller.user(), &[digest]).await?;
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
