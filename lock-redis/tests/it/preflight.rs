//! Each thing that can be wrong with a server is found on a server where it is so, with a reason
//! and a remedy.

use std::time::Duration;

use leasehold::{Effect, ErrorKind, LockBackend as _};
use leasehold_redis::{
    Check, Credentials, Finding, Preflight, RedisBackend, Severity, UnsafeSettings,
};

use crate::support::{
    RedisServer, Relay, defaults, exclusive, expect_granted, sentinels::watched,
    stub_proxy::StubProxy, without_recovery,
};

/// Settings of a server in which nothing is to be found.
const FIT: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "always"];

async fn preflight(server: &RedisServer) -> Preflight {
    without_recovery(server).connect().await.unwrap().preflight().await.unwrap()
}

/// The only finding of this check.
#[track_caller]
fn only(found: &Preflight, check: Check) -> Finding {
    let those: Vec<_> = found.findings().iter().filter(|finding| finding.check == check).collect();
    let [finding] = those[..] else {
        panic!("expected one finding of {check}: {found}");
    };
    finding.clone()
}

#[tokio::test]
async fn nothing_is_found_on_a_server_that_is_fit() {
    let server = RedisServer::start_with(&FIT);
    let found = preflight(&server).await;
    assert_eq!(found.findings(), [], "{found}");
    assert!(found.is_fit());
    assert_eq!(found.to_string(), "nothing found");
    assert_eq!(found.clone().or_refuse().unwrap(), found);
}

#[tokio::test]
async fn an_eviction_policy_is_refused_where_memory_is_limited_and_warned_of_where_not() {
    let server = RedisServer::start_with(&["--maxmemory-policy", "volatile-lru"]);
    assert_eq!(only(&preflight(&server).await, Check::Eviction).severity, Severity::Note);
    server.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    let found = preflight(&server).await;
    assert_eq!(only(&found, Check::Eviction).severity, Severity::Warn);
    server.command(&["CONFIG", "SET", "maxmemory", "100mb"]);
    let backend =
        without_recovery(&server).unsafe_settings(UnsafeSettings::Warn).connect().await.unwrap();
    let found = backend.preflight().await.unwrap();
    let eviction = only(&found, Check::Eviction);
    assert_eq!(eviction.severity, Severity::Refuse);
    assert!(eviction.reason.contains("allkeys-lru"), "{eviction}");
    assert!(eviction.remedy.contains("`unsafe_settings` to `warn`, at the risk"), "{eviction}");
    assert!(eviction.remedy.contains("maxmemory-policy noeviction"), "{eviction}");
    assert!(!found.is_fit());
    assert_eq!(found.findings()[0], eviction, "the worst comes first");
    let error = found.or_refuse().unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unsupported, Effect::None));
    assert!(error.to_string().contains("allkeys-lru"), "{error}");
}

#[tokio::test]
async fn a_server_that_evicts_is_not_connected_to_unless_it_is_said() {
    let options = ["--maxmemory-policy", "allkeys-lru", "--maxmemory", "100mb"];
    let server = RedisServer::start_with(&options);
    let error = without_recovery(&server).connect().await.map(drop).unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unsupported, Effect::None));
    let text = error.to_string();
    assert!(text.contains("allkeys-lru") && text.contains("noeviction"), "{text}");
    for policy in [UnsafeSettings::Warn, UnsafeSettings::Ignore] {
        let backend = without_recovery(&server).unsafe_settings(policy).connect().await.unwrap();
        expect_granted(&backend, &exclusive(&format!("{policy:?}"))).await;
    }
    server.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    without_recovery(&server).connect().await.map(drop).unwrap();
}

