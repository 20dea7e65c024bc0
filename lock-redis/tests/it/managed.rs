//! Tests managed services that restrict scripts. If a required feature is missing, `connect` names
//! it, together with any setting that helps.

use std::time::Duration;

use leasehold::{
    ContentionReason, Effect, Error, ErrorKind, Extension, LockBackend as _, Locker, Release,
    backend::TryAcquire,
};
use leasehold_redis::{PlainRedis, RedisBackend, RedisConfig, UnsafeSettings};

use crate::support::{
    self, RedisServer, cluster::Cluster, eventually, exclusive, expect_granted, expect_held,
    long_ttl, stub_proxy::StubProxy,
};

fn config(url: String) -> RedisConfig {
    let timeout = Duration::from_secs(5);
    RedisBackend::builder(url).response_timeout(timeout).connection_timeout(timeout)
}

#[track_caller]
fn assert_unsupported(result: leasehold::Result<RedisBackend>, phrases: &[&str]) {
    let error: Error = result.map(drop).unwrap_err();
    let message = error.to_string();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unsupported, Effect::None), "{message}");
    assert!(phrases.iter().all(|phrase| message.contains(phrase)), "{phrases:?}: {message}");
}

/// A Lua prelude that forbids a command in scripts. It calls `AUTH` instead, so that the error is
/// the server's own.
macro_rules! forbidding {
    ($command:literal) => {
        concat!(
            "local real = redis
local function as(name, ...) if name == '",
            $command,
            "' then return 'AUTH', 'x' end return name, ... end
local redis = setmetatable({
  call = function(...) return real.call(as(...)) end,
  pcall = function(...) return real.pcall(as(...)) end,
}, { __index = real })"
        )
    };
}

#[tokio::test]
async fn connect_rejects_a_service_without_time_in_scripts() {
    let server = RedisServer::start();
    let service = StubProxy::with_lua_prelude(&server, forbidding!("TIME"));

    for config in [config(service.url()), config(service.url()).without_quarantine()] {
        assert_unsupported(
            config.connect().await,
            &["`TIME`", "not allowed from script", "another server"],
        );
    }
}

