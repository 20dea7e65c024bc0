//! Sends knocks, and remembers how each address has treated them.
//!
//! A *knock* sends a few bytes on a new connection without a handshake, and times the reaction. It
//! shows cheaply whether a silent server is alive. Some proxies ignore knocks, so the lack of a
//! reaction means something only at an address that has responded before.

use std::{future::pending, io, time::Duration};

use leasehold::__internal::Mutex;
use leasehold_net::{PROBE_DELAY, PROMPT_REACTION};
use redis::ConnectionAddr;

use super::Dialer;
use crate::connection::transport::Reaction;

impl Dialer {
    /// Knocks at this address, and returns the reaction time. Without a reaction, this never
    /// returns. Most errors count as an immediate reaction, so that a dial will report them.
    pub(crate) async fn knock(&self, address: &ConnectionAddr) -> Duration {
        let result = Box::pin(self.transport.knock(address, self.real_time.clock())).await;
        match result.map_err(|error| error.kind()) {
            Ok(Reaction { time, has_data }) => {
                if has_data {
                    self.knocks.record(address, KnockSupport::Responds);
                } else if time <= PROBE_DELAY {
                    // A later close shows nothing, since it may be the idle timeout of a proxy.
                    self.knocks.record(address, KnockSupport::Closed);
                }
                time
            }
            // These are the errors of a TCP and a Unix socket whose server accepts no connections.
            Err(io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock) => pending().await,
            Err(io::ErrorKind::ConnectionRefused) => {
                self.knocks.record(address, KnockSupport::Refused);
                Duration::ZERO
            }
            Err(_) => Duration::ZERO,
        }
    }

    /// The slowest reaction that does not indicate a busy server. It allows for the distance that
    /// earlier connections have shown.
    pub(crate) fn knock_limit(&self) -> Duration {
        PROMPT_REACTION + self.best_round_trip.lock().unwrap_or_default() * 2
    }
}

/// How an address has treated knocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KnockSupport {
    /// No knock has had a reaction.
    Unknown,
    /// The port was closed, as during a restart.
    Refused,
    /// The peer accepted the connection, and closed it without a response. A full server, or a load
    /// balancer without a server, does that to every connection.
    Closed,
    /// The peer has sent data. Only this proves that the address does not ignore knocks.
    Responds,
}

/// The [`KnockSupport`] of each address that has reacted to a knock.
#[derive(Default)]
pub(crate) struct KnockHistory(Mutex<Vec<(ConnectionAddr, KnockSupport)>>);

impl KnockHistory {
    pub(crate) fn get(&self, address: &ConnectionAddr) -> KnockSupport {
        let entries = self.0.lock();
        let entry = entries.iter().find(|(known, _)| known == address);
        entry.map_or(KnockSupport::Unknown, |(_, support)| *support)
    }

    /// Replaces an earlier observation, unless that was a response.
    fn record(&self, address: &ConnectionAddr, support: KnockSupport) {
        let mut entries = self.0.lock();
        match entries.iter_mut().find(|(known, _)| known == address) {
            Some((_, KnockSupport::Responds)) => {}
            Some((_, earlier)) => *earlier = support,
            None => entries.push((address.clone(), support)),
        }
    }

    pub(crate) fn forget(&self, address: &ConnectionAddr) {
        self.0.lock().retain(|(known, _)| known != address);
    }
}
