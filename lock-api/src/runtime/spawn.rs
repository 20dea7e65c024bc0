//! The task spawner trait, and its tokio implementation.

use std::{
    fmt::Debug,
    hash::{Hash as _, Hasher},
};

use futures::future::BoxFuture;
use tokio::runtime::Handle;

/// A spawner for background tasks.
pub trait Spawn: Debug + Send + Sync + 'static {
    /// Spawns `task`, which runs to completion.
    fn spawn(&self, task: BoxFuture<'static, ()>);

    /// Returns `true` if the current thread can spawn a task. With tokio, this requires a runtime
    /// context.
    fn can_spawn(&self) -> bool {
        true
    }

    /// Returns an ID for the executor that the current thread spawns onto, if there can be several.
    ///
    /// A task that must outlive any one executor is spawned on each of them.
    fn executor(&self) -> u64 {
        0
    }
}

/// A spawner that uses whichever tokio runtime is current when a task is spawned.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokioSpawn;

impl Spawn for TokioSpawn {
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime.
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        current_handle().spawn(task);
    }

    fn can_spawn(&self) -> bool {
        Handle::try_current().is_ok()
    }

    fn executor(&self) -> u64 {
        let Ok(handle) = Handle::try_current() else { return 0 };
        let mut number = IdHasher(0);
        handle.id().hash(&mut number);
        number.0
    }
}

/// Tokio's executor, which this thread must be on. Tokio's own message would not say who needs it.
pub(super) fn current_handle() -> Handle {
    Handle::try_current().unwrap_or_else(|_| {
        panic!(
            "Leasehold needs a tokio runtime, and this thread is on none: call it within `#[tokio::main]`, `#[tokio::test]` or \
             `Runtime::block_on` of tokio (other executors: `leasehold::Runtime::background` or `new`)"
        )
    })
}

/// A hasher that extracts the number from a tokio runtime ID.
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(self.0.rotate_left(8) ^ u64::from(*byte));
        }
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = number;
    }
}
