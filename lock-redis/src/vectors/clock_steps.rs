//! Tests for what the outcome vectors do not cover: the server's clock steps back.

use leasehold::{Mode, Ttl, backend::AcquireRequest};

use super::*;

const HOUR: u64 = 3_600_000_000;

fn request(machine: &Scripted, mode: Mode) -> AcquireRequest {
    let id = machine.backend.runtime().lease_id();
    let ttl = Ttl::new(Duration::from_secs(10)).unwrap();
    AcquireRequest::new(LockKey::new("k").unwrap(), id, ttl).with_mode(mode, 1).unwrap()
}

async fn granted(machine: &Scripted, request: &AcquireRequest) -> bool {
    matches!(machine.call(request, None).await.unwrap(), AcquireReply::Granted { .. })
}

#[tokio::test]
async fn release_frees_the_key_after_a_backward_clock_step() {
    let mut machine = Scripted::start(ScriptPath::Batched).await;
    for mode in [Mode::Exclusive, Mode::READ] {
        machine.now += HOUR;
        machine.set_clock();
        let late = request(&machine, mode);
        // This id is given up, so that the record has more in it than the fast path can read.
        let other = request(&machine, mode);
        machine
            .backend
            .core()
            .release(other.key(), other.id(), ReleaseKind::Abandon, RetryPolicy::UntilTimeout)
            .await
            .unwrap();
        assert!(granted(&machine, &late).await);
        machine.now -= HOUR;
        machine.set_clock();
        let released = machine.backend.release(late.key(), late.id()).await.unwrap();
        assert_eq!(released, Release::Released);
        let next = request(&machine, Mode::Exclusive);
        assert!(granted(&machine, &next).await, "{mode:?} stays");
        machine.backend.release(next.key(), next.id()).await.unwrap();
    }
}

#[tokio::test]
async fn backward_clock_step_does_not_revive_a_replaced_writer() {
    let mut machine = Scripted::start(ScriptPath::Batched).await;
    let writer = request(&machine, Mode::Exclusive);
    let reader = request(&machine, Mode::READ);
    assert!(granted(&machine, &writer).await);
    machine.now += 11_000_000;
    machine.set_clock();
    assert!(granted(&machine, &reader).await);
    machine.now -= 2_000_000;
    machine.set_clock();
    let extend = |request: &AcquireRequest| {
        let key = request.key().clone();
        let id = request.id();
        let ttl = request.ttl();
        let backend = machine.backend.clone();
        async move { backend.extend(&key, id, ttl).await.unwrap() }
    };
    assert_eq!(extend(&writer).await, Extension::Lost);
    assert_eq!(extend(&reader).await, Extension::Extended);
}
