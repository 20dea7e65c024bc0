//! The simulated store in which the service keeps its data.

use std::{
    fmt,
    panic::{AssertUnwindSafe, Location, resume_unwind},
    sync::{Arc, mpsc},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::{
    __internal::Mutex,
    Effect, Error, ErrorKind, Result,
    fenced::{Fence, FencedAccess, FencedStore},
};
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::harness::sim::{NO_DB_RESPONSE, Node};

/// How long a real database may take for an answer, in real time.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// One client's connection to the data that all clients share.
///
/// Every access first stops at a [point](Node::point), where a plan can pause the client between
/// checking its lease and touching the data. Once sent, the request takes effect atomically, even
/// if the client crashes. A plan can delay it, as in `delay request of write by 2 ttl`.
///
/// Because of the orphan rule, implement your service's storage trait for a wrapper type:
///
/// ```
/// use leasehold_testkit::harness::SimStore;
///
/// trait Stock {
///     async fn count(&self) -> u32;
///     async fn set_count(&self, count: u32);
/// }
///
/// struct FakeStock(SimStore<u32>);
///
/// impl Stock for FakeStock {
///     async fn count(&self) -> u32 {
///         self.0.access("read", |stock| *stock).await
///     }
///     async fn set_count(&self, count: u32) {
///         self.0.access("write", move |stock| *stock = count).await
///     }
/// }
/// ```
///
/// To use a real database, see [`try_access_on`](Self::try_access_on), [`postgres`](Self::postgres)
/// and [`redis`](Self::redis).
///
/// A `SimStore` that holds an `Arc` of a [`FencedStore`] is itself a [`FencedStore`], with the
/// points `read`, `write` and `remove`. The inner store must respond without waiting, as an
/// in-memory store does.
pub struct SimStore<T> {
    node: Node,
    data: Arc<Mutex<T>>,
    shows: fn(&T) -> Option<String>,
}

impl<T> SimStore<T> {
    pub(super) const fn new(
        node: Node,
        data: Arc<Mutex<T>>,
        shows: fn(&T) -> Option<String>,
    ) -> Self {
        Self { node, data, shows }
    }

    pub(super) const fn node(&self) -> &Node {
        &self.node
    }
}

impl<T: Send + 'static> SimStore<T> {
    /// Stops at `point`, then atomically applies `touch` to the data and returns its result.
    ///
    /// Reports show the source line that called this method. A panic in `touch`, such as a failed
    /// assertion, fails the run even if the service catches it.
    ///
    /// # Names
    /// `point` can be any text, such as `write`, `s3.put` or `PUT /object`. Use a few fixed names
    /// without IDs. Faults are spread over all distinct names, so a name per item leaves few for
    /// each access.
    ///
    /// [Fault plans](super::FaultPlan#names) percent-encode a name, and reserve these:
    ///
    /// | Name | Meaning in a plan | Faults target such an access |
    /// |---|---|---|
    /// | `ask` | A request to the service | Only if [`points`](super::Harness::points) lists it |
    /// | `every-access` | Any access | Yes, but they may hit another |
    /// | `sending NAME` | The moment at which `NAME` is sent | Yes, but they may hit `NAME` |
    /// | `on EVENT`, such as `on command` | A Redis event | Never |
    ///
    /// # Cancellation safety
    /// If the future is dropped at the point, nothing happens. If it is dropped later, the request
    /// still takes effect.
    #[track_caller]
    pub fn access<R: Send + 'static>(
        &self,
        point: &str,
        touch: impl FnOnce(&mut T) -> R + Send + 'static,
    ) -> impl Future<Output = R> + Send {
        self.node.access(point, Location::caller(), self.touching(touch))
    }

    /// Like [`access`](Self::access), but plans can lose the request or the response, as in `lose
    /// reply of write`.
    ///
    /// # Errors
    /// `Unavailable` with the effect `Unknown` if no response arrived. `touch` may or may not have
    /// run.
    #[track_caller]
    pub fn try_access<R: Send + 'static>(
        &self,
        point: &str,
        touch: impl FnOnce(&mut T) -> R + Send + 'static,
    ) -> impl Future<Output = Result<R>> + Send {
        let lost =
            || Error::new(ErrorKind::Unavailable, Effect::Unknown, "the store did not answer");
        let access = self.node.try_access(point, Location::caller(), self.touching(touch));
        access.map(move |answer| answer.ok_or_else(lost))
    }

    /// Like [`access`](Self::access), for a call to a real driver, such as an sqlx transaction.
    ///
    /// `call` runs on `runtime`, a multi-thread runtime outside the simulation on which the driver
    /// must also be connected. The simulation is suspended until the call returns, so the whole
    /// call is one step. It must not leave a transaction open or use the locker.
    ///
    /// The response is never lost. For writes, prefer [`try_access_on`](Self::try_access_on).
    ///
    /// # Panics
    /// Within the run, if `runtime` is a current-thread runtime, or if `call` panics or takes more
    /// than 20 s of real time.
    #[track_caller]
    pub fn access_on<R: Send + 'static>(
        &self,
        runtime: &Handle,
        point: &str,
        call: impl Future<Output = R> + Send + 'static,
    ) -> impl Future<Output = R> + Send {
        let runtime = checked(runtime);
        self.access(point, move |_| run_on(&runtime, call))
    }

    /// Like [`access_on`](Self::access_on), but plans can lose the request or the response.
    ///
    /// This finds a service that retries a write which the database has already applied.
    ///
    /// # Errors
    /// `Unavailable` with the effect `Unknown` if no response arrived. `call` may or may not have
    /// run. Pass this to your service as the driver's connection error.
    ///
    /// # Panics
    /// In the same cases as [`access_on`](Self::access_on).
    #[track_caller]
    pub fn try_access_on<R: Send + 'static>(
        &self,
        runtime: &Handle,
        point: &str,
        call: impl Future<Output = R> + Send + 'static,
    ) -> impl Future<Output = Result<R>> + Send {
        let runtime = checked(runtime);
        self.try_access(point, move |_| run_on(&runtime, call))
    }

    /// Wraps `touch` so that it also returns how the data looks afterwards.
    fn touching<R, F: FnOnce(&mut T) -> R>(
        &self,
        touch: F,
    ) -> impl FnOnce() -> (R, Option<String>) + use<T, R, F> {
        let data = Arc::clone(&self.data);
        let shows = self.shows;
        move || {
            let mut data = data.lock();
            let answer = touch(&mut data);
            (answer, shows(&data))
        }
    }
}

