//! The defaults, and the methods that change them. Those that most programs need come first.

use std::time::Duration;

use leasehold::{
    __internal::{SILENCE, Timeout},
    Runtime,
};

#[cfg(feature = "tls")]
use super::Certificates;
use super::{AddressMap, RedisConfig, ScriptPath, ServerSource, Stores, UnsafeSettings};

impl RedisConfig {
    /// The defaults, for the server at `url`:
    ///
    /// | Url | Server |
    /// |---|---|
    /// | `redis://USER:PASSWORD@HOST:6379/DATABASE` | one server, or any node of a Cluster; `rediss://` with TLS (feature `tls`) |
    /// | `redis://HOST,HOST` | a Cluster of which these nodes are asked first |
    /// | `redis+sentinel://HOST:26379,HOST:26379/NAME` | the primary that Sentinels watch under this name; `rediss+sentinel://` with TLS to both |
    /// | `unix:///PATH`, `redis+unix:///PATH` | a server's socket, with `?db=NUMBER&user=USER&pass=PASSWORD` |
    ///
    /// Other options after `?` have no effect. One that would decide database, login or encryption
    /// for another client, such as `?db=3` or `?ssl=true`, is refused unless the url says the same.
    pub fn new(url: impl Into<String>) -> Self {
        Self::of(ServerSource::Url(url.into()))
    }

    pub(super) fn of(server: ServerSource) -> Self {
        Self {
            server,
            credentials: None,
            sentinel_user: None,
            sentinel_password: None,
            address_map: AddressMap::default(),
            client_name: None,
            prefix: "lh".to_owned(),
            lanes: 1,
            response_timeout: Timeout::Default(Duration::from_millis(500)),
            outwaits_stalls: false,
            connection_timeout: Timeout::Default(SILENCE),
            user_timeout: Timeout::Default(Duration::from_secs(5)),
            tombstone_ttl: None,
            retention: None,
            ticket_ttl: Duration::from_secs(3),
            max_ttl: None,
            quarantined: true,
            full_quarantine: false,
            outlasts_quarantine: true,
            quarantine_margin: Duration::from_secs(12),
            runtime: Runtime::background(),
            machine: None,
            #[cfg(feature = "tls")]
            certificates: Certificates::default(),
            stores: Stores::Records,
            clock: None,
            script_path: ScriptPath::Usual,
            unsafe_settings: UnsafeSettings::Refuse,
            environment: None,
        }
    }

    /// What every name on the server begins with: 1 to 128 letters, digits and `:_.-/`. Default:
    /// `lh`.
    ///
    /// Processes with different prefixes don't see each other's locks. So to change the prefix,
    /// first deploy a version that takes each lock under the old prefix and then under the new one.
    /// When all processes run it, wait for the longest ttl. Then deploy a version that uses only
    /// the new prefix.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// After each start and each failover, the server grants no new locks until every earlier lease
    /// must have ended. That takes `max_ttl` plus 2 % plus the [margin](Self::quarantine_margin),
    /// by default 73 s. All clients of a prefix must use the same setting.
    ///
    /// By default, new locks wait only until all processes that may hold locks have reconnected,
    /// and some seconds for those that don't. A lease of such a process is then overlooked if the
    /// server has lost it and no manifest names it.
    pub const fn full_quarantine(mut self) -> Self {
        self.full_quarantine = true;
        self
    }

    /// The longest ttl that a lease can have: 1 ms to 30 days. By default there is no such limit,
    /// except under a [full quarantine](Self::full_quarantine). Its length depends on this, so
    /// there the default is 60 s, and all clients of a prefix must use the same value. Without
    /// quarantine this has no effect.
    pub const fn max_ttl(mut self, ttl: Duration) -> Self {
        self.max_ttl = Some(ttl);
        self
    }

    /// How long an old primary may go on granting locks after a failover, and how far its clock may
    /// be ahead: up to 1 h, default 12 s. The keys of a process that does not reconnect stay taken
    /// this much longer than its leases. With replicas behind one address, all new locks wait for
    /// such a process for up to this time and 4 s more.
    pub const fn quarantine_margin(mut self, margin: Duration) -> Self {
        self.quarantine_margin = margin;
        self
    }

    /// Grants new locks at once, also on a server that may have lost data.
    ///
    /// Use this for servers that lose nothing, and for tests. On another server, after a restart
    /// without its data or the promotion of a replica that lagged behind, two clients can hold one
    /// key. Fencing tokens can then decrease if the server's clock went back.
    pub const fn without_quarantine(mut self) -> Self {
        self.quarantined = false;
        self
    }

    /// What to do about a server that may evict locks, or is a replica that accepts writes. Locks
    /// can be evicted under an `allkeys-*` policy, and on [plain keys](crate::PlainRedis) under a
    /// `volatile-*` one too. Default: [`Refuse`](UnsafeSettings::Refuse) to connect. If a server
    /// becomes unsafe later, leases are still renewed and released there, but no new ones are
    /// granted. See [`RedisBackend::preflight`](crate::RedisBackend::preflight) for everything that
    /// can be wrong with a server.
    pub const fn unsafe_settings(mut self, policy: UnsafeSettings) -> Self {
        self.unsafe_settings = policy;
        self
    }

