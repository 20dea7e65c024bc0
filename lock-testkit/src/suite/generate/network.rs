//! A simulated network link with random delays and message loss.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use leasehold::{Effect, Error, ErrorKind, LockBackend, Result};

use super::program::Link;
use crate::{
    call::{Request, Response, backend_by_call},
    split_mix::{GOLDEN_GAMMA, split_mix},
};

/// A backend wrapper that delays and loses requests and responses.
///
/// A lost message fails the call with an unknown effect, without waiting for a timeout. No message
/// remains in flight after its call has completed or been dropped.
#[derive(Debug)]
pub struct Network<B> {
    inner: B,
    link: Link,
    /// The state of a SplitMix64 generator.
    draws: AtomicU64,
}

impl<B: LockBackend> Network<B> {
    /// Puts `inner` behind `link`. Each `client` has its own random stream, so that its calls don't
    /// change the delays and losses of the others.
    #[must_use]
    pub const fn new(inner: B, link: Link, client: u64) -> Self {
        let seed = link.seed ^ client.wrapping_mul(GOLDEN_GAMMA);
        Self { inner, link, draws: AtomicU64::new(seed) }
    }

    /// Simulates the transit of one request or response. Fails if the message is lost.
    async fn transmit(&self) -> Result<()> {
        let lost = self.random_below(1_000) < u64::from(self.link.loss);
        let max_micros = u64::try_from(self.link.delay.as_micros()).unwrap_or(u64::MAX);
        let delay = Duration::from_micros(self.random_below(max_micros.saturating_add(1)));

        self.inner.runtime().sleep(delay).await;
        if lost {
            let message = "the connection was lost";
            return Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, message));
        }
        Ok(())
    }

    /// Returns a random number in `0..bound`.
    fn random_below(&self, bound: u64) -> u64 {
        split_mix(&mut self.draws.fetch_add(GOLDEN_GAMMA, Ordering::Relaxed)) % bound.max(1)
    }

    async fn call(&self, request: Request) -> Result<Response> {
        self.transmit().await?;
        let response = request.send_to(&self.inner).await;
        self.transmit().await?;
        response
    }
}

backend_by_call!(impl<B: LockBackend> LockBackend for Network<B> as inner);