/// Panics unless this runtime can work while the simulation stands still.
#[track_caller]
fn checked(runtime: &Handle) -> Handle {
    let flavor = runtime.runtime_flavor();
    assert!(
        flavor != RuntimeFlavor::CurrentThread,
        "invalid runtime: must be multi-thread and outside of the simulation, value=`{flavor:?}`"
    );
    runtime.clone()
}

/// Blocks until this runtime has run the call.
fn run_on<R: Send + 'static>(
    runtime: &Handle,
    call: impl Future<Output = R> + Send + 'static,
) -> R {
    let (answer, answered) = mpsc::channel();
    let task = runtime
        .spawn(AssertUnwindSafe(call).catch_unwind().map(move |outcome| answer.send(outcome)));

    match answered.recv_timeout(TIMEOUT) {
        Ok(ended) => ended.unwrap_or_else(|panic| resume_unwind(panic)),
        Err(mpsc::RecvTimeoutError::Disconnected) => {
            panic!("the runtime of `access_on` was shut down")
        }
        Err(mpsc::RecvTimeoutError::Timeout) => {
            task.abort();
            panic!(
                "{NO_DB_RESPONSE} within {TIMEOUT:?}: does the call wait for a row or a \
                 connection that an earlier call has kept?"
            )
        }
    }
}

impl<T> Clone for SimStore<T> {
    fn clone(&self) -> Self {
        Self { node: self.node.clone(), data: Arc::clone(&self.data), shows: self.shows }
    }
}

impl<T> fmt::Debug for SimStore<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimStore").field("node", &self.node).finish_non_exhaustive()
    }
}

// These are the signatures that `async_trait` makes. In its bodies, the caller is no longer known.
impl<S: FencedStore> FencedStore for SimStore<Arc<S>> {
    fn read<'store: 'call, 'name: 'call, 'call>(
        &'store self,
        name: &'name str,
        fence: Fence,
    ) -> BoxFuture<'call, Result<FencedAccess<Option<Vec<u8>>>>> {
        let name = name.to_owned();
        self.at_once("read", move |store| store.read(&name, fence).now_or_never())
    }

    fn write<'store: 'call, 'name: 'call, 'value: 'call, 'call>(
        &'store self,
        name: &'name str,
        fence: Fence,
        value: &'value [u8],
    ) -> BoxFuture<'call, Result<FencedAccess<()>>> {
        let name = name.to_owned();
        let value = value.to_vec();
        self.at_once("write", move |store| store.write(&name, fence, &value).now_or_never())
    }

    fn remove<'store: 'call, 'name: 'call, 'call>(
        &'store self,
        name: &'name str,
        fence: Fence,
    ) -> BoxFuture<'call, Result<FencedAccess<()>>> {
        let name = name.to_owned();
        self.at_once("remove", move |store| store.remove(&name, fence).now_or_never())
    }
}

impl<S: FencedStore> SimStore<Arc<S>> {
    /// An access to a store that must not wait. `touch` returns `None` if it does.
    #[track_caller]
    fn at_once<R: Send + 'static>(
        &self,
        point: &'static str,
        touch: impl FnOnce(&mut Arc<S>) -> Option<Result<R>> + Send + 'static,
    ) -> BoxFuture<'_, Result<R>> {
        let access = self.try_access(point, touch);
        Box::pin(async move {
            access.await?.unwrap_or_else(|| {
                self.node.unsupported("a fenced store that waits");
                Err(Error::unsupported("a store of the simulation that waits"))
            })
        })
    }
}
