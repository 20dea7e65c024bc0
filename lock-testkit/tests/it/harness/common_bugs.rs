//! Usual mistakes of services that use locks are found soon.

use leasehold::{Guard, Leadership, LockBackend, Locker};
use leasehold_testkit::{
    harness::{End, Harness, SimStore, Subject},
    sim::Node,
};
use proptest::strategy::{Just, Strategy};
use tokio::sync::Mutex;

use crate::searches::seeds;

/// Counts up by reading and writing.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Mistake {
    /// Tries to lock, and looks at nothing later.
    TriesOnce,
    /// Looks at the data first, and locks what it does then.
    LocksLate,
    /// Each client locks another key.
    OwnKey,
    /// Leads for as long as it asks, and writes without its term.
    NoTerm,
    /// Was elected once, and believes so for ever.
    LeadsForEver,
    /// Asks again if it hears nothing.
    AsksAgain,
}

struct Counter {
    mistake: Mistake,
    locker: Locker,
    client: u32,
    count: SimStore<u32>,
    leads: Mutex<Option<Leadership<dyn LockBackend>>>,
}

impl Counter {
    async fn up(&self) {
        let count = self.count.access("read", |count| *count).await;
        self.write(count).await;
    }

    async fn write(&self, count: u32) {
        self.count.access("write", move |stored| *stored = count + 1).await;
    }

    async fn lock(&self, key: &str) -> Option<Guard<dyn LockBackend>> {
        self.locker.acquire(key).await.ok()
    }

    async fn count(&self) -> Option<()> {
        match self.mistake {
            Mistake::TriesOnce => {
                let _guard = self.locker.try_acquire("count").await.ok()??;
                self.up().await;
            }
            Mistake::LocksLate => {
                let count = self.count.access("read", |count| *count).await;
                let _guard = self.lock("count").await?;
                self.write(count).await;
            }
            Mistake::OwnKey => {
                let _guard = self.lock(&format!("count:{}", self.client)).await?;
                self.up().await;
            }
            Mistake::NoTerm => {
                let _term = self.locker.election("count").try_campaign().await.ok()??;
                self.up().await;
            }
            Mistake::LeadsForEver => {
                let mut leads = self.leads.lock().await;
                if leads.is_none() {
                    *leads = self.locker.election("count").try_campaign().await.ok()?;
                }
                leads.as_ref()?;
                self.up().await;
            }
            Mistake::AsksAgain => {
                let _guard = self.lock("count").await?;
                while self.count.try_access("write", |count| *count += 1).await.is_err() {}
            }
        }
        Some(())
    }
}

impl Subject for Mistake {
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
        let leads = Mutex::default();
        Counter { mistake: *self, locker: node.locker(), client: node.number(), count, leads }
    }
    fn operations(&self) -> impl Strategy<Value = ()> {
        Just(())
    }
    async fn call(counter: &Counter, (): ()) -> Option<()> {
        counter.count().await
    }
    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        let (done, asked) = (end.outputs().count(), end.calls.len());
        let count = *end.store as usize;
        if (done..=asked).contains(&count) {
            return Ok(());
        }
        Err(format!("miscounted: {done} of {asked} made {count}"))
    }
}

/// It is found within 200 plans, wherever the hunt begins.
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
fn usual_mistakes_are_found_within_200_plans() {
    for mistake in [
        Mistake::TriesOnce,
        Mistake::LocksLate,
        Mistake::OwnKey,
        Mistake::NoTerm,
        Mistake::LeadsForEver,
        Mistake::AsksAgain,
    ] {
        assert_found(&format!("{mistake:?}"), mistake);
    }
}
