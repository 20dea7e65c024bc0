//! [`Dialer`], which opens a [`Link`] to the first host of a URL that accepts it.
//!
//! [`Dialer::dial`] tries the hosts, and the IP addresses of each host. On both levels, a slow
//! attempt does not hold up the next one. With several hosts, the driver is configured to reject
//! each standby, so the link leads to a primary.

mod sslmode;

use std::time::Duration;

use futures::{StreamExt as _, stream::FuturesUnordered};
use leasehold::{Effect, Error, ErrorKind, Result, Runtime, timeout_at};
use leasehold_net::Timeout;
use tokio_postgres::{
    Config,
    config::{SslMode, TargetSessionAttrs},
};

use super::{Encryption, EnvHints, Host, Link, Login, Tls, rejection};

/// The next attempt starts after 1/20 of the connection timeout.
const STAGGER_DIVISOR: u32 = 20;

/// Everything that is needed to open a [`Link`] to the database of one URL.
#[derive(Clone)]
pub(crate) struct Dialer {
    /// The driver's settings, except for the host and TLS.
    pub(crate) config: Config,
    pub(crate) hosts: Vec<Host>,
    /// Whether the hosts are tried in random order, for `load_balance_hosts=random`.
    pub(crate) shuffles_hosts: bool,
    pub(crate) tls: Tls,
    pub(crate) login: Login,
    pub(crate) env_hints: EnvHints,
    /// The hosts and the database, for errors and logs. It has no user and no password.
    pub(crate) display_name: String,
    pub(crate) timeout: Timeout,
    pub(crate) runtime: Runtime,
}

impl Dialer {
    /// Connects, and passes the link to `prepare`. The connection timeout covers both.
    ///
    /// The default timeout applies to each step: it restarts whenever the attempt is woken.
    pub(crate) async fn dial<T, F>(&self, prepare: impl FnOnce(Link) -> F + Send) -> Result<T>
    where
        F: Future<Output = Result<T>> + Send,
    {
        let dialing = Box::pin(async { prepare(self.connect_to_any_host().await?).await });

        match self.timeout.connect(self.runtime.clock(), dialing).await {
            Some(Ok(prepared)) => {
                // The settings work, so a later rejection may be due to rotating credentials.
                self.login.retries.allow();
                Ok(prepared)
            }
            Some(Err(error)) => Err(self.explain(error)),
            None => Err(self.explain(Error::no_answer("connect", self.timeout.get()))),
        }
    }

    /// Completes the error of a failed dial: whether it is worth a retry, and what caused it.
    fn explain(&self, error: Error) -> Error {
        let error = self.login.retries.apply_to(error);
        let error = self.env_hints.explain(error.with_effect(Effect::None));
        error.with_context(format_args!("can't use {}", self.display_name))
    }

    /// The `lock_timeout` for the statements of `prepare`. They then give up before
    /// [`dial`](Self::dial) does, which would leave their session behind.
    pub(crate) fn lock_timeout(&self) -> Duration {
        self.timeout.get() * 4 / 5
    }

    /// A dialer for each IP address of one host, or for its socket. With these, the preflight asks
    /// each address for its role, so they accept a standby too.
    pub(crate) async fn per_address(&self, host: &Host) -> Result<Vec<Self>> {
        if host.is_socket() {
            return Ok(vec![self.restricted_to(host.clone())]);
        }

        let mut dialers = Vec::new();
        for address in host.addresses().await? {
            dialers.push(self.restricted_to(Host { address: Some(address), ..host.clone() }));
        }
        Ok(dialers)
    }

    fn restricted_to(&self, host: Host) -> Self {
        let mut dialer = self.clone();
        dialer.config.target_session_attrs(TargetSessionAttrs::Any);
        dialer.display_name = match host.address {
            Some(address) => format!("{address}:{}", host.port),
            None => format!("{}:{}", host.name, host.port),
        };
        dialer.hosts = vec![host];
        dialer
    }

    async fn connect_to_any_host(&self) -> Result<Link> {
        let config = self.login.with_credentials(self.config.clone()).await?;

        let mut hosts: Vec<_> = self.hosts.iter().collect();
        if self.shuffles_hosts && hosts.len() > 1 {
            // Sorting by a random key shuffles them.
            hosts.sort_by_cached_key(|_| self.runtime.entropy().unit().to_bits());
        }

        let mut attempts = Vec::new();
        for host in hosts {
            attempts.push(self.connect_to_host(host, config.clone()));
        }
        self.first_to_succeed(attempts).await
    }

    async fn connect_to_host(&self, host: &Host, mut config: Config) -> Result<Link> {
        let passfile_error = self.login.add_from_file(host, &mut config).err();
        config.host(&host.name).port(host.port);

        let opened = self.connect_to_any_address(host, &mut config).await;
        let mut link =
            opened.map_err(|error| rejection::explain(error, &config, passfile_error))?;
        link.host = Some(host.clone());
        Ok(link)
    }

    async fn connect_to_any_address(&self, host: &Host, config: &mut Config) -> Result<Link> {
        if host.is_socket() {
            // A Unix socket has no TLS, but the driver still wants a connector.
            config.ssl_mode(SslMode::Disable);
            let unused_connector = self.tls.handshake()?.connector;
            let mut link = Link::open(config, unused_connector).await?;
            link.encryption = Encryption::NotNeeded;
            return Ok(link);
        }

        let mut attempts = Vec::new();
        for address in host.addresses().await? {
            let mut config = config.clone();
            config.hostaddr(address);
            attempts.push(self.connect_with_sslmode(config));
        }
        self.first_to_succeed(attempts).await
    }

    /// Starts the attempts one by one, and returns the first link that any of them opens. The next
    /// attempt starts when one has failed, or after a short delay.
    ///
    /// If all fail, this returns the first permanent error, or else the last error.
    async fn first_to_succeed(
        &self,
        attempts: Vec<impl Future<Output = Result<Link>> + Send>,
    ) -> Result<Link> {
        let mut unstarted = attempts.into_iter();
        let mut running = FuturesUnordered::new();
        let mut failure: Option<Error> = None;

        loop {
            running.extend(unstarted.next());
            if running.is_empty() {
                return Err(failure.unwrap_or_else(no_address));
            }

            let next_start = self.runtime.now() + self.timeout.get() / STAGGER_DIVISOR;
            let next_result = running.select_next_some();
            let result = if unstarted.as_slice().is_empty() {
                // All have started. A needless timer would restart the timeout of `dial`.
                next_result.await
            } else {
                match timeout_at(self.runtime.clock(), next_start, next_result).await {
                    Some(result) => result,
                    None => continue,
                }
            };

            let has_permanent_error = failure.as_ref().is_some_and(|error| !error.is_retryable());
            match result {
                Ok(link) => return Ok(link),
                Err(_) if has_permanent_error => {}
                Err(error) => failure = Some(error),
            }
        }
    }
}

fn no_address() -> Error {
    Error::new(ErrorKind::Unavailable, Effect::None, "no address was found")
}