    /// How long a single call, such as a try, waits for an answer before it fails with an unknown
    /// effect: 1 ms to 60 s. By default that is 500 ms, and longer on a server that has lately been
    /// slow.
    ///
    /// Renewals and requests that wait are not bound by it. A connection that has been silent for
    /// this time, or for 500 ms, is replaced if the server answers on a new one. Otherwise it is
    /// replaced after 4 s, or after twice this time if that is longer.
    pub const fn response_timeout(mut self, timeout: Duration) -> Self {
        self.response_timeout = Timeout::Set(timeout);
        self
    }

    /// How long connecting and logging in may take: 1 ms to 60 s. By default the server has 4 s for
    /// each of its answers.
    pub const fn connection_timeout(mut self, timeout: Duration) -> Self {
        self.connection_timeout = Timeout::Set(timeout);
        self
    }

    /// The name of this backend's connections in the server's `CLIENT LIST`: up to 128 visible
    /// ASCII characters. Default: the program's name.
    pub fn client_name(mut self, name: impl Into<String>) -> Self {
        self.client_name = Some(name.into());
        self
    }

    /// Translates the addresses that a Cluster or Sentinels announce into addresses that this
    /// process can reach. Needed behind NAT, and for containers with mapped ports. `map` runs on a
    /// thread for blocking work, and has 2 s for all servers.
    ///
    /// ```no_run
    /// # async fn f() -> leasehold::Result<()> {
    /// let backend = leasehold_redis::RedisConfig::new("redis://127.0.0.1:7001")
    ///     .address_map(|_host, port| ("127.0.0.1".to_owned(), port))
    ///     .connect()
    ///     .await?;
    /// # let _ = backend;
    /// # Ok(()) }
    /// ```
    pub fn address_map(
        mut self,
        map: impl Fn(&str, u16) -> (String, u16) + Send + Sync + 'static,
    ) -> Self {
        self.address_map = AddressMap::new(map);
        self
    }

    /// How many connections the keys are spread over: 1 to 16, default 1. Each is shared by all
    /// tasks. More of them isolate keys from each other, but cost speed: only operations on the
    /// same connection are sent as one script.
    pub const fn lanes(mut self, lanes: usize) -> Self {
        self.lanes = lanes;
        self
    }

    /// How long sent data may stay unacknowledged, or an idle peer silent, before the kernel closes
    /// the connection: 1 s to 10 min. By default that is 5 s for an idle peer, and for data 2.5 s
    /// more than connecting took.
    pub const fn user_timeout(mut self, timeout: Duration) -> Self {
        self.user_timeout = Timeout::Set(timeout);
        self
    }

    /// How long the id of a released or abandoned lease is remembered, so that a late duplicate of
    /// its acquire is refused. Default and minimum: the response timeout, the user timeout and 5 s
    /// together; at most a day.
    pub const fn tombstone_ttl(mut self, ttl: Duration) -> Self {
        self.tombstone_ttl = Some(ttl);
        self
    }

    /// Keeps the record of each key for this long after its last lease: 24 h to 30 days. That takes
    /// some 300 bytes a key.
    ///
    /// By default a record goes a [`tombstone_ttl`](Self::tombstone_ttl) after its release, and one
    /// *floor* for all keys keeps tokens growing if the server's clock steps back. Set this only
    /// while processes of a version that does not read the floor share the server.
    pub const fn retention(mut self, retention: Duration) -> Self {
        self.retention = Some(retention);
        self
    }

    /// How long a waiter keeps its place in the queue without renewing it: 100 ms to 60 s, default
    /// 3 s. Each waiter renews its place about three times within this time. A waiter whose process
    /// hangs delays a key by at most this and one ttl.
    pub const fn ticket_ttl(mut self, ttl: Duration) -> Self {
        self.ticket_ttl = ttl;
        self
    }

    /// Clock, randomness and tasks. Default: [`Runtime::background`], a thread of Leasehold's own.
    /// With [`Runtime::tokio`] everything runs on the caller's executor, where one blocked thread
    /// can stop all renewals. A real server runs on real time, so don't pause or advance this clock
    /// while connected to one.
    pub fn runtime(mut self, runtime: Runtime) -> Self {
        self.runtime = runtime;
        self
    }

    /// Stores leases in the lock keys themselves, as other libraries do, instead of in Leasehold's
    /// records.
    pub(crate) const fn on_plain_keys(mut self) -> Self {
        self.stores = Stores::PlainKeys;
        self
    }

    /// Stores fenced values. A quarantine protects leases, and there are none.
    pub(crate) const fn for_fenced_values(mut self) -> Self {
        self.stores = Stores::FencedValues;
        self.without_quarantine()
    }

    /// Replaces the Lua code that reads the server's clock. The new code must set `now` to the time
    /// in µs, in 16 digits. For tests that choose the time; every client of a prefix must do the
    /// same.
    #[doc(hidden)]
    pub fn script_clock(mut self, lua: impl Into<String>) -> Self {
        self.clock = Some(lua.into());
        self
    }

    /// Runs the scripts without their fast paths. For tests: the answers must not change.
    #[doc(hidden)]
    pub const fn without_fast_paths(mut self) -> Self {
        self.script_path = ScriptPath::General;
        self
    }

    /// Changes nothing: every usual operation is sent in a group.
    #[doc(hidden)]
    pub const fn always_grouped(self) -> Self {
        self
    }
}
