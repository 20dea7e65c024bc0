//! One connection. It has no task of its own, so dropping it closes its socket.

use std::{pin::pin, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use leasehold::{Effect, Error, Result, Runtime, timeout_at};
use tokio_postgres::{AsyncMessage, Client, Config, Row, types::Type};

use super::tls::Connector;
use crate::error::{failed, unexpected};

/// Polling this does the connection's reading and writing.
type Socket = BoxStream<'static, Result<AsyncMessage, tokio_postgres::Error>>;

/// Connects to a server.
#[derive(Clone)]
pub(crate) struct Dialer {
    pub(crate) config: Config,
    pub(crate) tls: Connector,
    /// The server for messages and logs: no user, no password.
    pub(crate) server: String,
    pub(crate) timeout: Duration,
    pub(crate) runtime: Runtime,
}

impl Dialer {
    /// Connects, and prepares the connection with `then`, both within the timeout.
    pub(crate) async fn dial<T, F>(&self, then: impl FnOnce(Link) -> F + Send) -> Result<T>
    where
        F: Future<Output = Result<T>> + Send,
    {
        let dialing = Box::pin(async {
            let connected = self.config.connect(self.tls.clone()).await;
            let (client, mut connection) = connected.map_err(failed)?;
            let socket = stream::poll_fn(move |context| connection.poll_message(context)).boxed();
            then(Link { client, socket }).await
        });
        let deadline = self.runtime.now() + self.timeout;
        let dialed = timeout_at(self.runtime.clock(), deadline, dialing).await;
        dialed.unwrap_or_else(|| Err(Error::no_answer("connect", self.timeout))).map_err(|error| {
            error.with_effect(Effect::None).with_context(format_args!("can't use {}", self.server))
        })
    }

    /// Closes a connection on which a statement got no answer, and asks the server to end that. A
    /// commit that waits for a synchronous standby would keep its locks and its connection.
    pub(super) fn abandon(&self, link: Link) {
        let (statement, dialer) = (link.client.cancel_token(), self.clone());
        drop(link);
        self.runtime.spawn(Box::pin(async move {
            let Self { tls, timeout, runtime, .. } = dialer;
            let cancel = Box::pin(statement.cancel_query(tls));
            let _best_effort = timeout_at(runtime.clock(), runtime.now() + timeout, cancel).await;
        }));
    }
}

pub(crate) struct Link {
    client: Client,
    socket: Socket,
}

impl Link {
    /// Asks for one row in one round trip. The statement has no name, so a pooler can pass it on.
    pub(crate) async fn row(&mut self, sql: &str, parameters: &[&str]) -> Result<Row> {
        let parameters: Vec<_> = parameters.iter().map(|text| (text as _, Type::TEXT)).collect();
        let mut rows = driven(&mut self.socket, self.client.query_typed(sql, &parameters)).await?;
        rows.pop().ok_or_else(|| unexpected(&"no row"))
    }

    /// Runs statements that have no parameters.
    pub(crate) async fn script(&mut self, sql: &str) -> Result<()> {
        driven(&mut self.socket, self.client.batch_execute(sql)).await
    }

    /// Waits for the next notification; `None` when the connection has ended.
    pub(super) async fn notification(&mut self) -> Option<String> {
        loop {
            if let AsyncMessage::Notification(message) = self.socket.next().await?.ok()? {
                return Some(message.payload().to_owned());
            }
        }
    }

    /// Says goodbye if that is possible without waiting, so that the server logs nothing.
    pub(crate) fn close(self) {
        let Self { client, mut socket } = self;
        drop(client);
        let _ended = socket.next().now_or_never();
    }
}

async fn driven<T>(
    socket: &mut Socket,
    statement: impl Future<Output = Result<T, tokio_postgres::Error>> + Send,
) -> Result<T> {
    let mut statement = pin!(statement);
    let cause = loop {
        tokio::select! {
            biased;
            answer = &mut statement => return answer.map_err(failed),
            message = socket.next() => match message {
                Some(Ok(_notice)) => {}
                Some(Err(cause)) => break Some(cause),
                None => break None,
            },
        }
    };
    // The statement has its answer already, or learns now that none will come.
    *socket = stream::empty().boxed();
    statement.await.map_err(|error| failed(cause.filter(|_| error.is_closed()).unwrap_or(error)))
}
