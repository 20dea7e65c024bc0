//! One connection. It has no task of its own, so dropping it closes its socket.

use std::{pin::pin, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use leasehold::{Error, Result, Runtime, timeout_at};
use serde::de::DeserializeOwned;
use tokio_postgres::{AsyncMessage, Client, Config, types::Type};

use super::{
    cancel::Peer,
    tls::{Connector, Encryption},
};
use crate::{
    error::{failed, is_about_standby, not_replicated, unexpected},
    protocol::Reply,
};

/// Polling this does the connection's reading and writing.
type Socket = BoxStream<'static, Result<AsyncMessage, tokio_postgres::Error>>;

/// How often a statement is cancelled until it ends. A cancellation that comes early is ignored.
const CANCEL_EVERY: Duration = Duration::from_millis(500);

/// How long a cancellation may stay open. It outlasts most stalls of a server, since closing it
/// can harm a pooler.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) struct Link {
    client: Client,
    socket: Socket,
    peer: Option<Peer>,
    pub(crate) encryption: Encryption,
    /// Why the connection is in clear text, if the server has offered TLS.
    pub(crate) tls_failure: Option<Error>,
}

impl Link {
    /// Connects and logs in. The caller finds out whether that was with TLS.
    pub(super) async fn open(config: &Config, tls: Connector) -> Result<Self> {
        let (client, mut connection) = config.connect(tls.clone()).await.map_err(failed)?;
        let socket = stream::poll_fn(move |context| connection.poll_message(context)).boxed();
        let peer = Peer::of(config, tls);
        Ok(Self { client, socket, peer, encryption: Encryption::None, tls_failure: None })
    }

    /// Asks for one JSON text in one round trip. The statement has no name, so a pooler can pass it
    /// on.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &mut self,
        sql: &str,
        parameters: &[&str],
    ) -> Result<T> {
        let parameters: Vec<_> = parameters.iter().map(|text| (text as _, Type::TEXT)).collect();
        let rows = driven(&mut self.socket, self.client.query_typed(sql, &parameters)).await?;
        let row = rows.first().ok_or_else(|| unexpected(&"no row"))?;
        let text = row.try_get(0).map_err(|error| unexpected(&error))?;
        serde_json::from_str(text).map_err(|error| unexpected(&error))
    }

    /// Does a batch of operations, each in JSON, by the statement `run`. The reply has an answer
    /// for each.
    pub(crate) async fn run(&mut self, run: &str, client: &str, ops: &[String]) -> Result<Reply> {
        let reply: Reply = self.ask(run, &[client, &format!("[{}]", ops.join(","))]).await?;
        if reply.answers.len() == ops.len() { Ok(reply) } else { Err(unexpected(&reply.answers)) }
    }

    /// Cancels a statement that got no answer until it has ended, or for `timeout`, and only then
    /// closes the connection. A commit that waits for a synchronous standby would keep its locks
    /// and its session, and a pooler passes no cancellation on for a client that has gone.
    pub(crate) async fn abandon(self, runtime: Runtime, timeout: Duration) {
        let Self { client, mut socket, peer: Some(mut peer), .. } = self else { return };
        let (statement, clock) = (client.cancel_token(), runtime.clock());
        // Without its client, the connection ends after the last answer.
        drop(client);
        let deadline = runtime.now() + timeout;
        loop {
            // Not beside the wait below: the end of the statement must not interrupt this.
            let cancelling = Box::pin(peer.cancel(&statement));
            timeout_at(clock, runtime.now() + CANCEL_TIMEOUT, cancelling).await;
            let ending = async { while let Some(Ok(_notice)) = socket.next().await {} };
            let ended = timeout_at(clock, runtime.now() + CANCEL_EVERY, ending).await;
            if ended.is_some() || runtime.now() >= deadline {
                return;
            }
        }
    }

    /// Runs statements that have no parameters.
    pub(crate) async fn script(&mut self, sql: &str) -> Result<()> {
        driven(&mut self.socket, self.client.batch_execute(sql)).await
    }

    /// Waits for the next notification; `None` when the connection has ended.
    pub(crate) async fn notification(&mut self) -> Option<String> {
        loop {
            if let AsyncMessage::Notification(message) = self.socket.next().await?.ok()? {
                return Some(message.payload().to_owned());
            }
        }
    }

    /// Says goodbye if that is possible without waiting, so that the server logs nothing.
    pub(crate) fn close(self) {
        let Self { client, mut socket, .. } = self;
        drop(client);
        let _ended = socket.next().now_or_never();
    }
}

async fn driven<T>(
    socket: &mut Socket,
    statement: impl Future<Output = Result<T, tokio_postgres::Error>> + Send,
) -> Result<T> {
    let (mut statement, mut unconfirmed) = (pin!(statement), None);
    let cause = loop {
        tokio::select! {
            biased;
            // The socket first: after a pause of this thread, an answer that lies there has not
            // timed out.
            message = socket.next() => match message {
                Some(Ok(AsyncMessage::Notice(notice))) if is_about_standby(&notice) => {
                    unconfirmed = Some(not_replicated(&notice));
                }
                Some(Ok(_other)) => {}
                Some(Err(cause)) => break Some(cause),
                None => break None,
            },
            answer = &mut statement => return unconfirmed.map_or(answer.map_err(failed), Err),
        }
    };
    // The statement has its answer already, or learns now that none will come.
    *socket = stream::empty().boxed();
    let explained =
        |error: tokio_postgres::Error| cause.filter(|_| error.is_closed()).unwrap_or(error);
    unconfirmed.map_or(statement.await.map_err(explained).map_err(failed), Err)
}
