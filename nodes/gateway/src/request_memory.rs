//! Bounds the memory of all requests under way. A request takes its part before it needs it, and waits while others have it.
//!
//! Each budget is taken at most once by a request, in the order of their fields, so requests never wait for each other in a
//! circle. Bytes that arrive have other budgets than what is parsed: a slow client holds up no small request.

use crate::guard::RouteNeed;
use crate::problem::{ApiError, bad_request, crowded, too_large};
use crate::routes::table::Route;
use actix_web::dev::Payload;
use actix_web::http::header::{self, HeaderMap};
use actix_web::web::Bytes;
use futures_util::{Stream, StreamExt};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tidegate_store::MAX_TREE_BYTES;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

const MIB: usize = 1 << 20;
/// How long a request waits for memory before it is refused.
const PATIENCE: Duration = Duration::from_secs(20);
/// A body up to this size needs no budget while it arrives: the buffers of its connection are as large.
const SMALL_BODY: usize = 16 << 10;
/// The most bytes of memory for one byte of JSON that is parsed. Lists of tiny lists or objects come near it.
const PARSED_BYTES: usize = 128;
/// What gzip and zip can make of one byte.
const COMPRESSION: usize = 1024;
/// The route that parses its body piece by piece, and takes its memory itself.
const BATCH: &str = "/api/v1/runs:batch";

/// Memory that is given back when this is dropped.
pub(crate) type TakenMemory = OwnedSemaphorePermit;

pub(crate) struct MemoryBudget {
    free: Arc<Semaphore>,
    bytes: usize,
}

impl MemoryBudget {
    fn new(bytes: usize) -> MemoryBudget {
        MemoryBudget { free: Arc::new(Semaphore::new(bytes)), bytes }
    }

    /// Waits until so many bytes are free. A request that needs more than the whole budget gets all of it.
    pub(crate) async fn take(&self, bytes: usize) -> Result<TakenMemory, ApiError> {
        let taken = timeout(PATIENCE, self.take_when_free(bytes)).await;
        taken.map_err(|_| crowded("large requests use all the memory that this controller has for them"))
    }

    async fn take_when_free(&self, bytes: usize) -> TakenMemory {
        let bytes = u32::try_from(bytes.min(self.bytes)).unwrap_or(u32::MAX);
        self.free.clone().acquire_many_owned(bytes).await.expect("the semaphore is never closed")
    }
}

pub(crate) struct RequestMemory {
    /// Parsed requests of Azure's clients, which wait for the requests that they become.
    translated: MemoryBudget,
    /// Bodies of requests without a token, which must not hold up users.
    anonymous: MemoryBudget,
    bodies: MemoryBudget,
    pub(crate) batches: MemoryBudget,
    parsed: MemoryBudget,
    /// The lists of files of folders that arrive.
    archives: MemoryBudget,
}

impl Default for RequestMemory {
    fn default() -> RequestMemory {
        RequestMemory {
            translated: MemoryBudget::new(160 * MIB),
            anonymous: MemoryBudget::new(4 * MIB),
            bodies: MemoryBudget::new(32 * MIB),
            batches: MemoryBudget::new(128 * MIB),
            parsed: MemoryBudget::new(192 * MIB),
            archives: MemoryBudget::new(256 * MIB),
        }
    }
}

impl RequestMemory {
    /// Takes the memory for parsing so many bytes of JSON. Its holders wait for no client, so this waits without a limit.
    pub(crate) async fn parse(&self, bytes: usize) -> TakenMemory {
        self.parsed.take_when_free(bytes * PARSED_BYTES).await
    }

    /// Receives JSON that becomes other requests. It keeps nothing of the budgets that those need.
    pub(crate) async fn receive_to_translate(
        &self,
        headers: &HeaderMap,
        mut body: Payload,
        limit: usize,
        too_long: impl Fn() -> ApiError,
    ) -> Result<(Bytes, TakenMemory), ApiError> {
        if matches!(body, Payload::None) {
            return Ok((Bytes::new(), self.translated.take(0).await?));
        }
        let (bytes, _arrived) = receive(&self.batches, headers, &mut body, limit, too_long).await?;
        let parsed = self.translated.take(bytes.len() * PARSED_BYTES).await?;
        Ok((bytes, parsed))
    }

