//! Tests `Locker::health`, and the first connection of a backend that connects lazily.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{
    Effect, Error, ErrorKind, HealthReport, LockBackend, Locker, Result, Timestamp,
    backend::Connecting,
    wrap::{Prefix, QuorumBackend, Timeout},
};
use leasehold_memory::MemoryBackend;

use crate::{
    call::{Request, Response, backend_by_call},
    support::{FaultyBackend, ms, secs},
};

/// A backend that connects at a given time, and has its own health check.
#[derive(Debug)]
struct LazyBackend {
    memory: MemoryBackend,
    connected_at: Timestamp,
    /// The result of the health check. With `None`, the check hangs.
    quarantine: Mutex<Option<Result<Duration>>>,
}

impl LazyBackend {
    fn connecting_for(time: Duration) -> Arc<Self> {
        let memory = MemoryBackend::new();
        let connected_at = memory.runtime().now() + time;
        Arc::new(Self { memory, connected_at, quarantine: Mutex::new(Some(Ok(Duration::ZERO))) })
    }

    fn set_health(&self, quarantine: Option<Result<Duration>>) {
        *self.quarantine.lock().unwrap() = quarantine;
    }

    async fn wait_for_connection(&self) -> &MemoryBackend {
        self.runtime().sleep_until(self.connected_at).await;
        &self.memory
    }

    async fn call(&self, call: Request) -> Result<Response> {
        call.send_to(self.wait_for_connection().await).await
    }
}

backend_by_call! {
    operations of (LazyBackend) {
        async fn check_health(&self) -> Result<HealthReport> {
            self.wait_for_connection().await;
            let Some(quarantine) = self.quarantine.lock().unwrap().clone() else {
                return std::future::pending().await;
            };
            Ok(HealthReport::new(ms(1), quarantine?))
        }

        fn first_connection(&self) -> Option<Connecting<'_>> {
            let runtime = self.runtime();
            (runtime.now() < self.connected_at).then(|| runtime.sleep_until(self.connected_at))
        }

        fn capabilities(&self) -> Capabilities {
            self.memory.capabilities()
        }

        fn runtime(&self) -> &Runtime {
            self.memory.runtime()
        }

        fn batch(&self) -> Option<&dyn BatchBackend> {
            None
        }

        fn admin(&self) -> Option<&dyn AdminBackend> {
            None
        }

        fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
            None
        }

        fn voter(&self) -> Option<&dyn VotingBackend> {
            self.memory.voter()
        }
    }
    fn watch_revocations(&self, _: Weak<dyn RevocationListener>) {}
}

fn wrapped_locker(server: &Arc<LazyBackend>) -> Locker {
    let prefixed = Prefix::new(Box::new(Arc::clone(server)), "shop:").unwrap();
    Locker::new(Timeout::new(prefixed, secs(1)).unwrap())
}

fn unavailable() -> Error {
    Error::new(ErrorKind::Unavailable, Effect::None, "connection refused")
}

#[tokio::test(start_paused = true)]
async fn health_passes_through_wrappers_and_fails_after_shutdown() {
    let server = LazyBackend::connecting_for(Duration::ZERO);
    let locker = wrapped_locker(&server);

    server.set_health(Some(Ok(secs(3))));
    assert_eq!(locker.health().await.unwrap(), HealthReport::new(ms(1), secs(3)));

    server.set_health(Some(Err(unavailable())));
    let error = locker.health().await.unwrap_err();
    assert_eq!(error.to_string(), "connection refused, operation=`health`");

    server.set_health(Some(Ok(Duration::ZERO)));
    assert!(locker.shutdown(secs(1)).await.is_clean());
    assert_eq!(locker.health().await.unwrap_err().kind(), ErrorKind::Closed);
}

#[tokio::test(start_paused = true)]
async fn default_health_check_reads_a_key() {
    let backend = FaultyBackend::new(MemoryBackend::new());
    let faults = Arc::clone(&backend.faults);
    let locker = Locker::new(backend);
    assert_eq!(locker.health().await.unwrap().quarantine, Duration::ZERO);

    faults.inspect_hangs.store(true, std::sync::atomic::Ordering::SeqCst);
    let error = locker.health().await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "no answer within 1s: the lock server is slow or unreachable, operation=`health`"
    );
}

#[tokio::test(start_paused = true)]
async fn quorum_health_is_that_of_its_best_majority() {
    let servers = [Duration::ZERO; 3].map(LazyBackend::connecting_for);
    let locker = Locker::new(QuorumBackend::new(servers.clone()).unwrap());
    let started = locker.runtime().now();

    for minority in [None, Some(Err(unavailable())), Some(Ok(secs(9)))] {
        servers[0].set_health(minority);
        assert_eq!(locker.health().await.unwrap().quarantine, Duration::ZERO);
    }
    assert_eq!(locker.runtime().now(), started, "an unresponsive node must not delay the check");

    servers[1].set_health(Some(Ok(secs(2))));
    assert_eq!(locker.health().await.unwrap().quarantine, secs(2));

    servers[0].set_health(None);
    servers[2].set_health(Some(Err(unavailable())));
    let error = locker.health().await.unwrap_err().to_string();
    let expected =
        "2 of 3 nodes must answer; node 1: no answer in time; node 3: connection refused";
    assert!(error.starts_with(expected), "{error}");
}

#[tokio::test(start_paused = true)]
async fn first_connection_does_not_count_against_timeouts() {
    let lazy = || wrapped_locker(&LazyBackend::connecting_for(secs(3)));
    assert!(lazy().try_acquire("k").await.unwrap().is_some());
    assert!(lazy().lock("k").wait(ms(10)).await.unwrap().is_valid());
    assert!(!lazy().is_locked("k").await.unwrap());
    lazy().health().await.unwrap();

    let servers = [secs(3), secs(600), secs(2)].map(LazyBackend::connecting_for);
    let locker = Locker::new(QuorumBackend::new(servers).unwrap());
    let started = locker.runtime().now();
    assert!(locker.try_acquire("k").await.unwrap().is_some());
    let elapsed = locker.runtime().now().since(started);
    assert!(elapsed < secs(4), "a majority is enough: {elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn shutdown_before_the_first_connection_is_clean() {
    let locker = wrapped_locker(&LazyBackend::connecting_for(secs(600)));
    let (waited, report) = tokio::join!(biased; locker.acquire("k"), locker.shutdown(secs(5)));
    assert_eq!(waited.unwrap_err().kind(), ErrorKind::Closed);
    assert!(report.is_clean(), "{report:?}");
}
