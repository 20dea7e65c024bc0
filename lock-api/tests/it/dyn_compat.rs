//! Checks, mostly at compile time, that `LockBackend` works through generics and trait objects, and
//! that its futures can be spawned.

use std::{fmt::Debug, future::Future, sync::Arc};

use leasehold::{
    Extension, LeaseId, LockBackend, LockKey, Locker, Release, Timestamp, Ttl,
    backend::{AcquireRequest, TryAcquire, poll_acquire},
};
use leasehold_memory::MemoryBackend;

fn request(name: &str) -> AcquireRequest {
    let id = LeaseId::from_bytes([7; 16]);
    AcquireRequest::new(LockKey::new(name).unwrap(), id, Ttl::MAX)
}

/// Uses a backend whose type is known statically.
async fn through_generics<B: LockBackend>(backend: B) -> Release {
    let request = request("generic");
    let TryAcquire::Granted(_) = backend.try_acquire(&request).await.unwrap() else {
        panic!("not granted");
    };
    backend.release(request.key(), request.id()).await.unwrap()
}

/// Uses any backend by reference, sized or not.
async fn through_reference(backend: &(impl LockBackend + ?Sized)) -> Release {
    let request = request("reference");
    poll_acquire(backend, &request, Timestamp::MAX).await.unwrap();
    backend.release(request.key(), request.id()).await.unwrap()
}

/// Uses a backend as a trait object.
async fn through_object(backend: &dyn LockBackend) -> Release {
    through_reference(backend).await
}

fn assert_backend<B: LockBackend>() {}

fn assert_send_sync<T: Debug + Send + Sync + 'static>() {}

const fn assert_send<F: Future + Send>(future: F) -> F {
    future
}

#[test]
fn pointers_to_backends_are_backends() {
    assert_backend::<MemoryBackend>();
    assert_backend::<Arc<MemoryBackend>>();
    assert_backend::<Box<MemoryBackend>>();
    assert_backend::<Arc<dyn LockBackend>>();
    assert_backend::<Box<dyn LockBackend>>();
    assert_backend::<Arc<Box<Arc<dyn LockBackend>>>>();
}

#[test]
fn objects_and_lockers_are_send_and_sync() {
    assert_send_sync::<Arc<dyn LockBackend>>();
    assert_send_sync::<Locker>();
    assert_send_sync::<Locker>();
}

#[tokio::test]
async fn backend_works_through_generics_and_pointers() {
    let backend = MemoryBackend::new();
    let erased: Arc<dyn LockBackend> = Arc::new(backend.clone());

    assert_eq!(through_generics(backend).await, Release::Released);
    assert_eq!(through_reference(&erased).await, Release::Released);
    assert_eq!(through_generics(new_dyn_backend()).await, Release::Released);
    assert_eq!(through_object(&*new_dyn_backend()).await, Release::Released);

    let boxed: Box<dyn LockBackend> = Box::new(MemoryBackend::new());
    assert_eq!(through_generics(boxed).await, Release::Released);
}

#[tokio::test]
async fn backend_futures_can_be_spawned() {
    let erased = new_dyn_backend();

    let task = async move {
        let request = request("spawned");
        assert_send(erased.try_acquire(&request)).await.unwrap();
        assert_send(erased.acquire(&request, Timestamp::MAX)).await.unwrap();
        let extended = assert_send(erased.extend(request.key(), request.id(), Ttl::MIN)).await;
        assert_eq!(extended.unwrap(), Extension::Extended);
        assert_send(erased.inspect(request.key())).await.unwrap();
        assert_send(erased.release(request.key(), request.id())).await.unwrap()
    };
    assert_eq!(tokio::spawn(task).await.unwrap(), Release::Released);

    let task = tokio::spawn(through_generics(new_dyn_backend()));
    assert_eq!(task.await.unwrap(), Release::Released);
}

fn new_dyn_backend() -> Arc<dyn LockBackend> {
    Arc::new(MemoryBackend::new())
}
