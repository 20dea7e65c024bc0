//! Opens sockets to the servers of a backend, with its login, certificates and timeouts.

use std::time::Duration;

use leasehold::{Result, Runtime, timeout_at};
use redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionAddr, IntoConnectionInfo as _, ProtocolVersion,
    PushInfo, Value,
    aio::{AsyncPushSender, MultiplexedConnection},
};
use tokio::sync::mpsc;

use super::client::{client, tcp};
use crate::{
    config::{Credentials, Provider, RedisConfig},
    error::{self, unavailable},
    info::ServerInfo,
};

/// How many commands a connection buffers before it has written them.
const BUFFERED_COMMANDS: usize = 1024;

/// Messages that the server pushes. The channel closes when the connection ends.
pub(crate) type Messages = mpsc::UnboundedReceiver<PushInfo>;

/// The settings that all connections of a backend have in common.
pub(crate) struct Dialer {
    /// The client for the first address in the url.
    client: Client,
    credentials: Option<Provider>,
    sentinel_login: Option<Credentials>,
    root_certificate: Option<Vec<u8>>,
    name: String,
    pub(crate) response_timeout: Duration,
    pub(crate) connection_timeout: Duration,
    pub(crate) runtime: Runtime,
}

impl Dialer {
    pub(crate) fn new(config: &RedisConfig) -> Result<Self> {
        let info = config.server.endpoints()?.info.set_tcp_settings(tcp(config.user_timeout));
        // `CLIENT SETINFO` is not sent. If a server turns a client away, it says so in the answer
        // to the first command, and the library ignores errors of this one. Where the command is
        // not allowed, it would also leave a denial in the server's log.
        let settings = info.redis_settings().clone().set_skip_set_lib_name();
        // Only this version of the protocol lets a client notice that its connection was closed.
        let info = info.set_redis_settings(settings.set_protocol(ProtocolVersion::RESP3));
        Ok(Self {
            client: client(info, config.root_certificate.as_deref())?,
            credentials: config.credentials.clone(),
            sentinel_login: config.sentinel_login.clone(),
            root_certificate: config.root_certificate.clone(),
            name: config.name(),
            response_timeout: config.response_timeout,
            connection_timeout: config.connection_timeout,
            runtime: config.runtime.clone(),
        })
    }

    /// The user that connects.
    pub(crate) fn user(&self) -> &str {
        self.client.get_connection_info().redis_settings().username().unwrap_or("default")
    }

    /// Makes a connection, and reads what the server says of itself.
    pub(crate) async fn open(
        &self,
        address: &ConnectionAddr,
        pushes: impl AsyncPushSender,
    ) -> Result<(MultiplexedConnection, ServerInfo)> {
        let config = self.connection_config().set_push_sender(pushes);
        let client = self.client(address).await?;
        let connecting = client.get_multiplexed_async_connection_with_config(&config).await;
        let mut socket = connecting.map_err(|error| {
            if !error.is_timeout() {
                return error::connecting(error);
            }
            let timeout = self.connection_timeout;
            unavailable(format!("no connection within the connection_timeout of {timeout:?}"))
                .with_source(error)
        })?;
        let info = ServerInfo::read(&mut socket, Some(&self.name)).await?;
        Ok((socket, info))
    }

    /// Asks a server, on a new connection.
    pub(crate) async fn ask(&self, at: &ConnectionAddr, commands: &[Cmd]) -> Result<Vec<Value>> {
        self.ask_as(&self.client(at).await?, commands).await
    }

    /// Asks a Sentinel. It has a login of its own, or none.
    pub(crate) async fn ask_sentinel(
        &self,
        at: &ConnectionAddr,
        commands: &[Cmd],
    ) -> Result<Vec<Value>> {
        let info = at.clone().into_connection_info().map_err(error::connecting)?;
        let settings = info.redis_settings().clone().set_skip_set_lib_name();
        let settings = match &self.sentinel_login {
            Some(login) => login.put_into(settings),
            None => settings,
        };
        let client = client(info.set_redis_settings(settings), self.root_certificate())?;
        self.ask_as(&client, commands).await
    }

    async fn ask_as(&self, client: &Client, commands: &[Cmd]) -> Result<Vec<Value>> {
        let config = self.connection_config();
        let connecting = client.get_multiplexed_async_connection_with_config(&config).await;
        let mut socket = connecting.map_err(error::connecting)?;
        let mut answers = Vec::new();
        for command in commands {
            answers.push(command.query_async(&mut socket).await.map_err(error::command)?);
        }
        Ok(answers)
    }

    fn connection_config(&self) -> AsyncConnectionConfig {
        AsyncConnectionConfig::new()
            .set_connection_timeout(Some(self.connection_timeout))
            .set_response_timeout(Some(self.response_timeout))
            .set_pipeline_buffer_size(BUFFERED_COMMANDS)
    }

    /// A client for this address, with the current credentials.
    async fn client(&self, address: &ConnectionAddr) -> Result<Client> {
        let given = self.client.get_connection_info();
        let Some(provider) = &self.credentials else {
            if given.addr() == address {
                return Ok(self.client.clone());
            }
            return client(given.clone().set_addr(address.clone()), self.root_certificate());
        };
        let until = self.runtime.now() + self.connection_timeout;
        let credentials = timeout_at(self.runtime.clock(), until, provider.ask()).await;
        let credentials = credentials.unwrap_or_else(|| {
            Err(unavailable("the provider of credentials took longer than the connection_timeout"))
        })?;
        let info = given.clone().set_addr(address.clone());
        let settings = credentials.put_into(info.redis_settings().clone());
        client(info.set_redis_settings(settings), self.root_certificate())
    }

    fn root_certificate(&self) -> Option<&[u8]> {
        self.root_certificate.as_deref()
    }
}
