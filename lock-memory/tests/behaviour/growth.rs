//! Tests that the cost of a request does not depend on how many others there are.

use std::{future::poll_fn, pin::pin, time::Duration};

use futures::executor::block_on;
use leasehold::{
    LeaseId, ListRequest, LockBackend as _, Locker, Mode, Timestamp,
    backend::{Acquire, AcquireRequest, AdminBackend as _},
};
use leasehold_memory::MemoryBackend;
use tokio::task::{JoinHandle, unconstrained};

use crate::support::*;

/// A mode and a number of permits.
type Terms = (Mode, u32);

const WRITE: Terms = (Mode::Exclusive, 1);
const READ: Terms = (Mode::READ, 1);
const WAITERS: u64 = 200;

fn request(name: &str, number: u64, (mode, permits): Terms) -> AcquireRequest {
    let id = LeaseId::from_bytes(u128::from(number).to_le_bytes());
    AcquireRequest::new(key(name), id, ttl_secs(60)).with_mode(mode, permits).unwrap()
}

/// Pairs of a holder and a waiter that does not fit beside it.
fn conflicts() -> [(Terms, Terms); 5] {
    let permits = |count| (shared(4), count);
    [
        (WRITE, WRITE),
        (WRITE, READ),
        (READ, WRITE),
        (permits(4), permits(1)),
        (permits(3), permits(2)),
    ]
}

/// Spawns a waiter that must time out at `deadline`. The task returns how often it was polled.
fn spawn_waiter(
    backend: &MemoryBackend,
    request: AcquireRequest,
    deadline: Timestamp,
) -> JoinHandle<u32> {
    let backend = backend.clone();
    tokio::spawn(async move {
        let mut polls = 0;
        let mut waiting = pin!(backend.acquire(&request, deadline));
        let outcome = poll_fn(|context| {
            polls += 1;
            waiting.as_mut().poll(context)
        });

        assert!(matches!(outcome.await, Ok(Acquire::TimedOut(_))));
        polls
    })
}

#[tokio::test]
async fn timeout_wakes_no_other_waiter() {
    for (holder, waiter) in conflicts() {
        let (backend, clock) = MemoryBackend::manual(1);
        expect_granted(&backend.try_acquire(&request("k", 0, holder)).await.unwrap());
        let spawn = |number| {
            let deadline = at(1) + Duration::from_millis(number);
            spawn_waiter(&backend, request("k", number, waiter), deadline)
        };
        let tasks: Vec<_> = (1..=WAITERS).map(spawn).collect();

        clock.advance(secs(2)).await;
        for task in tasks {
            assert_eq!(task.await.unwrap(), 2, "{waiter:?} behind {holder:?}");
        }
    }
}

/// Each writer's timeout lets the reader behind it in.
#[tokio::test]
async fn timeout_in_a_mixed_queue_wakes_few_other_waiters() {
    let (backend, clock) = MemoryBackend::manual(1);
    expect_granted(&backend.try_acquire(&request("k", 0, READ)).await.unwrap());
    let mut writers = Vec::new();
    let mut readers = Vec::new();
    for number in 1..=WAITERS {
        let deadline = at(1) + Duration::from_millis(number);
        writers.push(spawn_waiter(&backend, request("k", number, WRITE), deadline));
        readers.push(spawn_acquire(&backend, request("k", WAITERS + number, READ), at(30)));
    }

    clock.advance(secs(2)).await;
    for (number, (writer, reader)) in (1..).zip(writers.into_iter().zip(readers)) {
        assert_eq!(writer.await.unwrap(), 2);
        let grant = expect_acquired(&reader.await.unwrap().unwrap());
        assert_eq!(grant.since, at(1) + Duration::from_millis(number));
    }
}

#[tokio::test]
async fn reader_passes_several_unpolled_writers_at_their_deadlines() {
    let (backend, clock) = MemoryBackend::manual(1);
    expect_granted(&backend.try_acquire(&request("k", 0, READ)).await.unwrap());
    let writers = [1, 2].map(|number| request("k", number, WRITE));
    let mut unpolled = Vec::new();
    let mut readers = Vec::new();
    for (number, writer) in (1..).zip(&writers) {
        let mut waiting = backend.acquire(writer, at(number));
        assert!(futures::poll!(&mut waiting).is_pending());
        unpolled.push(waiting);
        readers.push(spawn_acquire(&backend, request("k", 10 + number, READ), at(30)));
        clock.settle().await;
    }

    clock.advance(secs(3)).await;
    for (number, reader) in (1..).zip(readers) {
        let grant = expect_acquired(&expect_finished(&clock, reader).await.unwrap());
        assert_eq!(grant.since, at(number) + Duration::from_nanos(1));
    }
}

