//! Maintains a link to one peer by dialling until the peer responds, and again whenever the link is lost.

use std::{future::Future, io, net::SocketAddr, time::Duration};

use tokio::time::Instant;

mod backoff;

use backoff::Backoff;

use crate::{endpoint::Endpoint, error::ConnectError, link::Link, tls::PeerRole};

/// The time that a link must last in order to reset the back-off.
const STABLE_AFTER: Duration = Duration::from_secs(1);

/// The back-off and timeout settings for connection attempts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DialPolicy {
    /// The minimum delay between attempts. Keep it short, so that a restarted peer is found soon.
    pub min_pause: Duration,
    /// The maximum delay between attempts. The delay doubles up to this value.
    pub max_pause: Duration,
    /// The time that an attempt waits for the peer's first response. The address is looked up again for the next
    /// attempt.
    pub attempt: Duration,
    /// The seed for the random delays, which keep many dialers from connecting at once. Give each node its own seed.
    pub seed: u64,
}

impl DialPolicy {
    /// Creates a policy with delays from 20 ms to 1 s, and a timeout of 2 s for the peer's first response.
    pub fn new(seed: u64) -> Self {
        Self {
            min_pause: Duration::from_millis(20),
            max_pause: Duration::from_secs(1),
            attempt: Duration::from_secs(2),
            seed,
        }
    }
}

/// The result of one connection attempt.
#[derive(Debug)]
pub enum DialOutcome {
    Up(Link),
    /// The attempt failed. The next call to `Dialer::next` retries after a delay.
    Failed(DialFailure),
}

#[derive(Debug)]
pub struct DialFailure {
    /// The number of attempts that have failed since the last stable link.
    pub tries: u32,
    /// The delay before the next attempt.
    pub pause: Duration,
    pub error: DialError,
}

/// The reason why a connection attempt failed.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The peer's address cannot be found at the moment.
    #[error("cannot find the peer's address: {0}")]
    Address(io::Error),
    /// The peer does not respond, or one side refuses the other.
    #[error(transparent)]
    Connect(#[from] ConnectError),
}

/// Connects to one peer, and retries or reconnects indefinitely with back-off.
pub struct Dialer<F> {
    endpoint: Endpoint,
    expected: PeerRole,
    address: F,
    attempt: Duration,
    backoff: Backoff,
    current: Option<(Link, Instant)>,
    pause: Option<Duration>,
}

impl<F> std::fmt::Debug for Dialer<F> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Dialer")
            .field("expected", &self.expected)
            .field("tries", &self.backoff.tries())
            .finish_non_exhaustive()
    }
}

impl<F, A> Dialer<F>
where
    F: FnMut() -> A,
    A: Future<Output = io::Result<SocketAddr>>,
{
    /// Creates a dialer for a peer that must have the role `expected`. `address` resolves the peer's address, and is
    /// called before every attempt, since the address may change.
    pub fn new(endpoint: Endpoint, expected: PeerRole, policy: DialPolicy, address: F) -> Self {
        Self {
            endpoint,
            expected,
            address,
            attempt: policy.attempt,
            backoff: Backoff::new(&policy),
            current: None,
            pause: None,
        }
    }

    /// Waits for the previous link to close and for any back-off delay, then makes one connection attempt. Dropping the
    /// future loses only an attempt in progress.
    pub async fn next(&mut self) -> DialOutcome {
        if let Some((link, since)) = &self.current {
            link.closed().await;
            let lasted = since.elapsed();
            self.current = None;
            if lasted >= STABLE_AFTER {
                self.backoff.reset();
            }
            // A link that is lost immediately counts as a failed attempt for the backoff.
            self.pause = Some(self.backoff.pause());
        }
        if let Some(pause) = self.pause {
            tokio::time::sleep(pause).await;
            self.pause = None;
        }
        match self.attempt().await {
            Ok(link) => {
                self.current = Some((link.clone(), Instant::now()));
                DialOutcome::Up(link)
            }
            Err(error) => {
                let pause = self.backoff.pause();
                self.pause = Some(pause);
                DialOutcome::Failed(DialFailure { tries: self.backoff.tries(), pause, error })
            }
        }
    }

    /// Retries until a connection attempt succeeds, and returns the new link. Failed attempts are logged.
    pub async fn link(&mut self) -> Link {
        loop {
            match self.next().await {
                DialOutcome::Up(link) => return link,
                DialOutcome::Failed(DialFailure { tries, pause, error }) => {
                    // Warn only about the 1st, 2nd, 4th, 8th... failure, so that a peer that stays down does not flood
                    // the log.
                    if tries.is_power_of_two() {
                        tracing::warn!(tries, next_in = ?pause, %error, "cannot reach the peer; trying again");
                    } else {
                        tracing::debug!(tries, next_in = ?pause, %error, "cannot reach the peer; trying again");
                    }
                }
            }
        }
    }

    async fn attempt(&mut self) -> Result<Link, DialError> {
        let address = (self.address)().await.map_err(DialError::Address)?;
        Ok(self.endpoint.connect_unless_silent(address, self.expected, self.attempt).await?)
    }
}
