//! Chooses the credentials for a connection, and explains why a login was rejected.
//!
//! A server gets the credentials from the provider if there is one, and otherwise those in the URL.
//! A Sentinel may want none, its own, or those of the server, which [`Dialer::open_sentinel`] finds
//! out by trying. Here a *login* is the `redis` crate's [`RedisConnectionInfo`]: user, password,
//! database and protocol. [`split_login`] decides which parts of it that crate sends.

use leasehold::{Effect, Error, ErrorKind, Result, timeout_at};
use leasehold_net::{explain_rejected_password, expose_credentials};
use redis::{Cmd, ConnectionAddr, ProtocolVersion, RedisConnectionInfo};

use super::Dialer;
use crate::{
    config::apply_credentials,
    connection::socket::Socket,
    error::{self, unavailable},
};

/// The kind of peer, which determines the login.
#[derive(Clone, Copy)]
pub(crate) enum Peer {
    Server,
    Sentinel(SentinelLogin, ProtocolVersion),
}

/// The credentials that are sent to a Sentinel.
#[derive(Clone, Copy)]
pub(crate) enum SentinelLogin {
    /// Those in `sentinel_user` and `sentinel_password`, or none if these are not set.
    Own,
    SameAsServer,
}

impl SentinelLogin {
    const fn other(self) -> Self {
        match self {
            Self::Own => Self::SameAsServer,
            Self::SameAsServer => Self::Own,
        }
    }
}

impl Dialer {
    /// The user to name in a suggested ACL rule, or a placeholder if the URL does not determine it.
    pub(crate) fn user(&self) -> &str {
        match self.credentials {
            Some(_) => "<user>",
            None => self.url_settings.redis_settings().username().unwrap_or("default"),
        }
    }

    /// Connects to a Sentinel, and tests the login with `command`. If no credentials are configured
    /// for Sentinels, it gets those of the server, but only once it has refused to do without.
    pub(crate) async fn open_sentinel(
        &self,
        address: &ConnectionAddr,
        command: &Cmd,
    ) -> Result<Socket> {
        // Begin with the login that was accepted last, and try the other one if it is rejected.
        let login = *self.sentinel_login.lock();
        let mut result = self.open_sentinel_with(login, address, command).await;
        if self.sentinel_credentials.is_none()
            && result.as_ref().is_err_and(error::is_login_rejected)
        {
            result = self.open_sentinel_with(login.other(), address, command).await;
            if result.is_ok() {
                *self.sentinel_login.lock() = login.other();
            }
        }

        result.map_err(|error| self.explain_sentinel_rejection(error))
    }

    async fn open_sentinel_with(
        &self,
        login: SentinelLogin,
        address: &ConnectionAddr,
        command: &Cmd,
    ) -> Result<Socket> {
        let connect = |protocol| self.open_peer(address, Peer::Sentinel(login, protocol), None);
        // RESP3 is preferred, since the response to its `HELLO` shows why a client is rejected.
        let socket = match connect(ProtocolVersion::RESP3).await {
            // Redis 5 has no `HELLO`.
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                connect(ProtocolVersion::RESP2).await?
            }
            connected => connected?,
        };

        socket.commands.query(command).await.map_err(error::command)?;
        self.record_first_response(&socket);
        socket.commands.detector().note_established();
        Ok(socket)
    }

    pub(crate) async fn login_for(&self, peer: Peer) -> Result<RedisConnectionInfo> {
        let Peer::Sentinel(choice, protocol) = peer else { return self.server_login().await };
        let login = match (choice, &self.sentinel_credentials) {
            // A Sentinel has no databases to select.
            (SentinelLogin::SameAsServer, _) => self.server_login().await?.set_db(0),
            (SentinelLogin::Own, Some(credentials)) => {
                apply_credentials(credentials.clone(), RedisConnectionInfo::default())
            }
            (SentinelLogin::Own, None) => RedisConnectionInfo::default(),
        };
        Ok(login.set_protocol(protocol))
    }

    /// The login for a server, with the current credentials.
    async fn server_login(&self) -> Result<RedisConnectionInfo> {
        let from_url = self.url_settings.redis_settings().clone();
        let Some(provider) = &self.credentials else { return Ok(from_url) };

        let until = self.runtime.now() + self.connection_timeout.get();
        let Some(fetched) = timeout_at(self.runtime.clock(), until, provider.fetch()).await else {
            let message = "the provider of credentials took longer than the connection_timeout";
            return Err(unavailable(message));
        };
        Ok(apply_credentials(fetched?, from_url))
    }

    /// Adds the likely causes if the error is about a wrong password.
    pub(super) fn explain_wrong_password(&self, error: Error, password: &str) -> Error {
        if error.code() != Some("WRONGPASS") {
            return error;
        }

        let error = explain_rejected_password(error, password.as_bytes());
        match self.credentials {
            Some(_) => error,
            None => error.with_context("with the login in the url, which must be percent-encoded"),
        }
    }

    /// If the Sentinels have rejected the login, replaces the error with one that names the
    /// settings for their credentials.
    fn explain_sentinel_rejection(&self, error: Error) -> Error {
        if !error::is_login_rejected(&error) {
            return error;
        }

        let denied = |message: &'static str| Error::new(ErrorKind::Denied, Effect::None, message);
        let mut explained = match self.sentinel_credentials.clone().map(expose_credentials) {
            Some((_user, password)) => explain_rejected_password(
                denied("they rejected the credentials in `sentinel_user` and `sentinel_password`"),
                password.as_bytes(),
            ),
            None => denied(
                "they require their own credentials: set `sentinel_password`, and `sentinel_user` unless it is `default`",
            ),
        };
        if let Some(code) = error.code() {
            explained = error::coded(explained, code);
        }
        error::mark_refused_relogin(explained)
    }
}

/// Splits a login into the part that the `redis` crate performs, and the commands that must follow.
///
/// The crate is left with a single command, since it loses the response to the first if a later one
/// fails. A server that rejects a client says why in that response.
pub(super) fn split_login(login: RedisConnectionInfo) -> (RedisConnectionInfo, Vec<Cmd>) {
    let mut commands = Vec::new();
    if login.db() != 0 {
        commands.push(redis::cmd("SELECT").arg(login.db()).clone());
    }

    // For a user without a password, the crate sends no `AUTH`, and stays the default user.
    //
    // This `AUTH` comes last, so that a server which requires a password fails an earlier step. In
    // `redis://secret@host`, the "user" is really the password, and the server would log it.
    if let Some(user) = login.username()
        && user != "default"
        && login.password().is_none()
    {
        commands.push(redis::cmd("AUTH").arg(user).arg("").clone());
    }
    (login.set_db(0).set_skip_set_lib_name(), commands)
}
