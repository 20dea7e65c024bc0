//! Slow and lossy connections.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use leasehold::{Effect, Error, ErrorKind, LockBackend, Result};

use super::program::Link;
use crate::call::{Request, Response, backend_by_call};

/// A connection to a backend that delays and loses requests and replies.
///
/// A lost message is noticed at once: the answer is an error with an unknown effect. Once a call
/// was dropped or answered, none of its messages is still under way.
#[derive(Debug)]
pub struct Network<B> {
    inner: B,
    link: Link,
    /// The state of a SplitMix64 generator.
    draws: AtomicU64,
}

impl<B: LockBackend> Network<B> {
    /// Puts `inner` behind this link. Each client has its own stream of delays and losses, so that
    /// the calls of one client do not change those of the others.
    #[must_use]
    pub const fn new(inner: B, link: Link, client: u64) -> Self {
        let first = link.seed ^ client.wrapping_mul(STEP);
        Self { inner, link, draws: AtomicU64::new(first) }
    }

    /// Waits as long as one message takes, a request or a reply. Fails if the message is lost.
    async fn message(&self) -> Result<()> {
        let lost = self.draw(1_000) < u64::from(self.link.loss);
        let longest = u64::try_from(self.link.delay.as_micros()).unwrap_or(u64::MAX);
        let delay = Duration::from_micros(self.draw(longest.saturating_add(1)));
        self.inner.runtime().sleep(delay).await;
        if lost {
            let message = "the connection was lost";
            return Err(Error::new(ErrorKind::Unavailable, Effect::Unknown, message));
        }
        Ok(())
    }

    /// A number below `bound`.
    fn draw(&self, bound: u64) -> u64 {
        split_mix(&mut self.draws.fetch_add(STEP, Ordering::Relaxed)) % bound.max(1)
    }

    async fn call(&self, ask: Request) -> Result<Response> {
        self.message().await?;
        let answer = ask.send_to(&self.inner).await;
        self.message().await?;
        answer
    }
}

/// The next number of the SplitMix64 generator with this state.
pub(crate) const fn split_mix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(STEP);
    mix(*state)
}

/// The finalizer of SplitMix64: Steele, Lea and Flood 2014.
pub(crate) const fn mix(state: u64) -> u64 {
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// What SplitMix64 adds to its state for each number: 2⁶⁴ divided by the golden ratio.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

backend_by_call!(impl<B: LockBackend> LockBackend for Network<B> as inner);