#[tokio::test]
async fn what_a_restart_forgets_is_said() {
    let connect = |server: &RedisServer| RedisBackend::connect(server.url());
    let nothing = RedisServer::start();
    let quarantined = connect(&nothing).await.unwrap().preflight().await.unwrap();
    let finding = only(&quarantined, Check::Persistence);
    assert_eq!(finding.severity, Severity::Note);
    assert!(finding.reason.contains("every lock") && finding.reason.contains("2s"), "{finding}");
    assert!(finding.reason.contains("two processes can then hold one key"), "{finding}");
    assert!(finding.remedy.contains("`appendfsync always`"), "{finding}");
    let bare = only(&preflight(&nothing).await, Check::Persistence);
    assert!(bare.reason.contains("without quarantine"), "{bare}");
    nothing.command(&["CONFIG", "SET", "save", "60 1"]);
    let snapshots = only(&preflight(&nothing).await, Check::Persistence);
    assert!(snapshots.reason.contains("last snapshot"), "{snapshots}");
    let appending = RedisServer::start_with(&["--appendonly", "yes", "--appendfsync", "everysec"]);
    let everysec = connect(&appending).await.unwrap().preflight().await.unwrap();
    let everysec = only(&everysec, Check::Persistence);
    assert_eq!(everysec.severity, Severity::Note);
    assert!(everysec.reason.contains("the last second"), "{everysec}");
}

#[tokio::test]
async fn replicas_without_a_minimum_are_warned_of() {
    let primary = RedisServer::start_with(&FIT);
    let _replica = RedisServer::replica_of(&primary);
    // With any other quarantine, what a failover loses is a finding too.
    let preflight = async |server: &RedisServer| {
        let backend = defaults(server.url()).full_quarantine().connect().await.unwrap();
        backend.preflight().await.unwrap()
    };
    let finding = only(&preflight(&primary).await, Check::Replicas);
    assert_eq!(finding.severity, Severity::Warn);
    assert!(finding.remedy.contains("min-replicas-to-write 1"), "{finding}");
    primary.command(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    assert_eq!(only(&preflight(&primary).await, Check::Replicas).remedy, "add a second replica");
    let port = primary.command(&["CONFIG", "GET", "port"]).list().remove(1).text();
    let _second = RedisServer::start_with(&["--replicaof", "127.0.0.1", &port]);
    crate::support::server::until("it is connected", || {
        primary.info("replication", "connected_slaves").unwrap() == "2"
    });
    let found = preflight(&primary).await;
    assert_eq!(found.findings(), [], "{found}");

    let usual = defaults(primary.url()).connect().await.unwrap().preflight().await.unwrap();
    let failover = only(&usual, Check::Replicas);
    assert_eq!(failover.severity, Severity::Note);
    assert!(failover.reason.contains("two processes can then hold one key"), "{failover}");
}

/// With either kind of quarantine, a grant counts only if the Sentinels confirm its primary.
#[tokio::test]
async fn split_brain_with_sentinel_is_a_warning_only_without_quarantine() {
    let (_primary, _replica, sentinels) = watched();
    let config = defaults(sentinels.url());

    for (config, severity) in [
        (config.clone(), Severity::Note),
        (config.clone().full_quarantine(), Severity::Note),
        (config.without_quarantine(), Severity::Warn),
    ] {
        let report = config.connect().await.unwrap().preflight().await.unwrap();
        let mut findings = report.findings().iter();
        let split_brain = findings.find(|finding| finding.reason.contains("a partitioned primary"));
        assert_eq!(split_brain.map(|finding| finding.severity), Some(severity), "{report}");
    }
}

/// A procedure is safe only together with its caveats, which don't fit into one line.
#[tokio::test]
async fn persistence_finding_names_remedies_and_sections_but_no_procedure() {
    let server = RedisServer::start();
    let report = defaults(server.url()).connect().await.unwrap().preflight().await.unwrap();
    let remedy = only(&report, Check::Persistence).remedy;

    for name in ["fencing tokens", "`full_quarantine()`", "`appendfsync always`"] {
        assert!(remedy.contains(name), "{remedy}");
    }
    for step in ["CONFIG", "appendonly", "--server-wait"] {
        assert!(!remedy.contains(step), "{remedy}");
    }

    for (section, page) in
        [("Persistence", "docs/redis.md"), ("The full quarantine", "docs/redis-failovers.md")]
    {
        assert!(remedy.contains(&format!("\"{section}\" in {page}")), "{remedy}");

        let path = format!("{}/../{page}", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).unwrap();
        assert!(text.contains(&format!("# {section}\n")), "{page} has no section {section:?}");
    }
}

#[tokio::test]
async fn a_replica_is_refused() {
    let primary = RedisServer::start_with(&FIT);
    let replica = RedisServer::replica_of(&primary);
    let found = preflight(&replica).await;
    let role = only(&found, Check::Role);
    assert!(role.severity == Severity::Refuse && role.reason.contains("replica"), "{role}");
}

/// It would grant what its primary grants too.
#[tokio::test]
async fn a_replica_that_takes_writes_is_not_connected_to() {
    let primary = RedisServer::start_with(&FIT);
    let replica = RedisServer::replica_of(&primary);
    // One that takes none can be connected to: it refuses each lock until it is promoted.
    without_recovery(&replica).connect().await.map(drop).unwrap();
    replica.command(&["CONFIG", "SET", "replica-read-only", "no"]);
    let error = without_recovery(&replica).connect().await.map(drop).unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unsupported, Effect::None));
    assert!(error.to_string().contains("replica that takes writes"), "{error}");
    replica.command(&["REPLICAOF", "NO", "ONE"]);
    expect_granted(&without_recovery(&replica).connect().await.unwrap(), &exclusive("k")).await;
}

