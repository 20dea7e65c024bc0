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

/// Whether the test message has reached a subscriber.
#[derive(Clone, Copy)]
enum Outcome {
    Passed,
    Failed,
}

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
        // The probe makes a connection that leads to a replica reconnect to the primary. Its result
        // is not needed.
        let _healthy = node.probe().await.is_ok();

        let tests = (0..node.lane_count()).map(|index| test_connection(node, index, channel));
        let failed_links: Vec<Link> = join_all(tests).await.into_iter().flatten().collect();
        let outcome = if failed_links.is_empty() { Outcome::Passed } else { Outcome::Failed };

        let decision = self.0.lock().record_test(outcome);
        if decision == Decision::Reconnect {
            failed_links.iter().for_each(|link| link.abandon());
        }
        decision
    }
}

/// Publishes on the node's connection with this index. Returns that connection if it has failed the
/// test: the server says that no subscriber received the message. An error is not such a failure.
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
    fn record_test(&mut self, outcome: Outcome) -> Decision {
        match outcome {
            Outcome::Passed => {
                *self = Self::default();
                Decision::Keep
            }
            Outcome::Failed if self.failures_to_ignore > 0 => {
                self.failures_to_ignore -= 1;
                Decision::Keep
            }
            Outcome::Failed => {
                self.failures_to_ignore = 1 << self.reconnects.min(MAX_BACKOFF_EXPONENT);
                self.reconnects += 1;
                Decision::Reconnect
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records 20 failed tests, and returns the indices of those that cause a reconnect.
    fn reconnects_in_20_failures(backoff: &mut ReconnectBackoff) -> Vec<u32> {
        (0..20).filter(|_| backoff.record_test(Outcome::Failed) == Decision::Reconnect).collect()
    }

    #[test]
    fn reconnects_back_off_exponentially_until_a_test_passes() {
        let mut backoff = ReconnectBackoff::default();
        assert_eq!(reconnects_in_20_failures(&mut backoff), [0, 2, 5, 10, 19]);

        assert_eq!(backoff.record_test(Outcome::Passed), Decision::Keep);
        assert_eq!(reconnects_in_20_failures(&mut backoff), [0, 2, 5, 10, 19]);
    }
}
