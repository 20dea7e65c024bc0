//! Tests the scripts when the server's clock steps back, which the outcome vectors do not cover.

use std::time::Duration;

use leasehold::{
    Extension, LockBackend as _, LockKey, Mode, Release, Ttl, backend::AcquireRequest,
};

use super::scripted::Scripted;
use crate::{args::ReleaseKind, config::ScriptPath, reply::AcquireReply};

/// In µs, the unit of the scripts' clock.
const SECOND: u64 = 1_000_000;
const HOUR: u64 = 3_600 * SECOND;

/// A request for the key `k`, with a new id and a TTL of 10 s.
fn request(machine: &Scripted, mode: Mode) -> AcquireRequest {
    let id = machine.backend.runtime().lease_id();
    let ttl = Ttl::new(Duration::from_secs(10)).unwrap();
    AcquireRequest::new(LockKey::new("k").unwrap(), id, ttl).with_mode(mode, 1).unwrap()
}

async fn assert_granted(machine: &Scripted, request: &AcquireRequest) {
    let reply = machine.try_acquire(request).await.unwrap();
    assert!(matches!(reply, AcquireReply::Granted { .. }), "{reply:?}");
}

async fn extend(machine: &Scripted, request: &AcquireRequest) -> Extension {
    machine.backend.extend(request.key(), request.id(), request.ttl()).await.unwrap()
}

#[tokio::test]
async fn release_frees_the_key_after_a_backward_clock_step() {
    let mut machine = Scripted::start(ScriptPath::Batched).await;
    for mode in [Mode::Exclusive, Mode::READ] {
        machine.set_clock(HOUR);
        let holder = request(&machine, mode);
        // Abandoning an id leaves a tombstone, so that the key can't take the fast path.
        let abandoned = request(&machine, mode);
        machine.release(abandoned.key(), abandoned.id(), ReleaseKind::Abandon).await.unwrap();
        assert_granted(&machine, &holder).await;

        machine.set_clock(0);
        let released = machine.backend.release(holder.key(), holder.id()).await.unwrap();
        assert_eq!(released, Release::Released, "{mode:?}");

        let next = request(&machine, Mode::Exclusive);
        assert_granted(&machine, &next).await;
        machine.backend.release(next.key(), next.id()).await.unwrap();
    }
}

#[tokio::test]
async fn backward_clock_step_does_not_revive_a_replaced_writer() {
    let mut machine = Scripted::start(ScriptPath::Batched).await;
    let writer = request(&machine, Mode::Exclusive);
    let reader = request(&machine, Mode::READ);
    assert_granted(&machine, &writer).await;

    // The writer's lease has expired.
    machine.set_clock(11 * SECOND);
    assert_granted(&machine, &reader).await;

    // By this clock, the writer's lease would be live again.
    machine.set_clock(9 * SECOND);
    assert_eq!(extend(&machine, &writer).await, Extension::Lost);
    assert_eq!(extend(&machine, &reader).await, Extension::Extended);
}
