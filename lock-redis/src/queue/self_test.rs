//! Tests whether a process receives the messages that its own commands publish.
//!
//! After a failover, the subscription and the command connections can lead to different servers.
//! Waiters would then get no messages. So the listener periodically publishes a test message to
//! itself on each command connection, and reconnects if that reaches no subscriber.

use leasehold::__internal::{Mutex, join_all};
use redis::Value;

use crate::node::{Link, Node};

/// The text of the test message.
pub(super) const SELF_TEST_MESSAGE: &str = "beat";

/// At most 2 to the power of this many failed tests are ignored between two reconnects.
const MAX_BACKOFF_EXPONENT: u32 = 10;

/// What to do with the subscription after a test.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Keep,
    Reconnect,
}

/// The self-test of one subscription.
#[derive(Debug, Default)]
pub(super) struct SelfTest(Mutex<ReconnectBackoff>);

impl SelfTest {
    /// Publishes the test message to `channel` on each of the node's command connections.
    ///
    /// With [`Decision::Reconnect`], the connections that failed the test are abandoned too, since
    /// they may be the ones that lead to the old server.
    pub(super) async fn run(&self, node: &Node, channel: &str) -> Decision {
        // Only the side effect matters: a connection to a replica reconnects to its primary.
        let _healthy = node.probe().await.is_ok();

        let tests = (0..node.lane_count()).map(|index| test_connection(node, index, channel));
        let failed_links: Vec<Link> = join_all(tests).await.into_iter().flatten().collect();
        if failed_links.is_empty() {
            self.0.lock().reset();
            return Decision::Keep;
        }

        let decision = self.0.lock().record_failed_test();
        if decision == Decision::Reconnect {
            failed_links.iter().for_each(|link| link.abandon());
        }
        decision
    }
}

/// Publishes on the node's connection with this index. Returns that connection if the server says
/// that no subscriber received the message.
async fn test_connection(node: &Node, index: usize, channel: &str) -> Option<Link> {
    let link = node.link(index).await.ok()?;
    let mut publish = redis::cmd("PUBLISH");
    publish.arg(channel).arg(SELF_TEST_MESSAGE);
    matches!(link.command(&publish).await, Ok(Value::Int(0))).then_some(link)
}

/// Spaces out the reconnects while the test keeps failing. An address can lead to the old server
/// for a while, and some proxies report a wrong number of subscribers.
#[derive(Debug, Default)]
struct ReconnectBackoff {
    /// How many reconnects there have been since the last successful test.
    reconnects: u32,
    failures_to_ignore: u32,
}

impl ReconnectBackoff {
    fn reset(&mut self) {
        *self = Self::default();
    }

    fn record_failed_test(&mut self) -> Decision {
        if self.failures_to_ignore > 0 {
            self.failures_to_ignore -= 1;
            return Decision::Keep;
        }

        self.failures_to_ignore = 1 << self.reconnects.min(MAX_BACKOFF_EXPONENT);
        self.reconnects += 1;
        Decision::Reconnect
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_subscription_repairs_back_off_exponentially() {
        let mut backoff = ReconnectBackoff::default();

        let reconnected_at: Vec<_> =
            (0..20).filter(|_| backoff.record_failed_test() == Decision::Reconnect).collect();
        assert_eq!(reconnected_at, [0, 2, 5, 10, 19]);

        backoff.reset();
        assert_eq!(backoff.record_failed_test(), Decision::Reconnect);
    }
}