/// As Valkey 8.0.0 and 8.0.1 refuse `UNSUBSCRIBE` outside of a subscription, and as a server of
/// tomorrow may say something new.
#[tokio::test]
async fn an_unknown_answer_is_a_finding_and_not_the_end() {
    let server = RedisServer::start_with(&FIT);
    for answer in
        ["-NOSUB 'unsubscribe' command executed not in subscribed mode", "-NEW of tomorrow"]
    {
        let stub_proxy = StubProxy::intercepting(&server, move |command| {
            command.starts_with("UNSUBSCRIBE").then(|| answer.to_owned())
        });
        let config = RedisBackend::builder(stub_proxy.url()).without_quarantine();
        let config = config.response_timeout(Duration::from_secs(5));
        let found = config.connect().await.unwrap().preflight().await.unwrap();
        let [finding] = found.findings() else {
            panic!("{found}");
        };
        assert_eq!((finding.check, finding.severity), (Check::Permissions, Severity::Warn));
        assert!(finding.reason.contains("`unsubscribe`"), "{finding}");
    }
}

/// The rule of the documentation, and what a preflight needs on top.
const RULE: &str = "reset on >pw ~lh:* resetchannels &lh:* -@all +ping +hello +auth +client|setname +eval +evalsha +time \
+get +set +setrange +del +hget +hset +hdel +zadd +zrem +zscore +zrange +zrangebyscore +zremrangebyscore +pexpire +info \
+publish +subscribe +unsubscribe";
const PREFLIGHT: &str = "+pubsub|numsub +multi +config|get +scan";

fn user(server: &RedisServer, rules: &[&str]) {
    let rules = rules.join(" ");
    let words: Vec<_> = ["ACL", "SETUSER", "locks"].into_iter().chain(rules.split(' ')).collect();
    server.command(&words);
}

/// Does what the finding says, word by word.
fn remedy(server: &RedisServer, finding: &Finding) {
    server.command(&finding.remedy.split(' ').collect::<Vec<_>>());
}

async fn as_user(server: &RedisServer) -> RedisBackend {
    let config = RedisBackend::builder(server.url_as("locks", "pw"));
    config.without_quarantine().response_timeout(Duration::from_secs(5)).connect().await.unwrap()
}

#[tokio::test]
async fn every_missing_permission_is_named() {
    let server = RedisServer::start_with(&FIT);
    user(&server, &[RULE, PREFLIGHT]);
    let backend = as_user(&server).await;
    let found = backend.preflight().await.unwrap();
    assert_eq!(found.findings(), [], "{found}");
    let own = ["hello", "auth", "client|setname", "info"];
    let commands = RULE.split(' ').filter_map(|word| word.strip_prefix('+'));
    let mut checked = 0;
    for command in commands.filter(|command| !own.contains(command)) {
        user(&server, &[&format!("-{command}")]);
        let finding = only(&backend.preflight().await.unwrap(), Check::Permissions);
        assert_eq!(finding.severity, Severity::Refuse);
        assert!(finding.reason.ends_with(&format!(": {command}")), "{finding}");
        remedy(&server, &finding);
        checked += 1;
    }
    assert!(checked > 15, "{checked}");
    let found = backend.preflight().await.unwrap();
    assert_eq!(found.findings(), [], "the remedies helped: {found}");
}

