//! Tests that the harness quickly finds common bugs of services that use locks.

use leasehold::{Guard, Leadership, Locker};
use leasehold_testkit::harness::{End, Harness, Node, SimStore, Subject};
use proptest::strategy::{Just, Strategy};
use tokio::sync::Mutex;

use crate::searches::seeds;

/// A bug of a service that increments a counter with a read and a write.
#[derive(Clone, Copy, Debug, PartialEq)]
enum CounterBug {
    /// Calls `try_acquire`, and never checks the lease again.
    TriesOnce,
    /// Reads before it acquires the lock.
    LocksLate,
    /// Each client locks a different key.
    OwnKey,
    /// Leads during one request, and does not fence the write with its term.
    NoTerm,
    /// Assumes that it stays the leader once elected.
    LeadsForEver,
    /// Retries a write whose outcome is unknown.
    RetriesWrite,
}

struct Counter {
    bug: CounterBug,
    locker: Locker,
    client: u32,
    count: SimStore<u32>,
    leadership: Mutex<Option<Leadership>>,
}

impl Counter {
    async fn increment(&self) {
        let count = self.count.access("read", |count| *count).await;
        self.write(count).await;
    }

    async fn write(&self, count: u32) {
        self.count.access("write", move |stored| *stored = count + 1).await;
    }

    async fn lock(&self, key: &str) -> Option<Guard> {
        self.locker.acquire(key).await.ok()
    }

    async fn count(&self) -> Option<()> {
        match self.bug {
            CounterBug::TriesOnce => {
                let _guard = self.locker.try_acquire("count").await.ok()??;
                self.increment().await;
            }
            CounterBug::LocksLate => {
                let count = self.count.access("read", |count| *count).await;
                let _guard = self.lock("count").await?;
                self.write(count).await;
            }
            CounterBug::OwnKey => {
                let _guard = self.lock(&format!("count:{}", self.client)).await?;
                self.increment().await;
            }
            CounterBug::NoTerm => {
                let _term = self.locker.election("count").try_campaign().await.ok()??;
                self.increment().await;
            }
            CounterBug::LeadsForEver => {
                let mut leadership = self.leadership.lock().await;
                if leadership.is_none() {
                    *leadership = self.locker.election("count").try_campaign().await.ok()?;
                }
                leadership.as_ref()?;
                self.increment().await;
            }
            CounterBug::RetriesWrite => {
                let _guard = self.lock("count").await?;
                while self.count.try_access("write", |count| *count += 1).await.is_err() {}
            }
        }
        Some(())
    }
}

impl Subject for CounterBug {
    type Store = u32;
    type Service = Counter;
    type Op = ();
    type Out = ();

    fn store(&self) -> u32 {
        0
    }

    fn shows(count: &u32) -> Option<String> {
        Some(count.to_string())
    }

    fn service(&self, node: &Node, count: SimStore<u32>) -> Counter {
        let leadership = Mutex::default();
        Counter { bug: *self, locker: node.locker(), client: node.number(), count, leadership }
    }

    fn operations(&self) -> impl Strategy<Value = ()> {
        Just(())
    }

    async fn call(counter: &Counter, (): ()) -> Option<()> {
        counter.count().await
    }

    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        let done = end.outputs().count();
        let requested = end.calls.len();
        let count = *end.store as usize;
        if (done..=requested).contains(&count) {
            return Ok(());
        }
        Err(format!("miscounted: {done} of {requested} made {count}"))
    }
}

/// Asserts that each of several hunts finds a failure within 200 plans.
fn assert_found<S: Subject>(name: &str, subject: S) {
    let harness = Harness::new(subject);
    for hunt in seeds(4) {
        let first = hunt * 1_000_000;
        assert!(
            harness.hunt(first, 200).failure.is_some(),
            "{name}: not found from seed {first} on"
        );
    }
}

#[test]
fn common_bugs_are_found_within_200_plans() {
    for bug in [
        CounterBug::TriesOnce,
        CounterBug::LocksLate,
        CounterBug::OwnKey,
        CounterBug::NoTerm,
        CounterBug::LeadsForEver,
        CounterBug::RetriesWrite,
    ] {
        assert_found(&format!("{bug:?}"), bug);
    }
}
