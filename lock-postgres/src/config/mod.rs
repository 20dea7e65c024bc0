//! Settings, checked before anything is sent.

mod address;
mod checking;
mod environment;
mod libpq;
mod options;
mod pairs;
mod url;

use std::{error::Error as StdError, fmt, time::Duration};

use futures::future::BoxFuture;
use leasehold::{__internal::Timeout, Result, Runtime};

use crate::{
    Credentials, Finding, PostgresBackend,
    connect::{Pem, Pipeline, Provider},
    preflight, schema,
};
use address::Address;
use libpq::Libpq;

/// Settings of a [`PostgresBackend`].
///
/// ```no_run
/// use leasehold_postgres::PostgresConfig;
///
/// # async fn f() -> leasehold::Result<()> {
/// let backend = PostgresConfig::new("postgres://shop@pgbouncer:6432/shop")
///     .listen("postgres://shop@primary:5432/shop")
///     .without_install()
///     .connect()
///     .await?;
/// # let _ = backend;
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[must_use = "settings do nothing until `connect` is called"]
pub struct PostgresConfig {
    url: String,
    listen_url: Option<String>,
    lock_schema: String,
    root_certificate: Option<Pem>,
    client_certificate: Option<Pem>,
    client_key: Option<Pem>,
    credentials: Option<Provider>,
    libpq: Libpq,
    response_timeout: Timeout,
    connection_timeout: Timeout,
    install: bool,
    allow_fsync_off: bool,
    runtime: Runtime,
    /// The prefix of the environment variables, if settings were read from them.
    environment: Option<String>,
}