#[tokio::test]
async fn a_key_pattern_or_channel_that_does_not_fit_is_found() {
    let server = RedisServer::start_with(&FIT);
    user(&server, &[RULE, PREFLIGHT, "resetkeys ~other:*"]);
    let finding = only(&as_user(&server).await.preflight().await.unwrap(), Check::Permissions);
    assert!(finding.reason.contains("get, set"), "{finding}");
    remedy(&server, &finding);
    assert!(as_user(&server).await.preflight().await.unwrap().is_fit());
    user(&server, &[RULE, PREFLIGHT, "resetchannels &other:*"]);
    let finding = only(&as_user(&server).await.preflight().await.unwrap(), Check::Permissions);
    assert!(finding.reason.ends_with(": publish, subscribe"), "{finding}");
    remedy(&server, &finding);
    assert!(as_user(&server).await.preflight().await.unwrap().is_fit());
}

/// The server refuses a pattern beside `~*` or `&*`, and the whole rule with it.
#[tokio::test]
async fn the_remedy_works_for_a_user_of_all_keys_too() {
    let server = RedisServer::start_with(&FIT);
    user(&server, &["reset on >pw ~* &* +@all -hset"]);
    let finding = only(&as_user(&server).await.preflight().await.unwrap(), Check::Permissions);
    assert_eq!(finding.remedy, "ACL SETUSER locks +hset");
    remedy(&server, &finding);
    assert!(as_user(&server).await.preflight().await.unwrap().is_fit());
}

#[tokio::test]
async fn the_remedy_grants_nothing_to_another_user_and_no_more_than_is_needed() {
    let server = RedisServer::start_with(&FIT);
    user(&server, &[RULE, PREFLIGHT, "-pubsub|numsub"]);
    let backend =
        without_recovery(&server).login(Credentials::new("locks", "pw")).connect().await.unwrap();

    let finding = only(&backend.preflight().await.unwrap(), Check::Permissions);
    assert_eq!(finding.remedy, "ACL SETUSER <user> +pubsub|numsub");
}

#[tokio::test]
async fn a_missing_permission_that_locks_do_not_need_is_a_warning() {
    let server = RedisServer::start_with(&FIT);
    for (lacks, reason) in [
        ("-scan", "listing needs: scan"),
        ("-pubsub|numsub", "queues need to skip dead waiters: pubsub"),
    ] {
        user(&server, &[RULE, PREFLIGHT, lacks]);
        let finding = only(&as_user(&server).await.preflight().await.unwrap(), Check::Permissions);
        assert_eq!(finding.severity, Severity::Warn);
        assert!(finding.reason.contains(reason), "{finding}");
        remedy(&server, &finding);
        assert_eq!(as_user(&server).await.preflight().await.unwrap().findings(), []);
    }
}

#[tokio::test]
async fn what_could_not_be_read_is_a_finding() {
    let server = RedisServer::start_with(&FIT);
    user(&server, &[RULE]);
    let found = as_user(&server).await.preflight().await.unwrap();
    let persistence = only(&found, Check::Persistence);
    assert!(persistence.reason.starts_with("could not read"), "{persistence}");
    assert!(persistence.remedy.contains("+config|get"), "{persistence}");
    let permissions = only(&found, Check::Permissions);
    assert!(permissions.remedy.contains("+multi"), "{permissions}");
    assert_eq!(found.findings().len(), 2, "{found}");
}

#[tokio::test]
async fn a_preflight_changes_nothing() {
    let server = RedisServer::start_with(&FIT);
    let backend = without_recovery(&server).connect().await.unwrap();
    expect_granted(&backend, &exclusive("k")).await;
    let (names, record) = (server.names(), server.command(&["GET", "lh:{k}"]));
    assert!(backend.preflight().await.unwrap().is_fit());
    assert_eq!(server.names(), names);
    assert_eq!(server.command(&["GET", "lh:{k}"]), record);
}

