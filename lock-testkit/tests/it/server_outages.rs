//! `check_linearizable` fails if the server dies during its programs, but not if it recovers.

use std::{
    future::pending,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use leasehold::{Effect, Error, ErrorKind, LockBackend, Result, Timestamp};
use leasehold_memory::MemoryBackend;
use leasehold_testkit::suite::check_linearizable;

use crate::call::{Request, Response, backend_by_call};

/// Enough calls for the programs to see a grant, contention and an expiry.
const HEALTHY_CALLS: u32 = 700;

#[derive(Clone, Copy, Debug)]
enum Fault {
    DownFor(Duration),
    FailsEveryTenthCall,
    Hangs,
    /// Calls fail until the programs are over, and hang from then on.
    HangsAfterThePrograms,
    /// The first call after the programs hangs, and later ones take 20 s.
    RecoversSlowly,
}

#[derive(Debug)]
struct Faulty<B> {
    inner: B,
    fault: Fault,
    calls: AtomicU32,
    probes: AtomicU32,
    fault_start: OnceLock<Timestamp>,
}

impl<B: LockBackend> Faulty<B> {
    async fn call(&self, request: Request) -> Result<Response> {
        let uses = |prefix| request.keys().iter().any(|key| key.as_str().starts_with(prefix));
        let is_probe = uses("generated:probe");
        // The sequences, which run before the programs, have another prefix.
        let calls = self.calls.fetch_add(u32::from(uses("generated:")), Ordering::Relaxed);
        if calls < HEALTHY_CALLS {
            return request.send_to(&self.inner).await;
        }

        let runtime = self.inner.runtime();
        let elapsed = runtime.now().since(*self.fault_start.get_or_init(|| runtime.now()));
        let fails = match self.fault {
            Fault::DownFor(outage) => elapsed < outage,
            Fault::FailsEveryTenthCall => calls.is_multiple_of(10),
            Fault::Hangs => pending().await,
            Fault::HangsAfterThePrograms if is_probe => pending().await,
            Fault::RecoversSlowly if is_probe => {
                if self.probes.fetch_add(1, Ordering::Relaxed) == 0 {
                    pending::<()>().await;
                }
                runtime.sleep(Duration::from_secs(20)).await;
                false
            }
            Fault::HangsAfterThePrograms | Fault::RecoversSlowly => true,
        };

        if fails {
            return Err(Error::new(ErrorKind::Unavailable, Effect::None, "connection refused"));
        }
        request.send_to(&self.inner).await
    }
}

backend_by_call!(impl<B: LockBackend> LockBackend for Faulty<B> as inner);

async fn assert_linearizable_with(fault: Fault) {
    let server = Arc::new(Faulty {
        inner: MemoryBackend::new(),
        fault,
        calls: AtomicU32::new(0),
        probes: AtomicU32::new(0),
        fault_start: OnceLock::new(),
    });

    // Spawning also shows that the future is `Send`.
    let clients = [Arc::clone(&server), Arc::clone(&server)];
    let check = tokio::spawn(async move { check_linearizable(&clients, 48).await });
    check.await.unwrap();
    assert!(server.fault_start.get().is_some(), "{fault:?} was never injected");
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "connection refused")]
async fn check_linearizable_fails_if_server_stays_down() {
    assert_linearizable_with(Fault::DownFor(Duration::from_secs(65))).await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "the run never ends")]
async fn check_linearizable_fails_if_server_hangs_during_programs() {
    assert_linearizable_with(Fault::Hangs).await;
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "no call succeeded within 60 s after them: timed out")]
async fn check_linearizable_fails_if_server_hangs_after_programs() {
    assert_linearizable_with(Fault::HangsAfterThePrograms).await;
}

#[tokio::test(start_paused = true)]
async fn check_linearizable_passes_if_server_recovers() {
    assert_linearizable_with(Fault::DownFor(Duration::from_secs(55))).await;
    assert_linearizable_with(Fault::FailsEveryTenthCall).await;
    assert_linearizable_with(Fault::RecoversSlowly).await;
}
