//! A subject made of closures.

use std::{fmt, sync::Arc};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use proptest::strategy::{SBoxedStrategy, Strategy};

use super::{End, SimStore, Subject};
use crate::harness::sim::Node;

/// A [`Subject`] built from closures for the data, the service, its operations and its invariants.
///
/// ```
/// use leasehold::{Config, Locker};
/// use leasehold_testkit::{
///     harness::{Harness, Scenario, SimStore},
///     proptest::strategy::Just,
/// };
///
/// /// The service: gives every number out once.
/// async fn draw(locker: &Locker, drawn: &SimStore<Vec<usize>>) -> Option<()> {
///     let _guard = locker.acquire("tickets").await.ok()?;
///     let number = drawn.access("read", |drawn| drawn.len()).await;
///     drawn.access("write", move |drawn| drawn.push(number)).await;
///     Some(())
/// }
///
/// let tickets = Scenario::new(
///     Vec::new,
///     |node, store| async move { (node.locker_with(Config::default()), store) },
///     Just(()),
///     |service, ()| async move { draw(&service.0, &service.1).await },
/// )
/// .holds(|end| match end.store.is_sorted_by(|one, next| one < next) {
///     true => Ok(()),
///     false => Err(format!("drawn twice: {:?}", end.store)),
/// });
/// Harness::new(tickets).ttl(Config::default().ttl().get()).unfenced().check(100);
/// ```
pub struct Scenario<Store, Service, Op, Out>
where
    Store: fmt::Debug + Send + 'static,
    Service: Send + Sync + 'static,
    Op: Clone + fmt::Debug + Send + Sync + 'static,
    Out: Clone + fmt::Debug + Send + Sync + 'static,
{
    store: Box<dyn Fn() -> Store + Send + Sync>,
    service: Start<Store, Service>,
    operations: SBoxedStrategy<Op>,
    call: Call<Service, Op, Out>,
    holds: Vec<Holds<Self>>,
}

type Start<Store, Service> =
    Box<dyn Fn(Node, SimStore<Store>) -> BoxFuture<'static, Arc<Service>> + Send + Sync>;
type Call<Service, Op, Out> =
    Arc<dyn Fn(Arc<Service>, Op) -> BoxFuture<'static, Option<Out>> + Send + Sync>;
type Holds<S> = Box<dyn Fn(&End<'_, S>) -> Result<(), String> + Send + Sync>;

/// One client's instance of the service in a [`Scenario`].
pub struct ScenarioService<Service, Op, Out> {
    service: Shared<BoxFuture<'static, Arc<Service>>>,
    call: Call<Service, Op, Out>,
}

impl<Store, Service, Op, Out> Scenario<Store, Service, Op, Out>
where
    Store: fmt::Debug + Send + 'static,
    Service: Send + Sync + 'static,
    Op: Clone + fmt::Debug + Send + Sync + 'static,
    Out: Clone + fmt::Debug + Send + Sync + 'static,
{
    /// Creates a scenario without invariants. Add those with [`holds`](Self::holds).
    ///
    /// - `store` creates the shared data for each run. Reports print it with `Debug`.
    /// - `service` starts one client's service, and is called again after a crash. It may connect
    ///   and spawn tasks. The service is dropped after the client's last operation.
    /// - `operations` generates the requests. **Draw lock keys from two or three values.** With
    ///   many keys, requests rarely collide, and a buggy service passes without a gap.
    /// - `call` sends one request to the service, like [`Subject::call`].
    pub fn new<Started, Answered>(
        store: impl Fn() -> Store + Send + Sync + 'static,
        service: impl Fn(Node, SimStore<Store>) -> Started + Send + Sync + 'static,
        operations: impl Strategy<Value = Op> + Send + Sync + 'static,
        call: impl Fn(Arc<Service>, Op) -> Answered + Send + Sync + 'static,
    ) -> Self
    where
        Started: Future<Output = Service> + Send + 'static,
        Answered: Future<Output = Option<Out>> + Send + 'static,
    {
        Self {
            store: Box::new(store),
            service: Box::new(move |node, store| service(node, store).map(Arc::new).boxed()),
            operations: operations.sboxed(),
            call: Arc::new(move |service, op| call(service, op).boxed()),
            holds: Vec::new(),
        }
    }

    /// Adds an invariant to check at the end of each run, like [`Subject::holds`].
    ///
    /// Without one, the harness finds only generic failures such as deadlocks and panics.
    #[must_use]
    pub fn holds(
        mut self,
        holds: impl Fn(&End<'_, Self>) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.holds.push(Box::new(holds));
        self
    }
}

impl<Store, Service, Op, Out> Subject for Scenario<Store, Service, Op, Out>
where
    Store: fmt::Debug + Send + 'static,
    Service: Send + Sync + 'static,
    Op: Clone + fmt::Debug + Send + Sync + 'static,
    Out: Clone + fmt::Debug + Send + Sync + 'static,
{
    type Store = Store;
    type Service = ScenarioService<Service, Op, Out>;
    type Op = Op;
    type Out = Out;

    fn store(&self) -> Store {
        (self.store)()
    }

    fn shows(store: &Store) -> Option<String> {
        // The data of a real database is not here.
        (size_of::<Store>() > 0).then(|| format!("{store:?}"))
    }

    fn service(&self, node: &Node, store: SimStore<Store>) -> Self::Service {
        let service = (self.service)(node.clone(), store).shared();
        ScenarioService { service, call: Arc::clone(&self.call) }
    }

    async fn start(started: &Self::Service) {
        started.service.clone().await;
    }

    fn operations(&self) -> impl Strategy<Value = Op> {
        self.operations.clone()
    }

    async fn call(started: &Self::Service, operation: Op) -> Option<Out> {
        (started.call)(started.service.clone().await, operation).await
    }

    fn holds(&self, end: &End<'_, Self>) -> Result<(), String> {
        self.holds.iter().try_for_each(|holds| holds(end))
    }
}

impl<Store, Service, Op, Out> fmt::Debug for Scenario<Store, Service, Op, Out>
where
    Store: fmt::Debug + Send + 'static,
    Service: Send + Sync + 'static,
    Op: Clone + fmt::Debug + Send + Sync + 'static,
    Out: Clone + fmt::Debug + Send + Sync + 'static,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scenario").finish_non_exhaustive()
    }
}

impl<Service, Op, Out> fmt::Debug for ScenarioService<Service, Op, Out> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScenarioService").finish_non_exhaustive()
    }
}
