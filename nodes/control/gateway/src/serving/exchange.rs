//! Handles one request to a deployment: queues it, finds a free slot on an instance, and receives the response.

use super::samples::RequestSample;
use crate::app::App;
use crate::problem::{ApiError, ApiResult};
use actix_web::dev::Payload;
use actix_web::web::{self, Bytes};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tidegate_controller::Controller;
use tidegate_reconcile::assets::command;
use tidegate_reconcile::serving::instance::WatchedInstance;
use tidegate_reconcile::serving::stored::WOKEN;
use tidegate_reconcile::serving::table::RoutedDeployment;
use tidegate_scheduler::command::AssetChange;
use tidegate_scheduler::ids::Fence;
use tidegate_scheduler::serving::InstancePhase;
use tidegate_spec::RequestLimits;
use tidegate_transport::bulk::BulkStream;
use tidegate_wire::bulk::{BlobData, MAX_DATA};
use tidegate_wire::peer::{HttpRequest, HttpResponse};
use tidegate_wire::serve::{FromInstance, ToInstance};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

/// The interval at which a waiting request checks for another instance.
const POLL_INTERVAL: Duration = Duration::from_millis(15);
/// The time for which an instance is not tried again after it has refused a request.
const AFTER_REFUSAL: Duration = Duration::from_millis(100);
/// How long an instance that appears to be free may take to grant a slot.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a body that is offered to an instance without reserving a slot first.
const OFFERED_BYTES: usize = 64 << 10;
/// The status that is recorded if the caller disconnected before the response was complete, as in nginx.
const CALLER_LEFT: u16 = 499;

/// An admitted request to a deployment. It is recorded in the metrics when it is dropped.
pub(super) struct Exchange {
    app: web::Data<App>,
    pub(super) deployment: Arc<RoutedDeployment>,
    pub(super) limits: RequestLimits,
    started_at: Instant,
    latency: Option<Duration>,
    /// The status that the metrics record if the request ends now.
    counted_status: u16,
    /// The status that the instance sent. It is recorded only once the whole body has been passed on.
    response_status: u16,
    slot: Option<(BulkStream, InstanceRequestGuard)>,
    sample: Option<RequestSample>,
    /// The senders that notify the mirrored copies of this request that it has ended, and whether its caller had
    /// disconnected.
    copies: Vec<oneshot::Sender<bool>>,
}

/// A guard that counts as one of this controller's open requests at an instance until it is dropped.
struct InstanceRequestGuard(Arc<WatchedInstance>);

impl InstanceRequestGuard {
    fn new(link: &Arc<WatchedInstance>) -> InstanceRequestGuard {
        link.own.fetch_add(1, Relaxed);
        InstanceRequestGuard(link.clone())
    }
}

impl Drop for InstanceRequestGuard {
    fn drop(&mut self) {
        self.0.own.fetch_sub(1, Relaxed);
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        for copy in self.copies.drain(..) {
            let _has_ended = copy.send(self.counted_status == CALLER_LEFT);
        }
        let meter = &self.deployment.meter;
        let latency = self.latency.unwrap_or_else(|| self.started_at.elapsed());
        meter.open.fetch_sub(1, Relaxed);
        if self.slot.is_none() {
            meter.waiting.fetch_sub(1, Relaxed);
        }
        meter.count(self.counted_status, latency);
        tracing::debug!(
            workspace = %self.deployment.stored.key.workspace,
            deployment = %self.deployment.stored.key.name,
            status = self.counted_status,
            ?latency,
            "endpoint request ended"
        );
        if self
            .sample
            .take()
            .is_some_and(|sample| !sample.keep(&self.app.serving.samples, self.counted_status, latency))
        {
            meter.counts().dropped_samples += 1;
        }
    }
}

impl Exchange {
    /// Enters the deployment's queue, before the request's body is read.
    pub(super) fn enter(app: web::Data<App>, deployment: Arc<RoutedDeployment>) -> ApiResult<Exchange> {
        let limits = deployment.stored.serving().spec.limits;
        let capacity = limits.queue + limits.concurrency * deployment.ready().count() as u32;
        let earlier = deployment.meter.open.fetch_add(1, Relaxed);
        deployment.meter.waiting.fetch_add(1, Relaxed);
        let started_at = Instant::now();
        let mut new = Exchange {
            app,
            deployment,
            limits,
            started_at,
            latency: None,
            counted_status: CALLER_LEFT,
            response_status: 0,
            slot: None,
            sample: None,
            copies: Vec::new(),
        };
        if earlier >= capacity {
            return Err(new.fail(
                429,
                format!(
                    "has a full queue of {} requests (`tidegate.max_queue`); try again later",
                    limits.queue
                ),
            ));
        }
        Ok(new)
    }