impl PostgresConfig {
    /// The defaults, for the database at `url`:
    ///
    /// | Url | Server |
    /// |---|---|
    /// | `postgres://USER:PASSWORD@HOST:5432/DATABASE` | a server or a pooler; `postgresql://` is the same |
    /// | `postgres://USER@HOST,HOST/DATABASE` | the first of them that is a primary |
    /// | `postgres://USER@/DATABASE?host=/run/postgresql` | a server's socket |
    /// | `…?sslmode=require&sslrootcert=FILE` | with verified TLS; the file is optional |
    /// | `…?sslcert=FILE&sslkey=FILE` | with a client certificate |
    /// | `…?passfile=FILE` | with a password file in the format of `.pgpass` |
    /// | `host=HOST user=USER dbname=DATABASE` | the same options as pairs, as in libpq and tokio-postgres |
    ///
    /// The spellings of sqlx are read too, and so is the result of its `to_url_lossy`.
    ///
    /// TLS needs the feature `tls`. `sslmode` means what it means in libpq: without it, TLS is used
    /// where the server offers it, and is not verified. But `require` verifies the server's
    /// certificate and name; `no-verify` does not.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            listen_url: None,
            lock_schema: schema::DEFAULT.to_owned(),
            root_certificate: None,
            client_certificate: None,
            client_key: None,
            credentials: None,
            libpq: Libpq::default(),
            response_timeout: Timeout::Default(Duration::from_secs(2)),
            connection_timeout: Timeout::Default(Duration::from_secs(5)),
            install: true,
            allow_fsync_off: false,
            runtime: Runtime::background(),
            environment: None,
        }
    }

    /// Connects, checks that the database is fit for locks, and installs, upgrades or repairs the
    /// schema. Any number of processes may do that at once.
    ///
    /// # Errors
    /// As [`validate`](Self::validate). [`Unavailable`](leasehold::ErrorKind::Unavailable) if the
    /// server can't be reached or is a standby; [`Denied`](leasehold::ErrorKind::Denied) if it
    /// refuses the login, a privilege is missing, or its certificate is not trusted;
    /// [`Unsupported`](leasehold::ErrorKind::Unsupported) for any other refusal of the
    /// [`preflight`](Self::preflight).
    pub async fn connect(self) -> Result<PostgresBackend> {
        self.connecting().await
    }

    /// The body of a public `async fn` is compiled in each crate that awaits it, and this is not.
    fn connecting(self) -> BoxFuture<'static, Result<PostgresBackend>> {
        Box::pin(async move {
            let pipeline = Pipeline::new(self.checked()?);
            pipeline.connect().await?;
            Ok(PostgresBackend::new(pipeline))
        })
    }

    /// A backend that connects at its first operation, with the checks of
    /// [`connect`](Self::connect). Until that succeeds, operations fail as `connect` would.
    ///
    /// # Errors
    /// As [`validate`](Self::validate).
    pub fn connect_lazy(self) -> Result<PostgresBackend> {
        Ok(PostgresBackend::new(Pipeline::new(self.checked()?)))
    }

    /// Opens a second connection, on which the server says at once that a waiter has its key, or
    /// that a lease was revoked. The url must lead to the same database, and not through a pooler
    /// in transaction mode. Without a pooler, it is the url of [`new`](Self::new).
    ///
    /// By default waiters poll, in their order: the first one notices a release in another process
    /// within 100 ms. A holder notices a revocation at its next renewal. The same holds while this
    /// url can't be reached, which does not keep a process from starting.
    pub fn listen(mut self, url: impl Into<String>) -> Self {
        self.listen_url = Some(url.into());
        self
    }

    /// The schema that has the locks and the fence: 1 to 63 bytes, default `leasehold`. The name is
    /// taken as it is, with its capitals. The schema may have other tables too.
    ///
    /// **All processes that share locks must name the same schema.** One key in two schemas is two
    /// locks, with two [`fence_name`](leasehold::Lease::fence_name)s. No option of the url chooses
    /// this schema, not even `schema` or `search_path`.
    pub fn lock_schema(mut self, name: impl Into<String>) -> Self {
        self.lock_schema = name.into();
        self
    }

    /// The root certificate that signed the server's certificate, in PEM form or the path of such a
    /// file. It turns verified TLS on, unless the url has an `sslmode`. Default: the system's and
    /// the web's roots.
    #[cfg(feature = "tls")]
    pub fn root_certificate(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.root_certificate = Some(Pem::or_path("root_certificate", pem.into()));
        self
    }

    /// The certificate that is shown to the server, and its private key, each in PEM form or the
    /// path of such a file. Files are read for each connection, so they can be renewed.
    #[cfg(feature = "tls")]
    pub fn client_certificate(
        mut self,
        certificate: impl Into<Vec<u8>>,
        key: impl Into<Vec<u8>>,
    ) -> Self {
        self.client_certificate = Some(Pem::or_path("client_certificate", certificate.into()));
        self.client_key = Some(Pem::or_path("client_key", key.into()));
        self
    }

    /// User and password, in place of those in the urls. They need no escaping. This and
    /// [`credentials`](Self::credentials) replace each other.
    ///
    /// ```
    /// use leasehold_postgres::{Credentials, PostgresConfig};
    ///
    /// let login = Credentials::new("shop", "aB3/x+Yz#9=");
    /// let config = PostgresConfig::new("postgres://db.example.com/shop").login(login);
    /// ```
    pub fn login(self, login: Credentials) -> Self {
        self.credentials(move || std::future::ready(Result::<_>::Ok(login.clone())))
    }

    /// Calls `provide` for user and password before each connection, in place of those in the urls.
    /// Use this for passwords that expire, such as IAM tokens. An attempt to connect fails if
    /// `provide` fails, or takes longer than the `connection_timeout`. It runs on a thread for
    /// blocking work, within the tokio runtime that has the connections.
    ///
    /// ```no_run
    /// use leasehold_postgres::{Credentials, PostgresConfig};
    ///
    /// let config = PostgresConfig::new("postgres://db.example.com/shop").credentials(async || {
    ///     let token = std::fs::read_to_string("/run/secrets/postgres")?;
    ///     Ok::<_, std::io::Error>(Credentials::new("locks", token.trim()))
    /// });
    /// ```
    pub fn credentials<F, E>(mut self, provide: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Credentials, E>> + Send + 'static,
        E: Into<Box<dyn StdError + Send + Sync>>,
    {
        self.credentials = Some(Provider::new(provide));
        self
    }

    /// How long a single call, such as a try, waits for an answer before it fails with an unknown
    /// effect: 1 ms to 60 s. By default that is 2 s, and longer on a server that has lately been
    /// slow, or that is seen to be working on the call.
    ///
    /// Renewals and requests that wait are not bound by it. After this time the backend asks on
    /// a second connection whether the server is working on the call, and moves there if it is not.
    /// In any case it leaves a connection that is silent for 4 s, or twice this time if longer.
    pub const fn response_timeout(mut self, timeout: Duration) -> Self {
        self.response_timeout = Timeout::Set(timeout);
        self
    }

    /// How long connecting may take, with login and installation: 1 ms to 60 s. By default the
    /// server has 5 s for each of its answers, and a minute for all.
    pub const fn connection_timeout(mut self, timeout: Duration) -> Self {
        self.connection_timeout = Timeout::Set(timeout);
        self
    }

    /// Never installs, upgrades or repairs the schema: for those who run
    /// [`BACKEND_SQL`](crate::BACKEND_SQL) as a migration. A database without it is refused.
    pub const fn without_install(mut self) -> Self {
        self.install = false;
        self
    }

    /// Accepts a server with `fsync = off`, for tests, or if its storage is durable without it, as
    /// on Neon. Otherwise two processes can hold one key after a power failure of that server.
    pub const fn allow_fsync_off(mut self) -> Self {
        self.allow_fsync_off = true;
        self
    }

    /// Clock, randomness and tasks. Default: [`Runtime::background`], so that renewals don't depend
    /// on your executor. The tasks of another one must run on tokio. A real server runs on real
    /// time, so don't pause or advance this clock.
    pub fn runtime(mut self, runtime: Runtime) -> Self {
        self.runtime = runtime;
        self
    }

    /// Checks the settings without connecting.
    ///
    /// # Errors
    /// [`Invalid`](leasehold::ErrorKind::Invalid), with the setting and its bound;
    /// [`Unsupported`](leasehold::ErrorKind::Unsupported) for TLS without the feature `tls`.
    pub fn validate(&self) -> Result<()> {
        self.checked().map(drop)
    }

    /// Checks whether the database is fit for locks: the server's version, role, `fsync` and
    /// replication, the encoding, the schema, this user's privileges, and the encryption. It takes
    /// and releases a lock of its own, sends a test message to `listen`, and asks each host of the
    /// url whether it is a primary. The worst finding comes first. It installs nothing.
    ///
    /// # Errors
    /// As [`validate`](Self::validate); or the server can't be reached, or refuses the login.
    pub async fn preflight(&self) -> Result<Vec<Finding>> {
        self.checking().await
    }

    /// In a box for the same reason as [`connecting`](Self::connecting).
    fn checking(&self) -> BoxFuture<'_, Result<Vec<Finding>>> {
        Box::pin(async move {
            let settings = self.checked()?;
            let schema_option = Address::parse("url", &self.url)?.schema_option();
            self.runtime.ready()?;
            self.runtime.run(async move { preflight::check(&settings, schema_option).await }).await
        })
    }
}

impl fmt::Debug for PostgresConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresConfig")
            .field("listens", &self.listen_url.is_some())
            .field("lock_schema", &self.lock_schema)
            .field("response_timeout", &self.response_timeout.get())
            .field("connection_timeout", &self.connection_timeout.get())
            .field("install", &self.install)
            .field("allow_fsync_off", &self.allow_fsync_off)
            .finish_non_exhaustive()
    }
}
