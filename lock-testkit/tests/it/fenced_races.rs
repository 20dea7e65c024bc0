//! Tests that `check_fenced_store` catches a store whose accesses are not atomic.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{
    collections::HashMap,
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::FutureExt as _;
use leasehold::{
    Effect, Error, ErrorKind, Result, async_trait,
    fenced::{Admission, Fence, FenceGate, FencedAccess, FencedStore, checked_name},
};
use leasehold_testkit::suite::check_fenced_store;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Read,
    Write,
    Remove,
}

/// Where an access waits, as it would between two requests to a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Split {
    /// After it has checked and raised the fence, and before it touches the value.
    BeforeValue,
    /// After it has touched the value, and before it stores the raised fence.
    BeforeRaise,
    /// After it has loaded the value, which it later stores again together with the raised fence.
    AfterLoad,
}

/// What keeps other calls out of a split access.
#[derive(Clone, Copy, Debug, Default)]
enum Isolation {
    #[default]
    None,
    Wait,
    /// They fail, as conflicting serializable transactions do.
    Fail,
}

#[derive(Debug, Default)]
struct SlowStore {
    split: Option<(Access, Split)>,
    isolation: Isolation,
    /// The time for a request. With zero, the store only yields.
    latency: Duration,
    turn: tokio::sync::Mutex<()>,
    gates: Mutex<HashMap<String, FenceGate>>,
    values: Mutex<HashMap<String, Option<Vec<u8>>>>,
}

impl SlowStore {
    async fn access<T: Send>(
        &self,
        access: Access,
        name: &str,
        fence: Fence,
        touch: impl FnOnce(&mut Option<Vec<u8>>) -> T + Send,
    ) -> Result<FencedAccess<T>> {
        checked_name(name)?;
        self.round_trip().await;

        let conflict = |_| Error::new(ErrorKind::Unavailable, Effect::None, "conflict");
        let _turn = match self.isolation {
            Isolation::None => None,
            Isolation::Wait => Some(self.turn.lock().await),
            Isolation::Fail => Some(self.turn.try_lock().map_err(conflict)?),
        };

        let mut loaded = None;
        if self.split == Some((access, Split::AfterLoad)) {
            loaded = self.values.lock().unwrap().get(name).cloned();
            self.round_trip().await;
        }

        let mut gate = self.gates.lock().unwrap().get(name).copied().unwrap_or_default();
        if let Admission::Refused(stale) = gate.admit(fence) {
            return Ok(FencedAccess::Stale(stale));
        }
        if let Some(loaded) = loaded {
            self.values.lock().unwrap().insert(name.to_owned(), loaded);
        }

        let raise = || self.gates.lock().unwrap().insert(name.to_owned(), gate);
        let touch = || touch(self.values.lock().unwrap().entry(name.to_owned()).or_default());

        if self.split == Some((access, Split::BeforeRaise)) {
            let result = touch();
            self.round_trip().await;
            raise();
            return Ok(FencedAccess::Done(result));
        }

        raise();
        if self.split == Some((access, Split::BeforeValue)) {
            self.round_trip().await;
        }
        Ok(FencedAccess::Done(touch()))
    }

    async fn round_trip(&self) {
        if self.latency.is_zero() {
            tokio::task::yield_now().await;
        } else {
            tokio::time::sleep(self.latency).await;
        }
    }
}

#[async_trait]
impl FencedStore for SlowStore {
    async fn read(&self, name: &str, fence: Fence) -> Result<FencedAccess<Option<Vec<u8>>>> {
        self.access(Access::Read, name, fence, |value| value.clone()).await
    }

    async fn write(&self, name: &str, fence: Fence, new: &[u8]) -> Result<FencedAccess<()>> {
        let fence = fence.for_writing()?;
        self.access(Access::Write, name, fence, |value| *value = Some(new.to_vec())).await
    }

    async fn remove(&self, name: &str, fence: Fence) -> Result<FencedAccess<()>> {
        self.access(Access::Remove, name, fence.for_writing()?, |value| *value = None).await
    }
}

/// Runs each access in another task, where the caller can't suspend it.
#[derive(Debug)]
struct Spawning(Arc<SlowStore>);

#[async_trait]
impl FencedStore for Spawning {
    async fn read(&self, name: &str, fence: Fence) -> Result<FencedAccess<Option<Vec<u8>>>> {
        let store = Arc::clone(&self.0);
        let name = name.to_owned();
        tokio::spawn(async move { store.read(&name, fence).await }).await.unwrap()
    }

    async fn write(&self, name: &str, fence: Fence, new: &[u8]) -> Result<FencedAccess<()>> {
        let store = Arc::clone(&self.0);
        let name = name.to_owned();
        let new = new.to_vec();
        tokio::spawn(async move { store.write(&name, fence, &new).await }).await.unwrap()
    }

    async fn remove(&self, name: &str, fence: Fence) -> Result<FencedAccess<()>> {
        let store = Arc::clone(&self.0);
        let name = name.to_owned();
        tokio::spawn(async move { store.remove(&name, fence).await }).await.unwrap()
    }
}

async fn assert_caught(store: &impl FencedStore) {
    let settings = format!("{store:?}");
    let checked = AssertUnwindSafe(check_fenced_store(store)).catch_unwind().await;

    let Err(panic) = checked else { panic!("passed: {settings}") };
    let message = panic.downcast::<String>().unwrap();
    assert!(message.contains("one atomic step"), "{settings}: {message}");
}

const UNSAFE_SPLITS: [(Access, Split); 5] = [
    (Access::Write, Split::BeforeValue),
    (Access::Remove, Split::BeforeValue),
    (Access::Read, Split::BeforeRaise),
    (Access::Write, Split::BeforeRaise),
    (Access::Remove, Split::BeforeRaise),
];

#[tokio::test(start_paused = true)]
async fn access_in_two_steps_is_caught() {
    for split in UNSAFE_SPLITS {
        for latency in [Duration::ZERO, Duration::from_secs(1)] {
            let store = SlowStore { split: Some(split), latency, ..SlowStore::default() };
            assert_caught(&store).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn two_steps_in_another_task_are_caught() {
    for split in UNSAFE_SPLITS {
        let latency = Duration::from_secs(1);
        let store = SlowStore { split: Some(split), latency, ..SlowStore::default() };
        assert_caught(&Spawning(Arc::new(store))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn read_that_undoes_a_finished_write_is_caught() {
    let split = Some((Access::Read, Split::AfterLoad));
    assert_caught(&SlowStore { split, ..SlowStore::default() }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn isolated_steps_in_another_task_pass() {
    for isolation in [Isolation::Wait, Isolation::Fail] {
        let split = Some((Access::Write, Split::BeforeValue));
        let store = SlowStore { split, isolation, ..SlowStore::default() };
        check_fenced_store(&Spawning(Arc::new(store))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn two_steps_pass_if_other_calls_wait_or_fail() {
    for isolation in [Isolation::Wait, Isolation::Fail] {
        let split = Some((Access::Write, Split::BeforeValue));
        check_fenced_store(&SlowStore { split, isolation, ..SlowStore::default() }).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn atomic_store_with_latency_passes_in_a_spawned_task() {
    let store = SlowStore { latency: Duration::from_millis(1), ..SlowStore::default() };
    tokio::spawn(async move { check_fenced_store(&store).await }).await.unwrap();
}
