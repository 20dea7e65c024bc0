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

/// An attempt to connect, which all queries can await. Once finished, it keeps its result.
type Connecting = Shared<BoxFuture<'static, Result<Socket>>>;

pub(super) struct SentinelClient {
    dialer: Arc<Dialer>,
    address: ConnectionAddr,
    /// The Sentinels' name for the primary.
    primary_name: String,
    address_map: AddressMap,
    connection: Mutex<Option<Connecting>>,
}

impl SentinelClient {
    pub(super) fn new(
        dialer: &Arc<Dialer>,
        address: ConnectionAddr,
        primary_name: &str,
        address_map: &AddressMap,
    ) -> Arc<Self> {
        let dialer = Arc::clone(dialer);
        let primary_name = primary_name.to_owned();
        let address_map = address_map.clone();
        Arc::new(Self { dialer, address, primary_name, address_map, connection: Mutex::default() })
    }

    /// Queries the Sentinel in a separate task, so that a slow query is not cancelled when the
    /// others have responded, and a silent Sentinel is detected.
    pub(super) fn query(
        self: &Arc<Self>,
    ) -> impl Future<Output = Result<SentinelResponse>> + use<> {
        let (sender, receiver) = oneshot::channel();
        self.dialer.runtime.spawn(Box::pin(Arc::clone(self).query_and_deliver(sender)));
        receiver.map(|received| match received {
            Ok(result) => result,
            Err(oneshot::Canceled) => Err(unavailable("its executor has ended")),
        })
    }

    async fn query_and_deliver(self: Arc<Self>, sender: oneshot::Sender<Result<SentinelResponse>>) {
        let is_reused = self.connection.lock().as_ref().is_some_and(has_finished);
        let mut result = self.query_once().await;

        // A reused connection may have broken long ago, so retry if the caller still waits.
        if is_reused && result.is_err() && !sender.is_canceled() {
            result = self.query_once().await;
        }
        drop(sender.send(result));
    }

    /// Makes the next query use a new connection. An attempt that is in progress is kept.
    pub(super) fn disconnect(&self) {
        self.connection.lock().take_if(|connecting| has_finished(connecting));
    }

    async fn query_once(&self) -> Result<SentinelResponse> {
        let connecting = self.connection.lock().get_or_insert_with(|| self.connect()).clone();
        let response = match connecting.clone().await {
            Ok(socket) => {
                let Self { address, primary_name, address_map, .. } = self;
                SentinelResponse::query(&socket.commands, address, primary_name, address_map)
                    .boxed()
                    .await
            }
            Err(error) => Err(error),
        };
        if response.is_err() {
            // A concurrent query may have replaced the failed connection already.
            self.connection.lock().take_if(|current| current.ptr_eq(&connecting));
        }
        response
    }

    fn connect(&self) -> Connecting {
        let dialer = Arc::clone(&self.dialer);
        let address = self.address.clone();
        let command = master_command(&self.primary_name);
        async move { dialer.open_sentinel(&address, &command).await }.boxed().shared()
    }
}

fn has_finished(connecting: &Connecting) -> bool {
    connecting.peek().is_some()
}