    /// Takes the memory for the list of files of an archive that begins with `first`.
    pub(crate) async fn unpack(&self, first: &[u8], headers: &HeaderMap) -> Result<TakenMemory, ApiError> {
        // Each entry of a plain tar file is longer there than in memory.
        let is_plain_tar =
            first.get(257..262) == Some(b"ustar") && !matches!(first, [b'P', b'K', ..] | [0x1f, 0x8b, ..]);
        let length = declared_length(headers).unwrap_or(usize::MAX);
        let most = length.saturating_mul(if is_plain_tar { 2 } else { COMPRESSION });
        self.archives.take(most.min(2 * MAX_TREE_BYTES)).await
    }
}

/// Receives the JSON body of a route. Returns it for the handler, with the memory that parsing it may need.
pub(crate) async fn receive_json(
    memory: &RequestMemory,
    limit: usize,
    route: &Route,
    headers: &HeaderMap,
    mut body: Payload,
) -> Result<(Payload, Vec<TakenMemory>), ApiError> {
    if route.template == BATCH {
        return Ok((body, Vec::new()));
    }
    let budget = if route.need == RouteNeed::Open { &memory.anonymous } else { &memory.bodies };
    let too_long = || too_large(format!("{} accepts at most {limit} bytes", route.template));
    let (bytes, arrived) = receive(budget, headers, &mut body, limit, too_long).await?;
    let parsed = memory.parse(bytes.len()).await;
    Ok((Payload::from(bytes), arrived.into_iter().chain([parsed]).collect()))
}

/// Reads a body of at most `limit` bytes into memory of the budget.
pub(crate) async fn receive<E: Display>(
    budget: &MemoryBudget,
    headers: &HeaderMap,
    body: &mut (impl Stream<Item = Result<Bytes, E>> + Unpin),
    limit: usize,
    too_long: impl Fn() -> ApiError,
) -> Result<(Bytes, Option<TakenMemory>), ApiError> {
    let most = declared_length(headers).unwrap_or(limit);
    if most > limit {
        return Err(too_long());
    }
    let (mut bytes, mut taken) = (Vec::new(), None);
    while let Some(piece) = body.next().await {
        let piece = piece.map_err(|error| bad_request(format!("the body cannot be read: {error}")))?;
        let length = bytes.len() + piece.len();
        if length > most {
            return Err(too_long());
        }
        if length > SMALL_BODY && taken.is_none() {
            taken = Some(budget.take(most).await?);
            bytes.reserve_exact(most - bytes.len());
        }
        bytes.extend_from_slice(&piece);
    }
    Ok((bytes.into(), taken))
}

pub(crate) fn declared_length(headers: &HeaderMap) -> Option<usize> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::stream;

    async fn read(budget: &MemoryBudget, bytes: usize) -> Result<(Bytes, Option<TakenMemory>), ApiError> {
        let mut body = stream::iter([Ok::<_, String>(Bytes::from(vec![7; bytes]))]);
        receive(budget, &HeaderMap::new(), &mut body, MIB, || too_large("too long")).await
    }

    #[actix_web::test]
    async fn large_bodies_wait_for_each_other_and_small_ones_do_not() {
        tokio::time::pause();
        let budget = MemoryBudget::new(MIB);
        let first = read(&budget, MIB).await.unwrap();
        assert_eq!(read(&budget, SMALL_BODY).await.unwrap().0.len(), SMALL_BODY);
        assert_eq!(read(&budget, SMALL_BODY + 1).await.unwrap_err().word(), "crowded");
        drop(first);
        assert!(read(&budget, SMALL_BODY + 1).await.is_ok());
        assert_eq!(read(&budget, MIB + 1).await.unwrap_err().status, 413);
    }
}
