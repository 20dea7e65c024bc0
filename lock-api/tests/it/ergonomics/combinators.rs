//! Tests that every kind of request can be joined and cancelled within a spawned task. There, the
//! compiler must prove each combinator `Send` without knowing the lifetime of `dyn LockBackend`.

use futures::{
    FutureExt as _, TryStreamExt as _,
    future::{join_all, try_join_all},
    stream::FuturesUnordered,
};
use leasehold::Locker;
use leasehold_memory::MemoryBackend;
use tokio_util::sync::CancellationToken;

use crate::support::spawn;

macro_rules! composition_tests {
    ($($name:ident: |$locker:ident, $key:ident| $request:expr;)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $name() {
            let $locker = Locker::new(MemoryBackend::new());
            let task = spawn(async move {
                let request = |$key: &'static str| $request;
                let stop = CancellationToken::new();
                assert!(tokio::try_join!(request("a"), request("b")).is_ok());
                assert!(stop.run_until_cancelled(request("c")).await.unwrap().is_ok());
            });
            task.await.unwrap();

            #[expect(dead_code, reason = "it only has to compile")]
            fn other_forms($locker: Locker) -> impl Future + Send {
                async move {
                    let request = |$key: &'static str| $request;
                    let _joined = tokio::join!(request("a"), request("b"));
                    let _joined = futures::try_join!(request("a"), request("b"));
                    let _joined = join_all([request("a")]).await;
                    let _joined = try_join_all([request("a")]).await;
                    let _next = FuturesUnordered::from_iter([request("a")]).try_next().await;
                    let _fused = request("a").fuse().await;
                }
            }
        }
    )*};
}

composition_tests! {
    lock_composes: |locker, key| locker.lock(key);
    lock_all_composes: |locker, key| locker.lock_all([key]);
    reentrant_lock_composes: |locker, key| locker.reentrant().lock(key);
    reentrant_lock_all_composes: |locker, key| locker.reentrant().lock_all([key]);
    acquire_composes: |locker, key| locker.acquire(key);
    reentrant_acquire_composes: |locker, key| locker.reentrant().acquire(key);
    semaphore_try_acquire_composes: |locker, key| locker.semaphore(key, 2).try_acquire();
    campaign_composes: |locker, key| locker.election(key).campaign();
    with_composes: |locker, key| locker.lock(key).with(async |lease| lease.token());
}