/// Simulates a service whose `INFO` has no `run_id`.
fn without_run_id(server: &RedisServer) -> StubProxy {
    let info = "# Server\r\nredis_version:7.2.4\r\n";
    StubProxy::intercepting(server, move |command| {
        command.starts_with("INFO").then(|| format!("${}\r\n{info}", info.len()))
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_eviction_policy_is_refused_only_for_plain_keys() {
    let server = RedisServer::start();
    // Its `INFO` has no `maxmemory_policy` either.
    let service = without_run_id(&server);
    let config = || config(service.url()).without_quarantine();

    let error = PlainRedis::connect(config()).await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (ErrorKind::Unsupported, Some("PREFLIGHT eviction")));
    assert!(error.to_string().contains("set `unsafe_settings` to `warn`"), "{error}");

    let allowed = PlainRedis::connect(config().unsafe_settings(UnsafeSettings::Warn)).await;
    expect_granted(&allowed.unwrap(), &exclusive("plain")).await;
    expect_granted(&config().connect().await.unwrap(), &exclusive("k")).await;
}

/// Asserts that a holder keeps its key, and no other client gets it, over ten empty restarts.
async fn assert_lease_survives_restarts(server: &mut RedisServer, service: &StubProxy) {
    let holder = config(service.url()).connect().await.unwrap();
    let lease = exclusive("k");
    expect_granted(&holder, &lease).await;
    let other = config(service.url()).connect().await.unwrap();

    for _ in 0..10 {
        server.restart_empty();
        let outcome = other.try_acquire(&exclusive("k")).await;
        assert!(!matches!(outcome, Ok(TryAcquire::Granted(_))));

        eventually("the lease is extended", async || {
            let extended = holder.extend(lease.key(), lease.id(), long_ttl()).await;
            extended.inspect(|extension| assert_eq!(*extension, Extension::Extended)).is_ok()
        })
        .await;
        assert_eq!(expect_held(&other, &exclusive("k")).await.reason, ContentionReason::Lease);
    }

    let locker = Locker::new(other.clone());
    drop(locker.acquire("free").await.expect("the quarantine ends"));
    assert_eq!(locker.list("").await.unwrap().len(), 1);
    let report = other.preflight().await.unwrap().to_string();
    assert!(report.contains("a replica that lagged"), "the limit is stated: {report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_outlive_restarts_of_a_service_without_info_in_scripts() {
    let mut server = RedisServer::start();
    let service = StubProxy::with_lua_prelude(&server, forbidding!("INFO"));
    assert_lease_survives_restarts(&mut server, &service).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_outlive_restarts_of_a_service_without_a_run_id() {
    let mut server = RedisServer::start();
    let service = without_run_id(&server);
    assert_lease_survives_restarts(&mut server, &service).await;
}

/// The connection stays open, as it would behind a proxy.
#[tokio::test(flavor = "multi_thread")]
async fn stored_epoch_id_reveals_a_flush_immediately() {
    let server = RedisServer::start();
    let service = without_run_id(&server);
    let backend = config(service.url()).connect().await.unwrap();
    expect_granted(&backend, &exclusive("k")).await;

    server.command(&["FLUSHALL"]);
    assert_eq!(expect_held(&backend, &exclusive("k")).await.reason, ContentionReason::Lease);
}

#[tokio::test(flavor = "multi_thread")]
async fn handoff_works_without_set_repl_and_acl_check_cmd() {
    let missing = "local real = redis
local redis = setmetatable({}, { __index = function(_, name)
  if name ~= 'set_repl' and name ~= 'acl_check_cmd' then return real[name] end
end })";
    let failing = "local redis = setmetatable({ set_repl = error, acl_check_cmd = error }, { __index = redis })";

    for (lua, configure) in
        [(missing, (|config| config) as fn(_) -> _), (failing, RedisConfig::without_fast_paths)]
    {
        let server = RedisServer::start();
        let service = StubProxy::with_lua_prelude(&server, lua);
        // A different setting changes the scripts' digests, so the holder can't reuse the waiter's
        // scripts, which lack the prelude.
        let holder = configure(config(service.url())).tombstone_ttl(Duration::from_secs(60));
        let holder = holder.connect().await.unwrap();
        let lease = exclusive("k");
        expect_granted(&holder, &lease).await;

        let waiter = Locker::new(config(server.url()).connect().await.unwrap());
        let (guard, ()) = futures::join!(waiter.acquire("k"), async {
            eventually("the waiter is queued", async || {
                !waiter.inspect("k").await.unwrap().waiters.is_empty()
            })
            .await;
            assert_eq!(holder.release(lease.key(), lease.id()).await.unwrap(), Release::Released);
            assert!(
                holder.inspect(lease.key()).await.unwrap().is_locked(),
                "the release must hand the key off"
            );
        });
        guard.unwrap().finish().await.unwrap();
    }
}

#[tokio::test]
async fn service_without_script_flags_works_despite_its_version() {
    let server = RedisServer::start();
    let service = StubProxy::intercepting(&server, |command| {
        let error = "-ERR user_script:1: unexpected symbol near '#'";
        command.starts_with("EVAL #!LUA").then(|| error.to_owned())
    });

    expect_granted(&config(service.url()).connect().await.unwrap(), &exclusive("k")).await;
}

/// Behind a proxy, scripts and `INFO` may reach different servers.
#[tokio::test]
async fn connect_rejects_a_proxy_in_front_of_several_servers() {
    let server = RedisServer::start();
    let other = RedisServer::start();
    let info = other.command(&["INFO", "server"]).text();
    let proxy = StubProxy::intercepting(&server, move |command| {
        (command == "INFO SERVER").then(|| format!("${}\r\n{info}", info.len()))
    });

    assert_unsupported(
        config(proxy.url()).connect().await,
        &["another server", "`without_quarantine()`"],
    );
}

#[tokio::test]
async fn connect_rejects_a_service_that_forbids_undeclared_keys() {
    let server = RedisServer::start();
    let service = StubProxy::with_lua_prelude(
        &server,
        "local real = redis
local redis = setmetatable({ pcall = function(name, key, ...)
  if not key then return real.pcall(name) end
  if key ~= 'server' and key ~= KEYS[1] then
    return { err = 'ERR script tried accessing undeclared key, key: ' .. key }
  end
  return real.pcall(name, key, ...)
end }, { __index = real })",
    );

    assert_unsupported(
        config(service.url()).connect().await,
        &["declare", "`allow-undeclared-keys`"],
    );
}

#[tokio::test]
async fn connect_error_names_a_renamed_or_denied_command() {
    for command in ["SETRANGE", "HGET", "ZRANGEBYSCORE"] {
        let server = RedisServer::start_with(&["--rename-command", command, ""]);
        let result = config(server.url()).connect().await;
        assert_unsupported(result, &[&format!("`{command}`"), "was it renamed?"]);
    }

    let server = RedisServer::start();
    let rule = "ACL SETUSER locks reset on >pw ~* &* +@all -time";
    server.command(&rule.split(' ').collect::<Vec<_>>());
    assert_unsupported(config(server.url_as("locks", "pw")).connect().await, &["`TIME`"]);
}

/// The trial costs a round trip, so it is not repeated for each connection.
#[tokio::test]
async fn trial_script_runs_once_per_server() {
    let server = RedisServer::start();
    let backend = support::without_recovery(&server).lanes(4).connect().await.unwrap();
    let trials = || server.calls("zremrangebyscore");
    assert_eq!(trials(), 1);

    server.command(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
    eventually("the backend reconnects", async || backend.health().await.is_ok()).await;
    assert_eq!(trials(), 1);
}

/// Two primaries that replicate each other could both grant the same key.
#[tokio::test]
async fn connect_rejects_an_active_replica() {
    let server = RedisServer::start();
    let info = "# Replication\r\nrole:active-replica\r\nslave_read_only:0\r\nconnected_slaves:1\r\nmaster_replid:0123456789abcdef\r\n";
    let service = StubProxy::intercepting(&server, move |command| {
        (command == "INFO REPLICATION").then(|| format!("${}\r\n{info}", info.len()))
    });

    assert_unsupported(
        config(service.url()).connect().await,
        &["last write wins", "without `active-replica`"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn primary_that_was_down_during_connect_is_checked_later() {
    let cluster = Cluster::start(2, false);
    let late = &cluster.nodes[1].server;
    late.command(&["CONFIG", "SET", "maxmemory", "100mb"]);
    late.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);

    let connect = || config(cluster.url()).connection_timeout(Duration::from_millis(500));
    let error = connect().connect().await.map(drop).unwrap_err();
    assert!(error.to_string().contains("allkeys-lru"), "{error}");

    late.pause();
    let result = connect().response_timeout(Duration::from_millis(500)).connect().await;
    late.resume();
    let backend = result.unwrap();

    let name = cluster.keys_of(1).next().unwrap();
    eventually("the late primary is rejected", async || {
        let rejection = backend.try_acquire(&exclusive(&name)).await.unwrap_err();
        rejection.kind() == ErrorKind::Unsupported && rejection.to_string().contains("allkeys-lru")
    })
    .await;

    late.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    eventually("locks resume", async || backend.try_acquire(&exclusive(&name)).await.is_ok()).await;
}
