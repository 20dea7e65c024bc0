//! Tests how `op_timeout` applies if the caller polls late.

use std::{pin::pin, sync::atomic::Ordering};

use leasehold::{ErrorKind, Locker, Release, wrap::Timeout};
use leasehold_memory::MemoryBackend;

use crate::support::{FaultyBackend, manual_locker, ms, poll_until_stalled, secs, spawn};

#[tokio::test]
async fn multi_step_operation_succeeds_despite_late_polls() {
    for delay in [700, 999, 1_000, 1_001, 1_200, 3_000].map(ms) {
        let (memory, clock) = MemoryBackend::manual(1);
        let backend = FaultyBackend::new(memory);
        backend.faults.yields.store(4, Ordering::SeqCst);
        let locker = Locker::new(Timeout::new(backend, secs(1)).unwrap());

        let mut pair =
            pin!(async { locker.lock("k").ttl(secs(60)).fail_fast().await?.release().await });
        let result = loop {
            match poll_until_stalled(pair.as_mut()) {
                Some(result) => break result,
                None => clock.advance(delay).await,
            }
        };
        assert_eq!(result.unwrap(), Release::Released, "{delay:?}");
    }
}

#[tokio::test]
async fn promptly_polled_request_times_out_on_time() {
    let (locker, faults, clock) = manual_locker();
    faults.drop_requests(true);
    let trying = spawn(locker.try_acquire("k"));

    clock.advance(ms(999)).await;
    assert!(!trying.is_finished());

    clock.advance(ms(1)).await;
    assert!(trying.is_finished());
    assert_eq!(trying.await.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
}

#[tokio::test]
async fn late_polled_request_gets_one_extra_timeout() {
    for last_delay in [ms(1), secs(5)] {
        let (locker, faults, clock) = manual_locker();
        faults.drop_requests(true);
        let mut trying = pin!(locker.try_acquire("k"));

        for delay in [secs(5), ms(999), last_delay] {
            assert!(poll_until_stalled(trying.as_mut()).is_none());
            clock.advance(delay).await;
        }
        assert_eq!(poll_until_stalled(trying).unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
    }
}
