//! Keeps a link to one peer: dials until the peer answers, and again whenever the link is lost.

use std::{future::Future, io, net::SocketAddr, time::Duration};

use tokio::time::Instant;

mod backoff;

use backoff::Backoff;

use crate::{endpoint::Endpoint, error::ConnectError, link::Link, tls::PeerRole};

/// A link that lasted at least this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(1);

/// How long to wait between attempts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DialPolicy {
    /// The shortest pause. Keep it short, so that a restarted peer is found soon.
    pub min_pause: Duration,
    /// The longest pause; pauses double up to it.
    pub max_pause: Duration,
    /// How long an attempt waits for the peer's first answer; the address is looked up again for the next.
    pub attempt: Duration,
    /// Seed of the random pauses, which keep many dialers from connecting at once. Give each node its own.
    pub seed: u64,
}

impl DialPolicy {
    /// Pauses of 20 ms to 1 s, and 2 s for a first answer.
    pub fn new(seed: u64) -> Self {
        Self {
            min_pause: Duration::from_millis(20),
            max_pause: Duration::from_secs(1),
            attempt: Duration::from_secs(2),
            seed,
        }
    }
}

/// The result of one attempt.
#[derive(Debug)]
pub enum DialOutcome {
    Up(Link),
    /// The peer did not answer; the next call tries again after a pause.
    Failed(DialFailure),
}

#[derive(Debug)]
pub struct DialFailure {
    /// How many attempts have failed since the last stable link.
    pub tries: u32,
    /// The pause before the next attempt.
    pub pause: Duration,
    pub error: DialError,
}

/// Why an attempt failed.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The peer's address cannot be found at the moment.
    #[error("cannot find the peer's address: {0}")]
    Address(io::Error),
    /// The peer does not answer, or one side refuses the other.
    #[error(transparent)]
    Connect(#[from] ConnectError),
}

/// Dials one peer again and again, without end.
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
    /// `address` finds the peer's address and is called before every attempt, since the address may change.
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

    /// Waits until the previous link has closed and for the due pause, then makes one attempt. Dropping the future
    /// loses only an attempt in progress.
    pub async fn next(&mut self) -> DialOutcome {
        if let Some((link, since)) = &self.current {
            link.closed().await;
            let lasted = since.elapsed();
            self.current = None;
            if lasted >= STABLE_AFTER {
                self.backoff.reset();
            }
            // A link that is lost at once counts like a failed attempt.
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

    /// Returns the next link, after any number of attempts; logs those that fail.
    pub async fn link(&mut self) -> Link {
        loop {
            match self.next().await {
                DialOutcome::Up(link) => return link,
                DialOutcome::Failed(DialFailure { tries, pause, error }) => {
                    // Warns about the 1st, 2nd, 4th, 8th... failure only, so that a peer that is away for long does not
                    // fill the log.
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
