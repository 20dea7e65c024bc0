//! A server in memory that can be stopped and restarted.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use leasehold::{
    Clock, ContentionReason, Effect, Error, ErrorKind, Held, LockBackend, Release, Result, Runtime,
    Sleep, Timestamp,
    backend::{Raise, TryAcquire, poll_acquire},
};
use leasehold_memory::MemoryBackend;
use tokio::sync::Notify;

use crate::call::{Request, Response, backend_by_call};

/// Why a server doesn't answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Away {
    /// It is paused. What it was sent it does when it goes on.
    Stopped,
    /// Nobody listens there.
    Refusing,
}

/// A server. Calls to it go on when their caller has dropped them, as a message that was sent does.
#[derive(Clone, Debug)]
pub(crate) struct Node(Arc<Server>, Duration);

#[derive(Debug)]
struct Server {
    /// That of the clients; its own clock may differ.
    runtime: Runtime,
    own: Runtime,
    state: Mutex<State>,
    /// Notified whenever it goes away or comes back.
    turned: Notify,
}

#[derive(Debug)]
struct State {
    data: MemoryBackend,
    /// Counts its restarts: what was sent before one is lost.
    life: u64,
    away: Option<Away>,
    /// How long a message takes, there and back.
    delay: Duration,
    /// Until when it grants nothing, because it lost its data.
    closed_until: Timestamp,
    /// Whether it forgets to write a token back.
    forgets_tokens: bool,
    /// Whether it grants an id whose release came first.
    forgets_released_ids: bool,
    calls: usize,
}

/// A clock that runs ahead of another one, and faster.
#[derive(Debug)]
pub(crate) struct Drifting {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) ahead: Duration,
    /// This many seconds more in a million.
    pub(crate) faster_ppm: u32,
}

impl Clock for Drifting {
    fn now(&self) -> Timestamp {
        let passed = self.clock.now().as_nanos();
        let gained = passed / 1_000_000 * u64::from(self.faster_ppm);
        Timestamp::from_nanos(passed + gained) + self.ahead
    }

    fn sleep_until(&self, deadline: Timestamp) -> Sleep {
        let left = deadline.since(self.now());
        self.clock.sleep_until(self.clock.now() + left)
    }
}

impl Node {
    pub(crate) fn new(runtime: Runtime, own: Runtime) -> Self {
        let state = State {
            data: MemoryBackend::with_runtime(own.clone()),
            life: 0,
            away: None,
            delay: Duration::ZERO,
            closed_until: Timestamp::ORIGIN,
            forgets_tokens: false,
            forgets_released_ids: false,
            calls: 0,
        };
        Self(
            Arc::new(Server { runtime, own, state: Mutex::new(state), turned: Notify::new() }),
            Duration::ZERO,
        )
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap()
    }

    pub(crate) fn go(&self, away: Away) {
        self.state().away = Some(away);
        self.0.turned.notify_waiters();
    }

    pub(crate) fn come_back(&self) {
        self.state().away = None;
        self.0.turned.notify_waiters();
    }

    pub(crate) fn is_away(&self) -> bool {
        self.state().away.is_some()
    }

    /// Whether it is the same server.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    pub(crate) fn answer_after(&self, delay: Duration) {
        self.state().delay = delay;
    }

    /// The same server for a client whose messages take this much longer.
    pub(crate) fn farther_by(&self, delay: Duration) -> Self {
        Self(Arc::clone(&self.0), delay)
    }

    pub(crate) fn forget_tokens(&self) {
        self.state().forgets_tokens = true;
    }

    pub(crate) fn forget_released_ids(&self) {
        self.state().forgets_released_ids = true;
    }

    /// How many calls were made, whether they reached it or not.
    pub(crate) fn calls(&self) -> usize {
        self.state().calls
    }

    /// Starts again without its data, and grants nothing for this long.
    pub(crate) fn restart(&self, quarantine: Duration) {
        let mut state = self.state();
        state.life += 1;
        state.away = None;
        state.data = MemoryBackend::with_runtime(self.0.own.clone());
        state.closed_until = self.0.own.now() + quarantine;
        self.0.turned.notify_waiters();
    }

    fn standing(&self) -> (Option<Away>, u64) {
        let state = self.state();
        (state.away, state.life)
    }

    /// What it stores, whether it answers or not.
    pub(crate) fn data(&self) -> MemoryBackend {
        self.state().data.clone()
    }

    async fn call(&self, call: Request) -> Result<Response> {
        match call {
            Request::Acquire { request, deadline } => {
                Ok(poll_acquire(self, &request, deadline).await?.into())
            }
            Request::Raise { .. } if self.state().forgets_tokens => Ok(Raise::Raised.into()),
            call => self.send(call).await,
        }
    }

    async fn send(&self, call: Request) -> Result<Response> {
        self.state().calls += 1;
        let (server, sent) = (self.clone(), self.state().life);
        let arriving = tokio::spawn(async move {
            let lost = || Error::new(ErrorKind::Unavailable, Effect::Unknown, "it was restarted");
            let delay = server.state().delay + server.1;
            if !delay.is_zero() {
                server.0.runtime.sleep(delay / 2).await;
            }
            loop {
                let turned = server.0.turned.notified();
                let (away, life) = server.standing();
                match away {
                    _ if life != sent => return Err(lost()),
                    None => break,
                    Some(Away::Refusing) => {
                        let message = "nobody listens there";
                        return Err(Error::new(ErrorKind::Unavailable, Effect::None, message));
                    }
                    Some(Away::Stopped) => turned.await,
                }
            }
            let answer = server.serve(call).await;
            if !delay.is_zero() {
                server.0.runtime.sleep(delay / 2).await;
            }
            if server.state().life == sent { answer } else { Err(lost()) }
        });
        arriving.await.unwrap()
    }

    async fn serve(&self, call: Request) -> Result<Response> {
        let data = self.data();
        let is_closed = self.0.own.now() < self.state().closed_until;
        let forgets = self.state().forgets_released_ids;
        match &call {
            Request::TryAcquire(_) if is_closed => {
                Ok(TryAcquire::Held(Held::because(ContentionReason::Quarantine)).into())
            }
            Request::Release { key, .. } if forgets && !data.inspect(key).await?.is_locked() => {
                Ok(Release::NotHeld.into())
            }
            _ => call.send_to(&data).await,
        }
    }
}

backend_by_call! {
    operations of (Node) {
        fn capabilities(&self) -> Capabilities {
            Capabilities::new(Duration::ZERO)
        }

        fn runtime(&self) -> &Runtime {
            &self.0.runtime
        }

        fn batch(&self) -> Option<&dyn BatchBackend> {
            None
        }

        fn admin(&self) -> Option<&dyn AdminBackend> {
            None
        }

        fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
            None
        }

        fn voter(&self) -> Option<&dyn VotingBackend> {
            Some(self)
        }
    }
    fn watch_revocations(&self, _: Weak<dyn RevocationListener>) {}
}
