//! The readiness probe, and the first connection of a backend that connects lazily.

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
    support::{Faulty, ms, secs},
};

/// A backend that is connected from an instant on, and has a health check of its own.
#[derive(Debug)]
struct Server {
    memory: MemoryBackend,
    connected_at: Timestamp,
    /// `None`: the check never answers.
    quarantine: Mutex<Option<Result<Duration>>>,
}

impl Server {
    fn connecting_for(time: Duration) -> Arc<Self> {
        let memory = MemoryBackend::new();
        let connected_at = memory.runtime().now() + time;
        Arc::new(Self { memory, connected_at, quarantine: Mutex::new(Some(Ok(Duration::ZERO))) })
    }

    fn reports(&self, quarantine: Option<Result<Duration>>) {
        *self.quarantine.lock().unwrap() = quarantine;
    }

    async fn connected(&self) -> &MemoryBackend {
        self.runtime().sleep_until(self.connected_at).await;
        &self.memory
    }

    async fn call(&self, call: Request) -> Result<Response> {
        call.send_to(self.connected().await).await
    }
}

backend_by_call! {
    operations of (Server) {
        async fn check_health(&self) -> Result<HealthReport> {
            self.connected().await;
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

fn wrapped(server: &Arc<Server>) -> Locker {
    let prefixed = Prefix::new(Box::new(Arc::clone(server)), "shop:").unwrap();
    Locker::new(Timeout::new(prefixed, secs(1)).unwrap())
}

fn away() -> Error {
    Error::new(ErrorKind::Unavailable, Effect::None, "connection refused")
}

#[tokio::test(start_paused = true)]
async fn health_is_that_of_the_server_behind_the_wrappers_until_the_shutdown() {
    let server = Server::connecting_for(Duration::ZERO);
    let locker = wrapped(&server);
    server.reports(Some(Ok(secs(3))));
    assert_eq!(locker.health().await.unwrap(), HealthReport::new(ms(1), secs(3)));
    server.reports(Some(Err(away())));
    let error = locker.health().await.unwrap_err();
    assert_eq!(error.to_string(), "connection refused, operation=`health`");

    server.reports(Some(Ok(Duration::ZERO)));
    assert!(locker.shutdown(secs(1)).await.is_clean());
    assert_eq!(locker.health().await.unwrap_err().kind(), ErrorKind::Closed);
}

#[tokio::test(start_paused = true)]
async fn a_backend_without_a_check_is_healthy_while_it_can_read_a_key() {
    let backend = Faulty::new(MemoryBackend::new());
    let (faults, locker) = (Arc::clone(&backend.faults), Locker::new(backend));
    assert_eq!(locker.health().await.unwrap().quarantine, Duration::ZERO);
    faults.blind.store(true, std::sync::atomic::Ordering::SeqCst);
    let error = locker.health().await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "no answer within 1s: the lock server is slow or unreachable, operation=`health`"
    );
}

#[tokio::test(start_paused = true)]
async fn a_quorum_is_as_healthy_as_its_best_majority() {
    let servers = [Duration::ZERO; 3].map(Server::connecting_for);
    let locker = Locker::new(QuorumBackend::new(servers.clone()).unwrap());
    let began = locker.runtime().now();
    for minority in [None, Some(Err(away())), Some(Ok(secs(9)))] {
        servers[0].reports(minority);
        assert_eq!(locker.health().await.unwrap().quarantine, Duration::ZERO);
    }
    assert_eq!(locker.runtime().now(), began, "a silent node is not waited for");

    servers[1].reports(Some(Ok(secs(2))));
    assert_eq!(locker.health().await.unwrap().quarantine, secs(2));
    servers[0].reports(None);
    servers[2].reports(Some(Err(away())));
    let error = locker.health().await.unwrap_err().to_string();
    let nodes = "2 of 3 nodes must answer; node 1: no answer in time; node 3: connection refused";
    assert!(error.starts_with(nodes), "{error}");
}

#[tokio::test(start_paused = true)]
async fn the_first_attempt_to_connect_does_not_count_against_a_call() {
    let lazy = || wrapped(&Server::connecting_for(secs(3)));
    assert!(lazy().try_acquire("k").await.unwrap().is_some());
    assert!(lazy().lock("k").wait(ms(10)).await.unwrap().is_valid());
    assert!(!lazy().is_locked("k").await.unwrap());
    lazy().health().await.unwrap();

    let servers = [secs(3), secs(600), secs(2)].map(Server::connecting_for);
    let locker = Locker::new(QuorumBackend::new(servers).unwrap());
    let began = locker.runtime().now();
    assert!(locker.try_acquire("k").await.unwrap().is_some());
    let took = locker.runtime().now().since(began);
    assert!(took < secs(4), "a majority is enough: {took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_a_shutdown_ends_before_the_first_connection_leaves_nothing_unconfirmed() {
    let locker = wrapped(&Server::connecting_for(secs(600)));
    let (waited, report) = tokio::join!(biased; locker.acquire("k"), locker.shutdown(secs(5)));
    assert_eq!(waited.unwrap_err().kind(), ErrorKind::Closed);
    assert!(report.is_clean(), "{report:?}");
}
