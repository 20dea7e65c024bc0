//! Within a spawned task, every kind of request can be joined and cancelled. There the compiler
//! must prove each combinator `Send` without knowing the lifetime of `dyn LockBackend`.

use futures::{
    FutureExt as _, TryStreamExt as _,
    future::{join_all, try_join_all},
    stream::FuturesUnordered,
};
use leasehold::Locker;
use leasehold_memory::MemoryBackend;
use tokio_util::sync::CancellationToken;

use crate::support::spawn;

macro_rules! composes {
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

composes! {
    requests_for_one_key_compose: |locker, key| locker.lock(key);
    requests_for_several_keys_compose: |locker, key| locker.lock_all([key]);
    requests_in_a_scope_compose: |locker, key| locker.reentrant().lock(key);
    requests_for_several_keys_in_a_scope_compose: |locker, key| locker.reentrant().lock_all([key]);
    acquires_compose: |locker, key| locker.acquire(key);
    acquires_in_a_scope_compose: |locker, key| locker.reentrant().acquire(key);
    tries_for_a_permit_compose: |locker, key| locker.semaphore(key, 2).try_acquire();
    campaigns_compose: |locker, key| locker.election(key).campaign();
    bodies_under_a_lock_compose: |locker, key| locker.lock(key).with(async |lease| lease.token());
}
