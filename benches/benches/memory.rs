//! Measures the overhead of `Locker`: one uncontended acquire and release on a bare map, on the
//! memory backend, and through a locker.

use std::{hint::black_box, time::Duration};

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use dashmap::DashMap;
use leasehold::{LockBackend, LockKey, Locker, Result, Ttl, backend::AcquireRequest};
use leasehold_memory::MemoryBackend;
use tokio::runtime::Builder;

const KEY: &str = "bench:uncontended";

fn uncontended(criterion: &mut Criterion) {
    let Ok(runtime) = Builder::new_current_thread().enable_time().build() else {
        return;
    };
    let mut group = criterion.benchmark_group("memory/uncontended");
    group.throughput(Throughput::Elements(1));
    group.bench_function("a bare DashMap", |bench| {
        let map = DashMap::new();
        bench.iter(|| (map.insert(black_box(KEY), 1), map.remove(KEY)));
    });
    group.bench_function("backend", |bench| {
        let backend = MemoryBackend::new();
        bench.to_async(&runtime).iter(async || assert!(pair_on_backend(&backend).await.is_ok()));
    });
    group.bench_function("locker", |bench| {
        let locker = Locker::new(MemoryBackend::new());
        bench.to_async(&runtime).iter(async || assert!(pair_through_locker(&locker).await.is_ok()));
    });
    group.finish();
}

/// The minimum for any user of a backend: validate key and TTL, generate an id, acquire, release.
async fn pair_on_backend(backend: &MemoryBackend) -> Result<()> {
    let key = LockKey::new(KEY)?;
    let id = backend.runtime().lease_id();
    let request = AcquireRequest::new(key, id, Ttl::new(Duration::from_secs(30))?);
    black_box(backend.try_acquire(&request).await?);
    black_box(backend.release(request.key(), id).await?);
    Ok(())
}

async fn pair_through_locker(locker: &Locker) -> Result<()> {
    if let Some(guard) = locker.try_acquire(KEY).await? {
        black_box(guard.release().await?);
    }
    Ok(())
}

criterion_group!(benches, uncontended);
criterion_main!(benches);
