//! Detects a server that died while programs ran on it.

use std::{sync::Arc, time::Duration};

use futures::future::select_ok;
use leasehold::{LockBackend, LockKey, Runtime, timeout_at};

/// How long the server may stay unreachable, which leaves time for a deliberate restart.
const TIMEOUT_SECS: u64 = 60;

/// Inspects an unused key once a second, through each client in turn, until a call succeeds.
///
/// The attempts overlap, so a call that hangs does not delay the next, and a slow one still counts.
pub(super) async fn assert_reachable(runtime: &Runtime, clients: &[Arc<dyn LockBackend>]) {
    let start = runtime.now();
    let attempts = (0..TIMEOUT_SECS).zip(clients.iter().cycle()).map(|(second, client)| {
        Box::pin(async move {
            runtime.sleep_until(start + Duration::from_secs(second)).await;
            client.inspect(&LockKey::new("generated:probe")?).await
        })
    });
    let first_success = select_ok(attempts);

    let deadline = start + Duration::from_secs(TIMEOUT_SECS);
    let cause = match timeout_at(runtime.clock(), deadline, first_success).await {
        Some(Ok(_)) => return,
        Some(Err(error)) => error.to_string(),
        None => "timed out".to_owned(),
    };
    panic!(
        "the server became unreachable during the programs, and no call succeeded within \
         {TIMEOUT_SECS} s after them: {cause}"
    );
}
