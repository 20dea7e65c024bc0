//! How a backend is started for a case.

use std::{any::Any, fmt, future::Future, sync::Arc, time::Duration};

use leasehold::{LockBackend, VirtualClock};

/// Starts a backend for one case. Every case gets a start of its own.
///
/// ```
/// use leasehold_testkit::suite::{Fixture, Running};
/// # use leasehold::LockBackend;
/// # trait Open { fn open() -> Self; }
///
/// struct MyFixture;
/// # struct MyBackend;
///
/// # #[cfg(any())]
/// impl Fixture for MyFixture {
///     type Backend = MyBackend;
///
///     async fn start(&self) -> Running<MyBackend> {
///         let server = Server::start();
///         Running::on_real_time(MyBackend::connect(server.url())).with_guard(server)
///     }
/// }
/// ```
pub trait Fixture: Send + Sync {
    /// The backend that is put to the test.
    type Backend: LockBackend;

    /// Starts the backend. This runs on a tokio runtime that has [`threads`](Self::threads) threads
    /// and lives as long as the case.
    ///
    /// A server may be shared between cases: their keys are random, and nothing is ever flushed.
    fn start(&self) -> impl Future<Output = Running<Self::Backend>> + Send;

    /// How many threads the runtime of a case has. The default is 1, with which one run is like
    /// another. A backend that blocks its thread, for example by
    /// [`block_in_place`](tokio::task::block_in_place), needs more.
    fn threads(&self) -> usize {
        1
    }
}

/// The clock of a backend under test.
#[derive(Clone, Debug)]
pub enum TestTime {
    /// This virtual clock: the cases turn it, and look at exact instants.
    Virtual(VirtualClock),
    /// Tokio's time: the cases wait, and look only where the contract is certain. A fixture that
    /// calls [`tokio::time::pause`] belongs here too.
    Real,
}

/// A started backend.
pub struct Running<B> {
    pub(crate) backend: B,
    pub(crate) time: TestTime,
    pub(crate) timeout: Option<Duration>,
    pub(crate) guard: Option<Box<dyn Any + Send>>,
    pub(crate) second: Option<Arc<dyn LockBackend>>,
    pub(crate) restart: Option<Restart>,
}

/// Crashes the server and starts it again.
pub(crate) type Restart = Box<dyn FnMut() + Send>;

impl<B> Running<B> {
    /// A backend that uses this clock. If its calls take time on the clock, the suite lets that
    /// time pass, and the cases look only where the contract is certain, as in real time.
    #[must_use]
    pub const fn on_virtual_time(backend: B, clock: VirtualClock) -> Self {
        Self::new(backend, TestTime::Virtual(clock))
    }

    /// A backend that uses real time.
    #[must_use]
    pub const fn on_real_time(backend: B) -> Self {
        Self::new(backend, TestTime::Real)
    }

    const fn new(backend: B, time: TestTime) -> Self {
        Self { backend, time, timeout: None, guard: None, second: None, restart: None }
    }

    /// Keeps `guard` until the backend was dropped. Use it for what must be cleaned up then, such
    /// as a server that the fixture started.
    #[must_use]
    pub fn with_guard(mut self, guard: impl Any + Send) -> Self {
        self.guard = Some(Box::new(guard));
        self
    }

    /// Adds a second client of the same server, connected as another process would be. Lease ids
    /// then belong to the two clients in turn, so that every case checks its promise between
    /// processes. Without it, a backend passes even if it excludes only the tasks of one process.
    #[must_use]
    pub fn with_second_client(mut self, client: impl LockBackend) -> Self {
        self.second = Some(Arc::new(client));
        self
    }

    /// Lets the cases with `restart` in their names crash the server. `restart` kills it without a
    /// warning, and returns when it accepts connections again. It may block, and it may own the
    /// server: it is dropped after the backend. No other case may be using that server.
    #[must_use]
    pub fn with_restart(mut self, restart: impl FnMut() + Send + 'static) -> Self {
        self.restart = Some(Box::new(restart));
        self
    }

    /// How long after a key became free a waiter may still wait (G7).
    ///
    /// The default is 30 s in real time, where a case must not fail because the machine is busy, or
    /// half the backend's [longest ttl](leasehold::Capabilities::longest_ttl) if that is less. On a
    /// virtual clock it is 0 for a backend with a queue, and 2 s for one without.
    ///
    /// With a queue and a [second client](Self::with_second_client), some waiters must also be
    /// woken within 250 ms, unless this is set.
    #[must_use]
    pub const fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// The former name of [`with_timeout`](Self::with_timeout).
    #[must_use]
    #[deprecated(note = "renamed to `with_timeout`")]
    pub const fn with_patience(self, timeout: Duration) -> Self {
        self.with_timeout(timeout)
    }

    /// The same run with another backend: the one that `wrap` makes of the present one. A
    /// [second client](Self::with_second_client) stays as it is.
    #[must_use]
    pub fn map<C>(self, wrap: impl FnOnce(B) -> C) -> Running<C> {
        Running {
            backend: wrap(self.backend),
            time: self.time,
            timeout: self.timeout,
            guard: self.guard,
            second: self.second,
            restart: self.restart,
        }
    }
}

impl<B: fmt::Debug> fmt::Debug for Running<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Running")
            .field("backend", &self.backend)
            .field("time", &self.time)
            .finish_non_exhaustive()
    }
}

/// The fixture's backend as `Arc<T>`.
#[derive(Clone, Copy, Debug)]
pub struct InArc<F>(pub F);

impl<F: Fixture> Fixture for InArc<F> {
    type Backend = Arc<F::Backend>;

    async fn start(&self) -> Running<Self::Backend> {
        self.0.start().await.map(Arc::new)
    }

    fn threads(&self) -> usize {
        self.0.threads()
    }
}

/// The fixture's backend as `Box<T>`.
#[derive(Clone, Copy, Debug)]
pub struct InBox<F>(pub F);

impl<F: Fixture> Fixture for InBox<F> {
    type Backend = Box<F::Backend>;

    async fn start(&self) -> Running<Self::Backend> {
        self.0.start().await.map(Box::new)
    }

    fn threads(&self) -> usize {
        self.0.threads()
    }
}

/// The fixture's backend as `Arc<dyn LockBackend>`.
#[derive(Clone, Copy, Debug)]
pub struct Erased<F>(pub F);

impl<F: Fixture> Fixture for Erased<F> {
    type Backend = Arc<dyn LockBackend>;

    async fn start(&self) -> Running<Self::Backend> {
        let erase = |backend| Arc::new(backend) as Arc<dyn LockBackend>;
        self.0.start().await.map(erase)
    }

    fn threads(&self) -> usize {
        self.0.threads()
    }
}