    /// Sends a copy of this request to another deployment, whose metrics record the outcome.
    ///
    /// No caller reads the copy's response, so an endless one would hold its slot for ever. The copy is therefore
    /// cancelled when the caller disconnects. After a complete response, the copy still gets the time that its
    /// deployment allows, because the mirror may be the slower one.
    pub(super) fn mirror(&mut self, mut copy: Exchange, head: HttpRequest, body: Bytes) {
        let (notify, original_ended) = oneshot::channel();
        self.copies.push(notify);
        let RequestLimits { timeout_ms, queue_wait_ms, start_wait_ms, .. } = copy.limits;
        let wait_ms = if copy.deployment.ready().count() == 0 { start_wait_ms } else { queue_wait_ms };
        let cut_off = async move {
            if original_ended.await == Ok(false) {
                sleep(Duration::from_millis(timeout_ms.saturating_add(wait_ms))).await;
            }
        };
        let mirrored = async move {
            copy.send(head, &body).await?;
            drop(body);
            while copy.next_chunk().await?.is_some() {}
            ApiResult::Ok(())
        };
        actix_rt::spawn(async move {
            tokio::select! {
                _ = mirrored => {}
                () = cut_off => {}
            }
        });
    }

    /// Returns the registered model of the instance that has taken the request, if it has one.
    pub(super) fn find_model(&self) -> Option<String> {
        let (_, InstanceRequestGuard(link)) = self.slot.as_ref()?;
        // The instance may be newer than the table with which the request was routed.
        let table = self.app.serving.table();
        let deployment = table.deployments.get(&self.deployment.stored.key)?;
        let mut instances = deployment.instances.iter();
        let instance =
            instances.find(|known| known.link.as_ref().is_some_and(|own| own.fence == link.fence))?;
        deployment.stored.version_of(Some(instance.build))?.model()
    }

    /// Records a failure and returns its error. `what` completes a sentence whose subject is the deployment.
    pub(super) fn fail(&mut self, status: u16, what: impl std::fmt::Display) -> ApiError {
        let (code, title) = match status {
            400 => ("bad-request", "The request is malformed"),
            413 => ("too-large", "The request is too large"),
            429 => ("queue-full", "The deployment is busy"),
            502 => ("instance-failed", "The instance gave no answer"),
            504 => ("timeout", "The model took too long"),
            _ => ("no-instance", "The deployment has no instance"),
        };
        self.counted_status = status;
        let stored = &self.deployment.stored;
        ApiError::new(
            status,
            code,
            title,
            format!("deployment {} of endpoint {} {what}", stored.name, stored.endpoint.name),
        )
    }

    /// Sends the request to one instance, exactly once, and returns the head of its response.
    pub(super) async fn send(&mut self, head: HttpRequest, body: &[u8]) -> ApiResult<HttpResponse> {
        let first = match self.offer(&head, body).await? {
            FromInstance::Declined => self.send_in_turn(head, body).await?,
            first => first,
        };
        let FromInstance::Answer(response) = first else {
            return Err(self.fail(502, "gave a malformed answer"));
        };
        self.latency = Some(self.started_at.elapsed());
        self.response_status = response.status;
        Ok(response)
    }

    /// Sends a small request immediately to an instance that appears to be free. Returns the first message of the
    /// response, or `FromInstance::Declined` if the request was not taken.
    async fn offer(&mut self, head: &HttpRequest, body: &[u8]) -> ApiResult<FromInstance> {
        let free = self.deployment.ready().filter(|link| !link.is_silent());
        let best = free.min_by_key(|link| (link.pressure(), rand::random::<u16>()));
        let best =
            best.filter(|link| link.pressure() < self.limits.concurrency && body.len() <= OFFERED_BYTES);
        let Some(instance) = best.map(InstanceRequestGuard::new) else { return Ok(FromInstance::Declined) };
        let sent = async {
            let mut stream =
                self.app.controller.reach_instance(instance.0.node, instance.0.fence).await.ok()?;
            stream.send.send_message(&ToInstance::Offer(head.clone(), BlobData(body.to_vec()))).await.ok()?;
            Some(stream)
        };
        // An instance ignores an incomplete message, so the request can safely be sent again.
        let Ok(Some(stream)) = timeout(AFTER_REFUSAL, sent).await else { return Ok(FromInstance::Declined) };
        self.take_slot((stream, instance), head, body);
        let first = self.next().await?;
        if first == FromInstance::Declined {
            self.slot = None;
            self.sample = None;
            self.deployment.meter.waiting.fetch_add(1, Relaxed);
        }
        Ok(first)
    }

