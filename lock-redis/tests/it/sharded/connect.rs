//! Tests which clients `connect` rejects or warns on a sharded server.

use leasehold::{ErrorKind, fenced::FencedStore as _};
use leasehold_redis::{FencedRedis, PlainRedis, Severity, UnsafeSettings};
use leasehold_test_servers::{Log, sharded::ShardedProxy};

use crate::support::{
    RedisServer, defaults, exclusive, expect_granted, lenient_locker, runtime,
    stub_proxy::StubProxy, without_recovery_at,
};

#[tokio::test]
async fn a_sharded_server_is_rejected_with_a_remedy_that_applies() {
    let server = RedisServer::start();
    let proxy = ShardedProxy::lenient(&server);

    for policy in [UnsafeSettings::Refuse, UnsafeSettings::Ignore] {
        let config = defaults(proxy.url()).unsafe_settings(policy);
        let records = config.clone().connect().await.unwrap_err();
        let plain = PlainRedis::connect(config).await.unwrap_err();

        for (error, advises_prefix) in [(records, true), (plain, false)] {
            assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
            assert!(error.to_string().contains("without clustering"), "{error}");
            assert_eq!(error.to_string().contains("`{lh}`"), advises_prefix, "{error}");
        }
    }
}

#[tokio::test]
async fn a_client_without_quarantine_is_warned_once_and_takes_short_locks() {
    let server = RedisServer::start();
    let config =
        without_recovery_at(ShardedProxy::lenient(&server).url()).lanes(4).runtime(runtime());
    let log = Log::start();

    let backend = config.clone().connect().await.unwrap();
    expect_granted(&backend, &exclusive("k")).await;
    let report = backend.preflight().await.unwrap();
    let finding = report.findings().iter().find(|finding| finding.remedy.contains("`{lh}`"));
    assert_eq!(finding.map(|finding| finding.severity), Some(Severity::Warn), "{report}");
    assert_eq!(log.count("renewals will fail"), 1, "{:?}", log.lines());

    log.take();
    expect_granted(&PlainRedis::connect(config).await.unwrap(), &exclusive("k")).await;
    assert_eq!((log.count("renewals will fail"), log.count("{lh}")), (1, 0), "{:?}", log.lines());
}

#[tokio::test]
async fn neither_a_hash_tag_nor_a_fenced_store_gets_a_warning() {
    let server = RedisServer::start();
    let proxy = ShardedProxy::lenient(&server);
    let log = Log::start();

    let backend =
        without_recovery_at(proxy.url()).prefix("{lh}").runtime(runtime()).connect().await.unwrap();
    let guard = lenient_locker(backend).acquire("k").await.unwrap();
    let store = FencedRedis::connect(defaults(proxy.url()).runtime(runtime())).await.unwrap();
    store.write("k", guard.fence(), b"1").await.unwrap().or_lost().unwrap();

    assert_eq!(log.count("sharded"), 0, "{:?}", log.lines());
}

#[tokio::test]
async fn unknown_probe_error_neither_fails_connect_nor_skips_checks() {
    for error in [
        "-ERR all keys must be on one shard",
        "-NOPERM this user has no permissions to access one of the keys used as arguments",
    ] {
        let server = RedisServer::start();
        let proxy = StubProxy::intercepting(&server, move |command| {
            command.contains("LH:PROBE:1").then(|| error.to_owned())
        });

        let backend = without_recovery_at(proxy.url()).connect().await.unwrap();
        assert_eq!(server.calls("zremrangebyscore"), 1, "the trial script must run: {error}");
        expect_granted(&backend, &exclusive("k")).await;
    }
}

#[test]
fn plain_keys_reject_a_hash_tag_as_the_prefix() {
    let config = defaults(RedisServer::start().url()).prefix("{lh}");
    let error = PlainRedis::connect_lazy(config).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(error.to_string().contains("without braces for `PlainRedis`"), "{error}");
}

#[cfg(feature = "__slow_tests")]
#[tokio::test]
async fn a_cluster_rejects_a_hash_tag_as_the_prefix() {
    let cluster = crate::support::cluster::Cluster::shared();
    let error = defaults(cluster.url()).prefix("{lh}").connect().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(error.to_string().contains("without braces in a Cluster"), "{error}");
}
