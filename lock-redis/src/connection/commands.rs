//! Sends commands on a socket, and waits for each answer until the `response_timeout`.

use std::{
    io,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::FutureExt as _;
use leasehold::{Runtime, Timestamp};
use redis::{
    Cmd, Pipeline, RedisFuture, RedisResult, Value,
    aio::{ConnectionLike, MultiplexedConnection},
};

/// Long enough for the executor to look at its sockets.
const LAST_LOOK: Duration = Duration::from_millis(1);

/// Clones share the socket.
#[derive(Clone)]
pub(crate) struct Commands {
    connection: MultiplexedConnection,
    timeout: Arc<Timeout>,
}

struct Timeout {
    duration: Duration,
    runtime: Runtime,
    /// When the latest last look that is over began, in ns of the local clock.
    looked: AtomicU64,
}

impl Commands {
    /// `connection` must have no timeout of its own.
    pub(super) fn new(
        connection: MultiplexedConnection,
        duration: Duration,
        runtime: &Runtime,
    ) -> Self {
        let timeout = Timeout { duration, runtime: runtime.clone(), looked: AtomicU64::new(0) };
        Self { connection, timeout: Arc::new(timeout) }
    }

    pub(super) async fn send(&self, command: &Cmd) -> RedisResult<Value> {
        let mut connection = self.connection.clone();
        self.timeout.answer(pin!(connection.send_packed_command(command))).await
    }

    pub(crate) async fn subscribe(&mut self, channels: &[String]) -> RedisResult<()> {
        self.timeout.answer(pin!(self.connection.subscribe(channels))).await
    }

    pub(crate) async fn unsubscribe(&mut self, channels: &[String]) -> RedisResult<()> {
        self.timeout.answer(pin!(self.connection.unsubscribe(channels))).await
    }
}

impl Timeout {
    /// When a process that was stopped goes on, tokio fires its timers before it looks at its
    /// sockets. So an answer is given up only after a last look. One serves all that are overdue.
    async fn answer<T>(
        &self,
        mut asking: impl Future<Output = RedisResult<T>> + Unpin,
    ) -> RedisResult<T> {
        let due = self.runtime.now() + self.duration;
        let mut answer = self.runtime.timeout(self.duration, &mut asking).await;
        if answer.is_none() && Timestamp::from_nanos(self.looked.load(Ordering::Relaxed)) < due {
            let began = self.runtime.now();
            answer = self.runtime.timeout(LAST_LOOK, &mut asking).await;
            if answer.is_none() {
                self.looked.fetch_max(began.as_nanos(), Ordering::Relaxed);
            }
        }
        answer.unwrap_or_else(|| Err(io::Error::from(io::ErrorKind::TimedOut).into()))
    }
}

impl ConnectionLike for Commands {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        self.send(command).boxed()
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        commands: &'a Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        self.timeout.answer(self.connection.req_packed_commands(commands, offset, count)).boxed()
    }

    fn get_db(&self) -> i64 {
        self.connection.get_db()
    }
}