    /// Waits for a slot, and then sends the request. Returns the first message of the response.
    async fn send_in_turn(&mut self, head: HttpRequest, body: &[u8]) -> ApiResult<FromInstance> {
        let slot = self.reserve().await?;
        let stream = self.take_slot(slot, &head, body);
        let chunks = body.chunks(MAX_DATA).map(|chunk| ToInstance::Data(BlobData(chunk.to_vec())));
        for message in [ToInstance::Request(head)].into_iter().chain(chunks).chain([ToInstance::End]) {
            // If sending fails, the read below reports the cause.
            if stream.send.send_message(&message).await.is_err() {
                break;
            }
        }
        self.next().await
    }

    fn take_slot(
        &mut self,
        slot: (BulkStream, InstanceRequestGuard),
        head: &HttpRequest,
        body: &[u8],
    ) -> &mut BulkStream {
        self.deployment.meter.waiting.fetch_sub(1, Relaxed);
        self.sample = RequestSample::draw(&self.deployment.stored, head, body);
        &mut self.slot.insert(slot).0
    }

    /// Receives the next chunk of the response body. Returns `None` at its end.
    pub(super) async fn next_chunk(&mut self) -> ApiResult<Option<Bytes>> {
        let FromInstance::Data(BlobData(chunk)) = self.next().await? else {
            self.counted_status = self.response_status;
            return Ok(None);
        };
        if let Some(sample) = &mut self.sample {
            sample.add(&chunk);
        }
        Ok(Some(chunk.into()))
    }

    /// Copies bytes both ways after an upgrade, until one side closes or neither has sent any within the time limit.
    pub(super) async fn tunnel(mut self, mut from_caller: Payload, to_caller: mpsc::Sender<Bytes>) {
        self.counted_status = self.response_status;
        let limit = Duration::from_millis(self.limits.timeout_ms);
        let Some((BulkStream { send, recv }, _)) = &mut self.slot else { return };
        let last_byte = Cell::new(Instant::now());
        let inwards = async {
            while let Some(Ok(bytes)) = from_caller.next().await {
                for chunk in bytes.chunks(MAX_DATA) {
                    // Ignore send errors, so that the last bytes from an instance that has closed are still forwarded.
                    if send.send_message(&ToInstance::Data(BlobData(chunk.to_vec()))).await.is_ok() {
                        last_byte.set(Instant::now());
                    }
                }
            }
            // Wait for delivery, because dropping the stream would discard data that is still in flight.
            let _closed = send.wait_delivered().await;
        };
        let outwards = async {
            while let Ok(FromInstance::Data(BlobData(chunk))) = recv.message().await
                && to_caller.send(chunk.into()).await.is_ok()
            {
                last_byte.set(Instant::now());
            }
        };
        let idle = async {
            while let Some(left) = limit.checked_sub(last_byte.get().elapsed()) {
                sleep(left).await;
            }
        };
        tokio::select! {
            () = inwards => {}
            () = outwards => {}
            () = idle => {}
        }
    }

    async fn next(&mut self) -> ApiResult<FromInstance> {
        let limit = self.limits.timeout_ms;
        let Some((stream, _)) = &mut self.slot else { return Err(self.fail(502, "was not asked")) };
        match timeout(Duration::from_millis(limit), stream.recv.message()).await {
            Ok(Ok(FromInstance::Broken(why))) => {
                Err(self.fail(502, format!("gave no whole answer: {why:.300}")))
            }
            Ok(Ok(message)) => Ok(message),
            Ok(Err(_)) => {
                Err(self.fail(502, "lost the instance that had this request; it may have been computed"))
            }
            Err(_) => Err(self.fail(
                504,
                format!(
                    "gave no answer within {limit} ms (`--timeout`, or `request_settings.request_timeout_ms`)"
                ),
            )),
        }
    }

