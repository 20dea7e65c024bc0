//! The time that an operation has for its answer if its caller polls late.

use std::{pin::pin, sync::atomic::Ordering};

use leasehold::{ErrorKind, Locker, Release, wrap::Timeout};
use leasehold_memory::MemoryBackend;

use crate::support::{Faulty, manual, ms, poll_now, secs, spawn};

#[tokio::test]
async fn an_operation_of_many_steps_succeeds_however_late_each_poll_comes() {
    for delay in [700, 999, 1_000, 1_001, 1_200, 3_000].map(ms) {
        let (memory, clock) = MemoryBackend::manual(1);
        let backend = Faulty::new(memory);
        backend.faults.rounds.store(4, Ordering::SeqCst);
        let locker = Locker::new(Timeout::new(backend, secs(1)).unwrap());

        let mut pair =
            pin!(async { locker.lock("k").ttl(secs(60)).fail_fast().await?.release().await });
        let answer = loop {
            match poll_now(pair.as_mut()) {
                Some(answer) => break answer,
                None => clock.advance(delay).await,
            }
        };
        assert_eq!(answer.unwrap(), Release::Released, "{delay:?}");
    }
}

#[tokio::test]
async fn a_silent_server_fails_a_prompt_caller_on_time() {
    let (locker, faults, clock) = manual();
    faults.freeze(true);
    let trying = spawn(locker.try_acquire("k"));

    clock.advance(ms(999)).await;
    assert!(!trying.is_finished());
    clock.advance(ms(1)).await;
    assert!(trying.is_finished());
    assert_eq!(trying.await.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
}

#[tokio::test]
async fn a_silent_server_fails_a_late_caller_after_one_further_timeout() {
    for last_delay in [ms(1), secs(5)] {
        let (locker, faults, clock) = manual();
        faults.freeze(true);
        let mut trying = pin!(locker.try_acquire("k"));

        for delay in [secs(5), ms(999), last_delay] {
            assert!(poll_now(trying.as_mut()).is_none());
            clock.advance(delay).await;
        }
        assert_eq!(poll_now(trying).unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
    }
}
