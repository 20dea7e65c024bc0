//! Managed services let scripts do less than a server of one's own. What locks can't do without is
//! said when connecting, with the setting that helps if there is one.

use std::time::Duration;

use leasehold::{
    ContentionReason, Effect, Error, ErrorKind, Extension, LockBackend as _, Locker, Release,
    backend::TryAcquire,
};
use leasehold_redis::{RedisBackend, RedisConfig};

use crate::support::{
    self, RedisServer, cluster::Cluster, eventually, exclusive, expect_granted, expect_held,
    long_ttl, stub_proxy::StubProxy,
};

fn config(url: String) -> RedisConfig {
    let patient = Duration::from_secs(5);
    RedisBackend::builder(url).response_timeout(patient).connection_timeout(patient)
}

#[track_caller]
fn says(refused: leasehold::Result<RedisBackend>, words: &[&str]) {
    let error: Error = refused.map(drop).unwrap_err();
    let line = error.to_string();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unsupported, Effect::None), "{line}");
    assert!(words.iter().all(|word| line.contains(word)), "{words:?}: {line}");
}

/// Lua behind which a command is none that scripts may run. The server has words of its own for
/// that.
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
async fn a_service_without_a_clock_for_scripts_is_refused_when_connecting() {
    let server = RedisServer::start();
    let service = StubProxy::with_lua_prelude(&server, forbidding!("TIME"));
    for config in [config(service.url()), config(service.url()).without_quarantine()] {
        says(config.connect().await, &["`TIME`", "not allowed from script", "another server"]);
    }
}

/// A service that shows no `run_id` to anybody.
fn without_run_id(server: &RedisServer) -> StubProxy {
    let info = "# Server\r\nredis_version:7.2.4\r\n";
    StubProxy::intercepting(server, move |command| {
        command.starts_with("INFO").then(|| format!("${}\r\n{info}", info.len()))
    })
}