    /// Reserves a slot on the least busy instance. If that has no slot immediately, a reservation is also requested
    /// from a second instance, and from any that becomes free.
    async fn reserve(&mut self) -> ApiResult<(BulkStream, InstanceRequestGuard)> {
        let app = self.app.clone();
        let started_at = Instant::now();
        let mut reservations = FuturesUnordered::new();
        let mut last_cold = None;
        // The instances that were sent a reservation request. For an instance that refused, the entry holds the
        // earliest retry time.
        let mut requested: Vec<(Fence, Option<Instant>)> = Vec::new();
        loop {
            let Some(now) = app.serving.table().deployments.get(&self.deployment.stored.key).cloned() else {
                return Err(self.fail(503, "was deleted"));
            };
            requested.retain(|(_, again)| again.is_none_or(|again| Instant::now() < again));
            let others = now.ready().filter(|link| requested.iter().all(|(fence, _)| *fence != link.fence));
            let best = others.min_by_key(|link| (link.pressure(), rand::random::<u16>()));
            if let Some(link) =
                best.filter(|link| reservations.len() < 2 || link.pressure() < self.limits.concurrency)
            {
                requested.push((link.fence, None));
                reservations.push(reserve_slot(
                    &app.controller,
                    InstanceRequestGuard::new(link),
                    !reservations.is_empty(),
                ));
            } else if now.ready().next().is_none() {
                last_cold = Some(Instant::now());
                self.wait_for_start(&now, started_at)?;
            }
            // The time to reserve a free slot does not count against the queue timeout.
            let is_queued = now.ready().all(|link| link.pressure() > self.limits.concurrency);
            let reserve_time = if is_queued { Duration::ZERO } else { RESERVE_TIMEOUT };
            if last_cold.unwrap_or(started_at).elapsed()
                > Duration::from_millis(self.limits.queue_wait_ms) + reserve_time
            {
                let limit = self.limits.queue_wait_ms;
                return Err(self.fail(
                    429,
                    format!("had no free slot for {limit} ms (`request_settings.max_queue_wait_ms`)"),
                ));
            }
            tokio::select! {
                biased;
                Some((stream, instance)) = reservations.next() => match stream {
                    Some(stream) => {
                        if let Some(last) = last_cold {
                            let cold = &mut self.deployment.meter.counts().cold;
                            *cold = (cold.0 + 1, cold.1 + (last - started_at));
                        }
                        return Ok((stream, instance));
                    }
                    None => {
                        for (_, again) in requested.iter_mut().filter(|(fence, _)| *fence == instance.0.fence) {
                            *again = Some(Instant::now() + AFTER_REFUSAL);
                        }
                    }
                },
                () = sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Fails the request if no instance will become ready in time, and otherwise requests one from the leader.
    fn wait_for_start(&mut self, now: &RoutedDeployment, since: Instant) -> ApiResult<()> {
        let stored = &now.stored;
        let limit = self.limits.start_wait_ms;
        let see = || format!("`tidegate endpoint show {}` says more", stored.endpoint.name);
        if stored.is_deleted() || stored.serving().spec.scale.max == 0 {
            return Err(self.fail(503, format!("is stopped; {}", see())));
        }
        if since.elapsed() > Duration::from_millis(limit) {
            return Err(self.fail(
                503,
                format!(
                    "has had no ready instance for {} s (`tidegate.start_wait`); {}",
                    limit / 1000,
                    see()
                ),
            ));
        }
        let is_coming = now.instances.iter().any(|instance| instance.phase() > Some(InstancePhase::Stopping));
        let mut counts = now.meter.counts();
        if !is_coming && counts.woken.is_none_or(|last| last.elapsed() > Duration::from_secs(1)) {
            counts.woken = Some(Instant::now());
            let change = AssetChange::Label {
                version: None,
                labels: [(WOKEN.to_owned(), Some(String::new()))].into(),
            };
            let controller = self.app.controller.clone();
            let wake = command(stored.key.clone(), change);
            // Without a leader the wake-up fails, and the waiting request retries it after a second.
            actix_rt::spawn(async move { controller.execute_on_leader(None, wake).await });
        }
        drop(counts);
        if stored.is_broken() { Err(self.fail(503, format!("fails to start; {}", see()))) } else { Ok(()) }
    }
}

/// Waits for a slot of one instance. Nothing of the request is sent, so any failure is harmless.
async fn reserve_slot(
    controller: &Controller,
    instance: InstanceRequestGuard,
    is_repeated: bool,
) -> (Option<BulkStream>, InstanceRequestGuard) {
    let reserved = async {
        let mut stream = controller.reach_instance(instance.0.node, instance.0.fence).await.ok()?;
        stream.send.send_message(&ToInstance::Reserve { is_repeated }).await.ok()?;
        matches!(stream.recv.message().await, Ok(FromInstance::Reserved)).then_some(stream)
    };
    (reserved.await, instance)
}
