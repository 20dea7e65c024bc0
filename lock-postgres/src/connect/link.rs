//! One connection. It has no task of its own, so dropping it closes its socket.

use std::{net::SocketAddr, pin::pin, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use leasehold::{Result, Runtime, timeout_at};
use serde::de::DeserializeOwned;
use tokio::{
    io::{self, DuplexStream},
    net::TcpStream,
};
use tokio_postgres::{
    AsyncMessage, CancelToken, Client, Config, config::Host, tls::MakeTlsConnect, types::Type,
};

use super::tls::{Connector, Encryption};
use crate::{
    error::{failed, is_about_standby, not_replicated, unexpected},
    protocol::{RUN, Reply},
};

/// Polling this does the connection's reading and writing.
type Socket = BoxStream<'static, Result<AsyncMessage, tokio_postgres::Error>>;

/// How often a statement is cancelled until it ends. A cancellation that comes early is ignored.
const CANCEL_EVERY: Duration = Duration::from_millis(500);

pub(crate) struct Link {
    client: Client,
    socket: Socket,
    tls: Connector,
    /// The server's name and address, unless it is a Unix socket.
    peer: Option<(String, SocketAddr)>,
    pub(crate) encryption: Encryption,
}

impl Link {
    /// Connects and logs in. The caller finds out whether that was with TLS.
    pub(super) async fn open(config: &Config, tls: Connector) -> Result<Self> {
        let (client, mut connection) = config.connect(tls.clone()).await.map_err(failed)?;
        let socket = stream::poll_fn(move |context| connection.poll_message(context)).boxed();
        let peer = match (config.get_hosts(), config.get_hostaddrs(), config.get_ports()) {
            ([Host::Tcp(name)], [address], [port]) => {
                Some((name.clone(), (*address, *port).into()))
            }
            _ => None,
        };
        Ok(Self { client, socket, tls, peer, encryption: Encryption::None })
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

    /// Does a batch of operations, each in JSON. The reply has an answer for each.
    pub(crate) async fn run(&mut self, client: &str, ops: &[&str]) -> Result<Reply> {
        let reply: Reply = self.ask(RUN, &[client, &format!("[{}]", ops.join(","))]).await?;
        if reply.answers.len() == ops.len() { Ok(reply) } else { Err(unexpected(&reply.answers)) }
    }

    /// Cancels a statement that got no answer, and closes the connection when that has ended, or
    /// after `timeout`. A commit that waits for a synchronous standby would keep its locks and its
    /// session, and a pooler passes no cancellation on for a client that has gone.
    pub(crate) async fn abandon(self, runtime: Runtime, timeout: Duration) {
        let Self { client, mut socket, tls, peer, .. } = self;
        let statement = client.cancel_token();
        // Without its client, the connection ends after the last answer.
        drop(client);
        let ending = Box::pin(async {
            let cancel = async {
                loop {
                    match &peer {
                        Some(peer) => drop(cancel_and_wait(&statement, peer, tls.clone()).await),
                        None => drop(statement.cancel_query(tls.clone()).await),
                    }
                    runtime.sleep(CANCEL_EVERY).await;
                }
            };
            let ended = async { while let Some(Ok(_notice)) = socket.next().await {} };
            tokio::select! {
                biased;
                () = cancel => {}
                () = ended => {}
            }
        });
        timeout_at(runtime.clock(), runtime.now() + timeout, ending).await;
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

/// Sends a cancellation, and leaves it to the server to close that connection. The driver would
/// close it at once, and PgBouncer then drops the request.
async fn cancel_and_wait(
    statement: &CancelToken,
    (name, address): &(String, SocketAddr),
    mut tls: Connector,
) -> io::Result<()> {
    let tls = MakeTlsConnect::<DuplexStream>::make_tls_connect(&mut tls, name);
    let tls = tls.map_err(io::Error::other)?;
    let (mut from_server, mut to_server) = TcpStream::connect(address).await?.into_split();
    let (drivers, own) = io::duplex(4096);
    let (mut from_driver, mut to_driver) = io::split(own);
    let _nothing_is_answered = tokio::join!(
        statement.cancel_query_raw(drivers, tls),
        io::copy(&mut from_driver, &mut to_server),
        async {
            let _closed = io::copy(&mut from_server, &mut to_driver).await;
            io::AsyncWriteExt::shutdown(&mut to_driver).await
        },
    );
    Ok(())
}

async fn driven<T>(
    socket: &mut Socket,
    statement: impl Future<Output = Result<T, tokio_postgres::Error>> + Send,
) -> Result<T> {
    let (mut statement, mut unconfirmed) = (pin!(statement), None);
    let cause = loop {
        tokio::select! {
            biased;
            answer = &mut statement => return unconfirmed.map_or(answer.map_err(failed), Err),
            message = socket.next() => match message {
                Some(Ok(AsyncMessage::Notice(notice))) if is_about_standby(&notice) => {
                    unconfirmed = Some(not_replicated(&notice));
                }
                Some(Ok(_other)) => {}
                Some(Err(cause)) => break Some(cause),
                None => break None,
            },
        }
    };
    // The statement has its answer already, or learns now that none will come.
    *socket = stream::empty().boxed();
    let explained =
        |error: tokio_postgres::Error| cause.filter(|_| error.is_closed()).unwrap_or(error);
    unconfirmed.map_or(statement.await.map_err(explained).map_err(failed), Err)
}