#[tokio::test]
async fn health_is_whether_a_script_runs_on_the_primary_now() {
    let mut server = RedisServer::start();
    let backend = without_recovery(&server).connect().await.unwrap();
    let health = backend.health().await.unwrap();
    assert_eq!(health.quarantine, Duration::ZERO);
    assert!(!health.round_trip.is_zero());
    let config = RedisBackend::builder(server.url()).full_quarantine();
    let quarantined = config.connect().await.unwrap();
    let left = quarantined.health().await.unwrap().quarantine;
    assert!(left > Duration::from_secs(60) && left <= Duration::from_secs(74), "{left:?}");
    assert_eq!(server.names(), ["lh:life"], "it touches no key");
    server.command(&["REPLICAOF", "127.0.0.1", "1"]);
    let error = backend.health().await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (ErrorKind::Unavailable, Some("READONLY")));
    server.kill();
    while backend.health().await.is_ok() {}
    let error = backend.health().await.unwrap_err();
    assert_eq!((error.kind(), error.operation()), (ErrorKind::Unavailable, Some("health")));
}

/// As a lock would be: whatever it needs besides a server that answers.
#[tokio::test]
async fn health_fails_with_what_stops_a_lock() {
    let server = RedisServer::start();
    let config = |name: &str, value: &str| server.command(&["CONFIG", "SET", name, value]);
    let backend = without_recovery(&server).connect().await.unwrap();
    for (setting, fault, fine, code) in
        [("maxmemory", "1", "0", "OOM"), ("min-replicas-to-write", "1", "0", "NOREPLICAS")]
    {
        config(setting, fault);
        let lock = backend.try_acquire(&exclusive("k")).await.unwrap_err();
        let health = backend.health().await.unwrap_err();
        assert_eq!((health.kind(), health.code()), (ErrorKind::Unavailable, Some(code)));
        assert_eq!(health.code(), lock.code());
        config(setting, fine);
        backend.health().await.unwrap();
    }
    user(&server, &[RULE]);
    let backend = as_user(&server).await;
    backend.health().await.unwrap();
    for missing in ["set", "setrange", "get", "evalsha"] {
        user(&server, &[&format!("-{missing}")]);
        let health = backend.health().await.unwrap_err();
        assert_eq!(
            (health.kind(), health.code()),
            (ErrorKind::Denied, Some("NOPERM")),
            "{missing}"
        );
        user(&server, &[&format!("+{missing}")]);
    }
    assert_eq!(server.names(), Vec::<String>::new(), "it leaves nothing");
}

/// The other protocol has another word for text.
#[tokio::test]
async fn a_server_is_seen_alike_through_both_protocols() {
    let server = RedisServer::start_with(&FIT);
    let connect = || RedisBackend::builder(format!("{}?protocol=resp3", server.url()));
    let found = connect().without_quarantine().connect().await.unwrap().preflight().await.unwrap();
    assert_eq!(found.findings(), [], "{found}");
    server.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    server.command(&["CONFIG", "SET", "maxmemory", "100mb"]);
    let error = connect().connect().await.map(drop).unwrap_err();
    assert!(error.to_string().contains("allkeys-lru"), "{error}");
}

#[tokio::test]
async fn a_round_trip_that_is_too_long_for_the_first_promise_is_warned_of() {
    let server = RedisServer::start_with(&FIT);
    let relay = Relay::to(&server);
    relay.delay(Duration::from_millis(40));
    let config = RedisBackend::builder(relay.url());

    let found = config.clone().connect().await.unwrap().preflight().await.unwrap();
    let distance = only(&found, Check::Network);
    assert_eq!(distance.severity, Severity::Warn);
    assert!(distance.reason.contains("at most 50 ms"), "{distance}");
    assert!(distance.remedy.contains("`full_quarantine()`"), "{distance}");

    let found = config.full_quarantine().connect().await.unwrap().preflight().await.unwrap();
    assert!(found.findings().iter().all(|finding| finding.check != Check::Network), "{found}");
}
