//! Tests whether a silent server is alive, and whether the connection to it is dead.
//!
//! A *knock* sends a few bytes on a new connection without a handshake, and times the reaction. It
//! shows cheaply whether the server is alive and idle. If so, a *probe* runs a command on a second
//! connection. If that gets a response, the silent connection is dead.

use std::{future::pending, io, time::Duration};

use futures::future::BoxFuture;
use leasehold::observe;
use leasehold_net::{FailureDetector, PROBE_DELAY, PROMPT_REACTION};
use redis::ConnectionAddr;

use super::{Dialer, KnockSupport, Peer};
use crate::connection::{Commands, probing::should_replace_connection, transport::Reaction};

impl Dialer {
    /// Knocks at this address, and returns the reaction time. Without a reaction, this never
    /// returns. Most errors count as an immediate reaction, so that a dial will report them.
    pub(crate) async fn knock(&self, address: &ConnectionAddr) -> Duration {
        let result = Box::pin(self.transport.knock(address, self.real_time.clock())).await;
        match result.map_err(|error| error.kind()) {
            Ok(Reaction { time, has_data }) => {
                if has_data {
                    self.history.record_knock(address, KnockSupport::Responds);
                } else if time <= PROBE_DELAY {
                    // A later close shows nothing, since it may be the idle timeout of a proxy.
                    self.history.record_knock(address, KnockSupport::Closed);
                }
                time
            }
            // These are the errors of a TCP and a Unix socket whose server accepts no connections.
            Err(io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock) => pending().await,
            Err(io::ErrorKind::ConnectionRefused) => {
                self.history.record_knock(address, KnockSupport::Refused);
                Duration::ZERO
            }
            Err(_) => Duration::ZERO,
        }
    }

    /// The slowest reaction that does not indicate a busy server. It allows for the distance that
    /// earlier connections have shown.
    pub(crate) fn knock_limit(&self) -> Duration {
        PROMPT_REACTION + self.history.best_round_trip().unwrap_or_default() * 2
    }

    /// Completes when another connection to the same address has shown that this one is dead.
    pub(super) fn until_dead(
        &self,
        commands: Commands,
        address: ConnectionAddr,
        peer: Peer,
    ) -> BoxFuture<'static, ()> {
        let dialer = self.weak_self.upgrade();
        Box::pin(async move {
            // The upgrade can't fail, since `self` is alive.
            let Some(dialer) = dialer else { return pending().await };
            let detector = commands.detector();
            let probe = || dialer.responds_elsewhere(&address, peer, detector);
            detector.until_dead(dialer.real_time.clock(), probe).await;
            observe::debug!(server = %address, "a connection is silent, and another answers: replacing it");
        })
    }

    /// Whether the address responds on a new connection, while that of `detector` is silent. The
    /// probe costs a handshake, so it follows only if a knock shows that the server is not busy.
    async fn responds_elsewhere(
        &self,
        address: &ConnectionAddr,
        peer: Peer,
        detector: &FailureDetector,
    ) -> bool {
        let runtime = &self.real_time;
        let is_worth_probing = detector.await_knock(runtime.clock(), self.knock(address)).await;
        let dial = || self.open_peer(address, peer, None);
        is_worth_probing && should_replace_connection(dial, detector, runtime).await
    }
}
