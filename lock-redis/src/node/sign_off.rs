//! Removes this process from a server's registry, so that no quarantine waits for it.
//!
//! There is no command for that. The heartbeat of a process that holds nothing removes its entry,
//! so the process *signs off* with a last heartbeat.

use std::time::Duration;

use leasehold::{Result, Timestamp};

use super::{check::SendHeartbeat, server::Node};

/// For how long a sign-off is retried. If the server is already unreachable, this counts from the
/// start of the outage.
const SIGN_OFF_TIMEOUT: Duration = Duration::from_millis(1_500);
const SIGN_OFF_RETRY_DELAY: Duration = Duration::from_millis(50);

impl Node {
    /// Deregisters this process with a last heartbeat to the current primary.
    pub(crate) async fn sign_off(&self) -> Result<()> {
        let now = self.connector.runtime().now();
        let until = self.unreachable_since().unwrap_or(now) + SIGN_OFF_TIMEOUT;
        self.send_heartbeat_with_retries(until).await?;

        // The entry may have survived: to remove it, the process must know when it expires. If the
        // response to an earlier heartbeat was lost, it has learned that only from the one above.
        if self.registration().is_some_and(|registration| registration.has_needless_entry()) {
            self.send_heartbeat_with_retries(until).await?;
        }
        Ok(())
    }

    /// Follows any failover and sends a heartbeat. Retries through the short outage of a restart
    /// or a planned failover.
    async fn send_heartbeat_with_retries(&self, until: Timestamp) -> Result<()> {
        let runtime = self.connector.runtime();
        loop {
            match self.check_server(SendHeartbeat::Always).await.result {
                Err(error) if error.is_retryable() && runtime.now() < until => {
                    runtime.sleep(SIGN_OFF_RETRY_DELAY).await;
                }
                result => return result,
            }
        }
    }
}
