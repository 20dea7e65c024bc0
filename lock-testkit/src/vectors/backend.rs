//! A [`Machine`] for any backend on a virtual clock.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use leasehold::{Capability, Clock as _, KeyState, LockBackend, LockKey, Timestamp, VirtualClock};

use super::{Answer, Machine, Operation, Outcome, calls::Calls};

/// A backend and its clock. It must be used within a single-threaded tokio runtime: waiters are
/// tasks.
#[derive(Debug)]
pub struct BackendMachine {
    calls: Calls,
    clock: VirtualClock,
    began: Timestamp,
}

impl BackendMachine {
    /// The machine of a backend that uses `clock`. The vector begins at the clock's present time.
    #[must_use]
    pub fn new(backend: impl LockBackend, clock: VirtualClock) -> Self {
        Self { calls: Calls::new(Arc::new(backend)), began: clock.now(), clock }
    }
}

#[async_trait]
impl Machine for BackendMachine {
    fn can(&self, capability: Capability) -> bool {
        self.calls.can(capability)
    }

    async fn apply(&mut self, at: Duration, operation: &Operation) -> Answer {
        let passed = (self.began + at).since(self.clock.now());
        self.clock.advance(passed).await;
        let mut events = self.calls.events().await;
        let outcome = if let Operation::Acquire { request, deadline } = operation {
            self.calls.wait(request, self.began + *deadline);
            self.clock.settle().await;
            self.calls.answered().await.unwrap_or(Outcome::Queued)
        } else {
            self.calls.make(operation).await
        };
        self.clock.settle().await;
        events.extend(self.calls.events().await);
        Answer { outcome, events }
    }

    async fn inspect(&mut self, _at: Duration, key: &LockKey) -> KeyState {
        self.calls.inspect(key).await
    }
}