/// No other process gets a key over ten restarts without data, and its holder keeps it.
async fn leases_outlive_restarts(server: &mut RedisServer, service: &StubProxy) {
    let (holder, lease) = (config(service.url()).connect().await.unwrap(), exclusive("k"));
    expect_granted(&holder, &lease).await;
    let other = config(service.url()).connect().await.unwrap();
    for _ in 0..10 {
        server.restart_empty();
        let answer = other.try_acquire(&exclusive("k")).await;
        assert!(!matches!(answer, Ok(TryAcquire::Granted(_))));
        eventually("it is renewed", async || {
            let extended = holder.extend(lease.key(), lease.id(), long_ttl()).await;
            extended.inspect(|it| assert_eq!(*it, Extension::Extended)).is_ok()
        })
        .await;
        assert_eq!(expect_held(&other, &exclusive("k")).await.reason, ContentionReason::Lease);
    }
    assert_eq!(Locker::new(other.clone()).list("").await.unwrap().len(), 1);
    let found = other.preflight().await.unwrap().to_string();
    assert!(found.contains("a replica that lagged"), "the limit is stated: {found}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_outlive_restarts_of_a_service_without_info_in_scripts() {
    let mut server = RedisServer::start();
    let service = StubProxy::with_lua_prelude(&server, forbidding!("INFO"));
    leases_outlive_restarts(&mut server, &service).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_outlive_restarts_of_a_service_without_a_run_id() {
    let mut server = RedisServer::start();
    let service = without_run_id(&server);
    leases_outlive_restarts(&mut server, &service).await;
}

/// The connection does not show it, as behind a proxy.
#[tokio::test(flavor = "multi_thread")]
async fn a_stored_mark_shows_at_once_that_the_data_is_gone() {
    let server = RedisServer::start();
    let service = without_run_id(&server);
    let backend = config(service.url()).connect().await.unwrap();
    expect_granted(&backend, &exclusive("k")).await;
    server.command(&["FLUSHALL"]);
    assert_eq!(expect_held(&backend, &exclusive("k")).await.reason, ContentionReason::Lease);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_handed_on_without_the_optional_functions_of_scripts() {
    let missing = "local real = redis
local redis = setmetatable({}, { __index = function(_, name)
  if name ~= 'set_repl' and name ~= 'acl_check_cmd' then return real[name] end
end })";
    let failing = "local redis = setmetatable({ set_repl = error, acl_check_cmd = error }, { __index = redis })";
    for (lua, path) in
        [(missing, (|config| config) as fn(_) -> _), (failing, RedisConfig::without_fast_paths)]
    {
        let server = RedisServer::start();
        let service = StubProxy::with_lua_prelude(&server, lua);
        // Other settings make other scripts, so that it can't run those of the waiter.
        let holder = path(config(service.url())).tombstone_ttl(Duration::from_secs(60));
        let (holder, lease) = (holder.connect().await.unwrap(), exclusive("k"));
        expect_granted(&holder, &lease).await;
        let waiter = Locker::new(config(server.url()).connect().await.unwrap());
        let (guard, ()) = futures::join!(waiter.acquire("k"), async {
            eventually("it waits", async || !waiter.inspect("k").await.unwrap().waiters.is_empty())
                .await;
            assert_eq!(holder.release(lease.key(), lease.id()).await.unwrap(), Release::Released);
            assert!(
                holder.inspect(lease.key()).await.unwrap().is_locked(),
                "by the release itself"
            );
        });
        guard.unwrap().finish().await.unwrap();
    }
}

#[tokio::test]
async fn a_service_that_knows_no_script_flags_is_served_whatever_its_version() {
    let server = RedisServer::start();
    let service = StubProxy::intercepting(&server, |command| {
        let error = "-ERR user_script:1: unexpected symbol near '#'";
        command.starts_with("EVAL #!LUA").then(|| error.to_owned())
    });
    expect_granted(&config(service.url()).connect().await.unwrap(), &exclusive("k")).await;
}

/// Behind a proxy scripts may run on another server than the one that answers `INFO`.
#[tokio::test]
async fn a_proxy_before_several_servers_is_not_taken_for_one() {
    let (server, other) = (RedisServer::start(), RedisServer::start());
    let info = other.command(&["INFO", "server"]).text();
    let proxy = StubProxy::intercepting(&server, move |command| {
        (command == "INFO SERVER").then(|| format!("${}\r\n{info}", info.len()))
    });
    says(config(proxy.url()).connect().await, &["another server", "`without_quarantine()`"]);
}

#[tokio::test]
async fn a_service_that_wants_every_name_declared_is_refused_by_that() {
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
    says(config(service.url()).connect().await, &["declare", "`allow-undeclared-keys`"]);
}

#[tokio::test]
async fn a_command_that_was_taken_from_scripts_is_named_when_connecting() {
    for command in ["SETRANGE", "HGET", "ZRANGEBYSCORE"] {
        let server = RedisServer::start_with(&["--rename-command", command, ""]);
        let connecting = config(server.url()).connect().await;
        says(connecting, &[&format!("`{command}`"), "was it renamed?"]);
    }
    let server = RedisServer::start();
    let rule = "ACL SETUSER locks reset on >pw ~* &* +@all -time";
    server.command(&rule.split(' ').collect::<Vec<_>>());
    says(config(server.url_as("locks", "pw")).connect().await, &["`TIME`"]);
}

/// It costs a round trip, so not for each connection.
#[tokio::test]
async fn a_server_is_tried_once() {
    let server = RedisServer::start();
    let backend = support::without_recovery(&server).lanes(4).connect().await.unwrap();
    let trials = || server.calls("zremrangebyscore");
    assert_eq!(trials(), 1);
    server.command(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
    eventually("it is connected again", async || backend.health().await.is_ok()).await;
    assert_eq!(trials(), 1);
}

/// Two primaries that replicate each other: each grants what the other one has granted.
#[tokio::test]
async fn a_server_with_another_primary_is_refused() {
    let server = RedisServer::start();
    let info = "# Replication\r\nrole:active-replica\r\nslave_read_only:0\r\nconnected_slaves:1\r\nmaster_replid:0123456789abcdef\r\n";
    let service = StubProxy::intercepting(&server, move |command| {
        (command == "INFO REPLICATION").then(|| format!("${}\r\n{info}", info.len()))
    });
    says(config(service.url()).connect().await, &["last write wins", "without `active-replica`"]);
}

/// What connecting refuses is refused of a primary that comes later, too.
#[tokio::test(flavor = "multi_thread")]
async fn a_primary_that_is_reached_later_is_looked_at_as_well() {
    let cluster = Cluster::start(2, false);
    let late = &cluster.nodes[1].server;
    late.command(&["CONFIG", "SET", "maxmemory", "100mb"]);
    late.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    let connect = || config(cluster.url()).connection_timeout(Duration::from_millis(500));
    let error = connect().connect().await.map(drop).unwrap_err();
    assert!(error.to_string().contains("allkeys-lru"), "{error}");

    late.pause();
    let connecting = connect().response_timeout(Duration::from_millis(500)).connect().await;
    late.resume();
    let backend = connecting.unwrap();
    let name = cluster.keys_of(1).next().unwrap();
    eventually("its keys are refused", async || {
        let refused = backend.try_acquire(&exclusive(&name)).await.unwrap_err();
        refused.kind() == ErrorKind::Unsupported && refused.to_string().contains("allkeys-lru")
    })
    .await;
    late.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    eventually("it is fit", async || backend.try_acquire(&exclusive(&name)).await.is_ok()).await;
}
