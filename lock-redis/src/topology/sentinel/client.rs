//! The connection to one Sentinel. It is opened by the first query, shared by concurrent ones, and
//! kept until a query fails.

use std::sync::Arc;

use futures::{
    FutureExt as _,
    channel::oneshot,
    future::{BoxFuture, Shared},
};
use leasehold::{__internal::Mutex, Result};
use redis::ConnectionAddr;

use super::response::{SentinelResponse, master_command};
use crate::{
    config::AddressMap,
    connection::{Dialer, Socket},
    error::unavailable,
};

/// A connection, or the attempt to make it.
type Connecting = Shared<BoxFuture<'static, Result<Socket>>>;

pub(super) struct SentinelClient {
    dialer: Arc<Dialer>,
    at: ConnectionAddr,
    /// The Sentinels' name for the primary.
    name: String,
    address_map: AddressMap,
    connection: Mutex<Option<Connecting>>,
}

impl SentinelClient {
    pub(super) fn new(
        dialer: &Arc<Dialer>,
        at: ConnectionAddr,
        name: &str,
        address_map: &AddressMap,
    ) -> Arc<Self> {
        let dialer = Arc::clone(dialer);
        let name = name.to_owned();
        let address_map = address_map.clone();
        Arc::new(Self { dialer, at, name, address_map, connection: Mutex::default() })
    }

    /// Queries the Sentinel in a separate task, so that a slow query is not cancelled when the
    /// others have responded, and a silent Sentinel is detected.
    pub(super) fn query(
        self: &Arc<Self>,
    ) -> impl Future<Output = Result<SentinelResponse>> + use<> {
        let (sender, response) = oneshot::channel();
        let client = Arc::clone(self);
        self.dialer.runtime.spawn(Box::pin(async move {
            let is_reused = client
                .connection
                .lock()
                .as_ref()
                .is_some_and(|connecting| connecting.peek().is_some());
            let mut response = client.query_once().await;
            // The connection may have ended long ago.
            if is_reused && response.is_err() && !sender.is_canceled() {
                response = client.query_once().await;
            }
            drop(sender.send(response));
        }));
        response
            .map(|response| response.unwrap_or_else(|_| Err(unavailable("its executor has ended"))))
    }

    /// Makes the next query use a new connection.
    pub(super) fn disconnect(&self) {
        self.connection.lock().take_if(|connecting| connecting.peek().is_some());
    }

    async fn query_once(&self) -> Result<SentinelResponse> {
        let connecting = self.connection.lock().get_or_insert_with(|| self.connect()).clone();
        let response = match connecting.clone().await {
            Ok(socket) => {
                SentinelResponse::query(&socket.commands, &self.at, &self.name, &self.address_map)
                    .boxed()
                    .await
            }
            Err(error) => Err(error),
        };
        if response.is_err() {
            self.connection.lock().take_if(|current| current.ptr_eq(&connecting));
        }
        response
    }

    fn connect(&self) -> Connecting {
        let dialer = Arc::clone(&self.dialer);
        let at = self.at.clone();
        let command = master_command(&self.name);
        async move { dialer.open_sentinel(&at, &command).await }.boxed().shared()
    }
}
