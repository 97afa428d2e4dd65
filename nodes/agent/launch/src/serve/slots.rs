//! Manages the request slots of an instance and the queue for them, and measures the load of both.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tidegate_wire::serve::InstanceReport;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::Instant,
};

/// The approximate period over which the load is averaged.
const LOAD_WINDOW: Duration = Duration::from_secs(2);

pub(super) struct RequestSlots {
    free: Arc<Semaphore>,
    count: u32,
    pub(super) phase: watch::Sender<SlotsPhase>,
    meter: Mutex<LoadMeter>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct SlotsPhase {
    is_ready: bool,
    is_stopping: bool,
    has_had_request: bool,
}

impl SlotsPhase {
    fn takes_requests(self) -> bool {
        self.is_ready && !self.is_stopping
    }
}

struct LoadMeter {
    open: u32,
    /// The total time that all requests have been open, up to `since`.
    total: Duration,
    since: Instant,
    /// Earlier values of `total`.
    samples: VecDeque<(Instant, Duration)>,
}

impl LoadMeter {
    fn add(&mut self, requests: i32) {
        let now = Instant::now();
        self.total += (now - self.since) * self.open;
        self.since = now;
        self.open = self.open.saturating_add_signed(requests);
    }
}

/// A guard that counts a request as load until it is dropped.
pub(super) struct CountedRequest(Arc<RequestSlots>);

impl Drop for CountedRequest {
    fn drop(&mut self) {
        self.0.meter().add(-1);
    }
}

/// A slot, and the load of the request that has it.
pub(super) type HeldSlot = (OwnedSemaphorePermit, CountedRequest);

impl RequestSlots {
    pub(super) fn new(count: u32) -> Self {
        let since = Instant::now();
        let total = Duration::ZERO;
        let samples = [(since, total)].into();
        let meter = LoadMeter { open: 0, total, since, samples };
        let free = Arc::new(Semaphore::new(count as usize));
        Self { free, count, phase: watch::Sender::default(), meter: Mutex::new(meter) }
    }

    fn meter(&self) -> MutexGuard<'_, LoadMeter> {
        self.meter.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn count(self: &Arc<Self>) -> CountedRequest {
        self.meter().add(1);
        // Report the first request at once: if it crashes the server, the leader must know that the server had started
        // successfully.
        self.phase.send_if_modified(|phase| !std::mem::replace(&mut phase.has_had_request, true));
        CountedRequest(self.clone())
    }

    /// Waits for a slot, in the order of arrival. Returns `None` once the instance accepts no requests.
    pub(super) async fn reserve(&self) -> Option<OwnedSemaphorePermit> {
        let mut phase = self.phase.subscribe();
        tokio::select! {
            biased;
            _ = phase.wait_for(|phase| !phase.takes_requests()) => None,
            slot = self.free.clone().acquire_owned() => slot.ok(),
        }
    }

    /// Takes a slot without waiting. Returns `None` if none is free, a request is waiting for it, or the instance
    /// accepts no requests.
    pub(super) fn take_free(&self) -> Option<OwnedSemaphorePermit> {
        if !self.phase.borrow().takes_requests() {
            return None;
        }
        self.free.clone().try_acquire_owned().ok()
    }

    pub(super) fn report(&self) -> InstanceReport {
        let SlotsPhase { is_ready, is_stopping, .. } = *self.phase.borrow();
        let mut meter = self.meter();
        meter.add(0);
        let now = meter.since;
        let total = meter.total;
        while meter.samples.get(1).is_some_and(|(at, _)| now - *at >= LOAD_WINDOW) {
            meter.samples.pop_front();
        }
        meter.samples.push_back((now, total));
        let (then, before) = meter.samples[0];
        let load = ((total - before).as_nanos() * 1000).div_ceil((now - then).max(LOAD_WINDOW).as_nanos());
        InstanceReport { is_ready, is_stopping, open: meter.open, load: load as u64 }
    }

    pub(super) fn set_ready(&self, is_ready: bool) {
        self.phase.send_modify(|phase| phase.is_ready = is_ready);
    }

    pub(super) async fn wait_until_unready(&self) {
        // `self` owns the sender, so waiting cannot fail.
        drop(self.phase.subscribe().wait_for(|phase| !phase.is_ready).await);
    }

    pub(super) fn stop(&self) {
        self.phase.send_modify(|phase| phase.is_stopping = true);
    }

    pub(super) async fn wait_for_stop(&self) {
        // `self` owns the sender, so waiting cannot fail.
        drop(self.phase.subscribe().wait_for(|phase| phase.is_stopping).await);
    }

    /// Waits until no request holds a slot.
    pub(super) async fn wait_until_empty(&self) {
        drop(self.free.acquire_many(self.count).await);
    }
}
