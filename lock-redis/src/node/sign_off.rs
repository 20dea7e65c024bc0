//! Removes this process from a server's registry, so that no quarantine waits for it.

use std::time::Duration;

use leasehold::{Result, Timestamp};

use super::server::Node;

/// For how long into an outage one sign-off is retried. A shutdown then begins another.
const SIGN_OFF_TIMEOUT: Duration = Duration::from_millis(1_500);
const SIGN_OFF_RETRY_DELAY: Duration = Duration::from_millis(50);

impl Node {
    /// Deregisters this process with a last heartbeat to the current primary.
    pub(crate) async fn sign_off(&self) -> Result<()> {
        let now = self.connector.runtime().now();
        let until = self.unreachable_since().unwrap_or(now) + SIGN_OFF_TIMEOUT;
        self.check_until(until).await?;

        // A heartbeat removes an entry only if the process knows its expiry. If an earlier
        // heartbeat's response was not read, it has learned that expiry only now.
        if self.registration().is_some_and(|registration| registration.has_needless_entry()) {
            self.check_until(until).await?;
        }
        Ok(())
    }

    /// Retries a check through the short outage of a restart or a planned failover.
    async fn check_until(&self, until: Timestamp) -> Result<()> {
        let runtime = self.connector.runtime();
        loop {
            match self.check(None, &mut None).await {
                Err(error) if error.is_retryable() && runtime.now() < until => {
                    runtime.sleep(SIGN_OFF_RETRY_DELAY).await;
                }
                result => return result,
            }
        }
    }
}
