//! Checks the sizes of the operations' futures. It is here because it needs a connected backend.

use std::{sync::Arc, time::Duration};

use leasehold::{LeaseId, LockKey, Ttl, backend::AcquireRequest};

use super::scripted::Scripted;
use crate::{
    args::{AcquireArgs, ReleaseKind},
    config::ScriptPath,
    node::{Priority, RetryPolicy},
};

/// The future of each operation is copied to the heap once, so it must be small.
#[tokio::test]
async fn operation_futures_stay_small() {
    let machine = Scripted::start(ScriptPath::Batched).await;
    let core = machine.backend.core();
    let id = LeaseId::from_bytes([1; 16]);
    let ttl = Ttl::new(Duration::from_secs(1)).unwrap();
    let request = AcquireRequest::new(LockKey::new("a").unwrap(), id, ttl);
    let args = Arc::new(AcquireArgs::new(&request, &core.keyspace));

    let no_ticket = None;
    let acquiring = core.acquire(&args, no_ticket, Priority::Holder, RetryPolicy::UntilTimeout);
    assert!(size_of_val(&acquiring) < 1_600, "{}", size_of_val(&acquiring));

    let releasing = core.release(request.key(), id, ReleaseKind::Plain, RetryPolicy::UntilTimeout);
    assert!(size_of_val(&releasing) < 1_200, "{}", size_of_val(&releasing));
}