/// The head's own limit blocks it, although a reader would fit.
#[tokio::test]
async fn reader_passes_an_unpolled_permit_request_at_its_deadline() {
    let (backend, clock) = MemoryBackend::manual(1);
    expect_granted(&backend.try_acquire(&request("k", 0, READ)).await.unwrap());
    let permit = request("k", 1, (shared(1), 1));
    let mut unpolled = backend.acquire(&permit, at(1));
    assert!(futures::poll!(&mut unpolled).is_pending());
    let reader = spawn_acquire(&backend, request("k", 2, READ), at(30));

    clock.advance(secs(2)).await;
    let grant = expect_acquired(&expect_finished(&clock, reader).await.unwrap());
    assert_eq!(grant.since, at(1) + Duration::from_nanos(1));
}

/// Each cancellation puts a waiter with an earlier deadline at the head of the queue.
#[tokio::test]
async fn cancellation_wakes_no_other_waiter() {
    for (holder, waiter) in conflicts() {
        let (backend, clock) = MemoryBackend::manual(1);
        expect_granted(&backend.try_acquire(&request("k", 0, holder)).await.unwrap());
        let spawn =
            |number, deadline| spawn_waiter(&backend, request("k", number, waiter), deadline);
        let deadline = |number| at(1) + Duration::from_millis(WAITERS - number);
        let cancelled: Vec<_> =
            (1..WAITERS).map(|number| spawn(number, deadline(number))).collect();
        let last = spawn(WAITERS, at(2));
        clock.settle().await;

        for task in cancelled {
            task.abort();
            clock.settle().await;
        }
        clock.advance(secs(2)).await;
        assert_eq!(last.await.unwrap(), 2, "{waiter:?} behind {holder:?}");
    }
}

/// The bytes that `work` allocates. No other task runs meanwhile.
fn allocated_by(work: impl Future<Output = ()>) -> u64 {
    allocation_counter::measure(|| block_on(unconstrained(work))).bytes_total
}

/// Asserts that ten times the size costs at most twenty times as much.
#[track_caller]
fn assert_linear(cost: impl Fn(u64) -> u64) {
    let small = cost(200);
    let large = cost(2_000);
    assert!(large <= 20 * small, "the cost grows from {small} to {large}");
}

/// The bytes that a loop allocates in which the locker's background tasks never run.
fn allocated_by_loop(size: u64, body: impl AsyncFn(&Locker, String)) -> u64 {
    let locker = Locker::new(MemoryBackend::manual(1).0);
    allocated_by(async move {
        for number in 0..size {
            body(&locker, format!("k{number}")).await;
        }
    })
}

#[tokio::test]
async fn dropped_guards_allocate_linearly() {
    assert_linear(|size| {
        allocated_by_loop(size, async |locker, key| {
            drop(locker.try_acquire(key).await.unwrap().unwrap());
        })
    });
}

#[tokio::test]
async fn dropped_permits_allocate_linearly() {
    assert_linear(|size| {
        allocated_by_loop(size, async |locker, key| {
            drop(locker.semaphore(key, 4).acquire().await.unwrap());
        })
    });
}

#[tokio::test]
async fn dropped_lock_all_guards_allocate_linearly() {
    assert_linear(|size| {
        allocated_by_loop(size, async |locker, key| {
            drop(locker.lock_all([format!("{key}:a"), format!("{key}:b")]).await.unwrap());
        })
    });
}

#[test]
fn list_allocates_linearly() {
    assert_linear(|size| {
        let (backend, _clock) = MemoryBackend::manual(1);
        for number in 0..size {
            let request = request(&format!("k{number}"), number, WRITE);
            expect_granted(&block_on(backend.try_acquire(&request)).unwrap());
        }

        allocated_by(async {
            let first = ListRequest::new("").unwrap().page_size(5).unwrap();
            let mut listed = 0;
            let mut next = Some(first.clone());
            while let Some(request) = next {
                let page = backend.list(&request).await.unwrap();
                listed += page.keys.len() as u64;
                next = page.next.map(|cursor| first.clone().after(cursor));
            }
            assert_eq!(listed, size);
        })
    });
}
