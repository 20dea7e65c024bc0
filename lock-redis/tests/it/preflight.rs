//! Tests that `preflight` reports each unsafe server setting with a reason and a remedy, and that
//! `health` fails when locks would.

use std::time::Duration;

use leasehold::{Effect, ErrorKind, LockBackend as _};
use leasehold_redis::{
    Check, Credentials, Finding, Preflight, RedisBackend, Severity, UnsafeSettings,
};

use crate::support::{
    RedisServer, Relay, defaults, exclusive, expect_granted, sentinels::watched,
    stub_proxy::StubProxy, without_recovery,
};

/// Server options that cause no finding.
const DURABLE: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "always"];

async fn preflight(server: &RedisServer) -> Preflight {
    without_recovery(server).connect().await.unwrap().preflight().await.unwrap()
}

/// Returns the finding of `check`, and panics unless there is exactly one.
#[track_caller]
fn expect_finding(report: &Preflight, check: Check) -> Finding {
    let matching: Vec<_> =
        report.findings().iter().filter(|finding| finding.check == check).collect();
    let [finding] = matching[..] else {
        panic!("expected one finding of {check}: {report}");
    };
    finding.clone()
}

#[tokio::test]
async fn durable_server_has_no_findings() {
    let server = RedisServer::start_with(&DURABLE);

    let report = preflight(&server).await;
    assert_eq!(report.findings(), [], "{report}");
    assert!(report.is_fit());
    assert_eq!(report.to_string(), "nothing found");
    assert_eq!(report.clone().or_refuse().unwrap(), report);
}

#[tokio::test]
async fn eviction_severity_depends_on_policy_and_maxmemory() {
    let server = RedisServer::start_with(&["--maxmemory-policy", "volatile-lru"]);
    assert_eq!(expect_finding(&preflight(&server).await, Check::Eviction).severity, Severity::Note);

    server.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    let report = preflight(&server).await;
    assert_eq!(expect_finding(&report, Check::Eviction).severity, Severity::Warn);

    server.command(&["CONFIG", "SET", "maxmemory", "100mb"]);
    let backend =
        without_recovery(&server).unsafe_settings(UnsafeSettings::Warn).connect().await.unwrap();
    let report = backend.preflight().await.unwrap();
    let eviction = expect_finding(&report, Check::Eviction);
    assert_eq!(eviction.severity, Severity::Refuse);
    assert!(eviction.reason.contains("allkeys-lru"), "{eviction}");
    assert!(eviction.remedy.contains("`unsafe_settings` to `warn`, at the risk"), "{eviction}");
    assert!(eviction.remedy.contains("maxmemory-policy noeviction"), "{eviction}");
    assert!(!report.is_fit());
    assert_eq!(report.findings()[0], eviction, "the worst comes first");

    let error = report.or_refuse().unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unsupported, Effect::None));
    assert!(error.to_string().contains("allkeys-lru"), "{error}");
}

#[tokio::test]
async fn connect_rejects_eviction_unless_unsafe_settings_allows_it() {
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
async fn persistence_finding_states_what_a_restart_loses() {
    let connect = |server: &RedisServer| RedisBackend::connect(server.url());

    let ephemeral = RedisServer::start();
    let quarantined = connect(&ephemeral).await.unwrap().preflight().await.unwrap();
    let finding = expect_finding(&quarantined, Check::Persistence);
    assert_eq!(finding.severity, Severity::Note);
    assert!(
        finding.reason.contains("every lock") && finding.reason.contains("knows of it"),
        "{finding}"
    );
    assert!(finding.reason.contains("two processes can then hold one key"), "{finding}");
    assert!(finding.remedy.contains("`appendfsync always`"), "{finding}");

    let no_quarantine = expect_finding(&preflight(&ephemeral).await, Check::Persistence);
    assert!(no_quarantine.reason.contains("without quarantine"), "{no_quarantine}");

    ephemeral.command(&["CONFIG", "SET", "save", "60 1"]);
    let snapshots = expect_finding(&preflight(&ephemeral).await, Check::Persistence);
    assert!(snapshots.reason.contains("last snapshot"), "{snapshots}");

    let appending = RedisServer::start_with(&["--appendonly", "yes", "--appendfsync", "everysec"]);
    let everysec = connect(&appending).await.unwrap().preflight().await.unwrap();
    let everysec = expect_finding(&everysec, Check::Persistence);
    assert_eq!(everysec.severity, Severity::Note);
    assert!(everysec.reason.contains("the last second"), "{everysec}");
}

#[tokio::test]
async fn replicas_without_min_replicas_to_write_cause_a_warning() {
    let primary = RedisServer::start_with(&DURABLE);
    let _replica = RedisServer::replica_of(&primary);
    // Without `full_quarantine`, the risk of a failover would be a second finding.
    let preflight = async |server: &RedisServer| {
        let backend = defaults(server.url()).full_quarantine().connect().await.unwrap();
        backend.preflight().await.unwrap()
    };

    let finding = expect_finding(&preflight(&primary).await, Check::Replicas);
    assert_eq!(finding.severity, Severity::Warn);
    assert!(finding.remedy.contains("min-replicas-to-write 1"), "{finding}");

    primary.command(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    assert_eq!(
        expect_finding(&preflight(&primary).await, Check::Replicas).remedy,
        "add a second replica"
    );

    let port = primary.command(&["CONFIG", "GET", "port"]).list().remove(1).text();
    let _second = RedisServer::start_with(&["--replicaof", "127.0.0.1", &port]);
    crate::support::server::until("the second replica connects", || {
        primary.info("replication", "connected_slaves").unwrap() == "2"
    });
    let report = preflight(&primary).await;
    assert_eq!(report.findings(), [], "{report}");

    let with_defaults = defaults(primary.url()).connect().await.unwrap().preflight().await.unwrap();
    let failover = expect_finding(&with_defaults, Check::Replicas);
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
    let remedy = expect_finding(&report, Check::Persistence).remedy;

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
async fn replica_fails_the_role_check() {
    let primary = RedisServer::start_with(&DURABLE);
    let replica = RedisServer::replica_of(&primary);

    let report = preflight(&replica).await;
    let role = expect_finding(&report, Check::Role);
    assert!(role.severity == Severity::Refuse && role.reason.contains("replica"), "{role}");
}

/// The replica and its primary could both grant the same key.
#[tokio::test]
async fn connect_rejects_a_writable_replica() {
    let primary = RedisServer::start_with(&DURABLE);
    let replica = RedisServer::replica_of(&primary);

    // `connect` accepts a read-only replica, which rejects every lock until it is promoted.
    without_recovery(&replica).connect().await.map(drop).unwrap();

    replica.command(&["CONFIG", "SET", "replica-read-only", "no"]);
    let error = without_recovery(&replica).connect().await.map(drop).unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unsupported, Effect::None));
    assert!(error.to_string().contains("replica that takes writes"), "{error}");

    replica.command(&["REPLICAOF", "NO", "ONE"]);
    expect_granted(&without_recovery(&replica).connect().await.unwrap(), &exclusive("k")).await;
}

/// Valkey 8.0.0 and 8.0.1 reject `UNSUBSCRIBE` outside of a subscription, and future servers may
/// add other errors.
#[tokio::test]
async fn unknown_error_reply_becomes_a_warning() {
    let server = RedisServer::start_with(&DURABLE);

    for reply in
        ["-NOSUB 'unsubscribe' command executed not in subscribed mode", "-NEW of tomorrow"]
    {
        let proxy = StubProxy::intercepting(&server, move |command| {
            command.starts_with("UNSUBSCRIBE").then(|| reply.to_owned())
        });
        let config = RedisBackend::builder(proxy.url()).without_quarantine();
        let config = config.response_timeout(Duration::from_secs(5));

        let report = config.connect().await.unwrap().preflight().await.unwrap();
        let [finding] = report.findings() else {
            panic!("{report}");
        };
        assert_eq!((finding.check, finding.severity), (Check::Permissions, Severity::Warn));
        assert!(finding.reason.contains("`unsubscribe`"), "{finding}");
    }
}

/// The documented ACL rule for locks.
const LOCKS_RULE: &str = "reset on >pw ~lh:* resetchannels &lh:* -@all +ping +hello +auth +client|setname +eval +evalsha +time \
+get +set +setrange +del +hget +hset +hdel +zadd +zrem +zscore +zrange +zrangebyscore +zremrangebyscore +pexpire +info \
+publish +subscribe +unsubscribe";
/// The additional permissions that a preflight without findings needs.
const PREFLIGHT_RULE: &str = "+pubsub|numsub +multi +config|get +scan";

fn set_acl(server: &RedisServer, rules: &[&str]) {
    let rules = rules.join(" ");
    let args: Vec<_> = ["ACL", "SETUSER", "locks"].into_iter().chain(rules.split(' ')).collect();
    server.command(&args);
}

/// Runs the finding's remedy literally, as a command.
fn apply_remedy(server: &RedisServer, finding: &Finding) {
    server.command(&finding.remedy.split(' ').collect::<Vec<_>>());
}

async fn connect_as_user(server: &RedisServer) -> RedisBackend {
    let config = RedisBackend::builder(server.url_as("locks", "pw"));
    config.without_quarantine().response_timeout(Duration::from_secs(5)).connect().await.unwrap()
}

#[tokio::test]
async fn every_missing_permission_is_named() {
    let server = RedisServer::start_with(&DURABLE);
    set_acl(&server, &[LOCKS_RULE, PREFLIGHT_RULE]);
    let backend = connect_as_user(&server).await;
    let report = backend.preflight().await.unwrap();
    assert_eq!(report.findings(), [], "{report}");

    let needed_to_connect = ["hello", "auth", "client|setname", "info"];
    let commands = LOCKS_RULE.split(' ').filter_map(|word| word.strip_prefix('+'));
    let mut checked = 0;
    for command in commands.filter(|command| !needed_to_connect.contains(command)) {
        set_acl(&server, &[&format!("-{command}")]);
        let finding = expect_finding(&backend.preflight().await.unwrap(), Check::Permissions);
        assert_eq!(finding.severity, Severity::Refuse);
        assert!(finding.reason.ends_with(&format!(": {command}")), "{finding}");
        apply_remedy(&server, &finding);
        checked += 1;
    }
    assert!(checked > 15, "{checked}");

    let report = backend.preflight().await.unwrap();
    assert_eq!(report.findings(), [], "the remedies helped: {report}");
}

#[tokio::test]
async fn wrong_acl_key_or_channel_pattern_is_reported() {
    let server = RedisServer::start_with(&DURABLE);

    set_acl(&server, &[LOCKS_RULE, PREFLIGHT_RULE, "resetkeys ~other:*"]);
    let finding = expect_finding(
        &connect_as_user(&server).await.preflight().await.unwrap(),
        Check::Permissions,
    );
    assert!(finding.reason.contains("get, set"), "{finding}");
    apply_remedy(&server, &finding);
    assert!(connect_as_user(&server).await.preflight().await.unwrap().is_fit());

    set_acl(&server, &[LOCKS_RULE, PREFLIGHT_RULE, "resetchannels &other:*"]);
    let finding = expect_finding(
        &connect_as_user(&server).await.preflight().await.unwrap(),
        Check::Permissions,
    );
    assert!(finding.reason.ends_with(": publish, subscribe"), "{finding}");
    apply_remedy(&server, &finding);
    assert!(connect_as_user(&server).await.preflight().await.unwrap().is_fit());
}

/// Redis rejects a whole rule that adds a pattern to `~*` or `&*`.
#[tokio::test]
async fn acl_remedy_works_for_a_user_with_access_to_all_keys() {
    let server = RedisServer::start_with(&DURABLE);
    set_acl(&server, &["reset on >pw ~* &* +@all -hset"]);

    let finding = expect_finding(
        &connect_as_user(&server).await.preflight().await.unwrap(),
        Check::Permissions,
    );
    assert_eq!(finding.remedy, "ACL SETUSER locks +hset");

    apply_remedy(&server, &finding);
    assert!(connect_as_user(&server).await.preflight().await.unwrap().is_fit());
}

#[tokio::test]
async fn acl_remedy_is_minimal_and_names_no_other_user() {
    let server = RedisServer::start_with(&DURABLE);
    set_acl(&server, &[LOCKS_RULE, PREFLIGHT_RULE, "-pubsub|numsub"]);
    let backend =
        without_recovery(&server).login(Credentials::new("locks", "pw")).connect().await.unwrap();

    let finding = expect_finding(&backend.preflight().await.unwrap(), Check::Permissions);
    assert_eq!(finding.remedy, "ACL SETUSER <user> +pubsub|numsub");
}

#[tokio::test]
async fn missing_optional_permission_is_a_warning() {
    let server = RedisServer::start_with(&DURABLE);

    for (denied, reason) in [
        ("-scan", "listing needs: scan"),
        ("-pubsub|numsub", "queues need to skip dead waiters: pubsub"),
    ] {
        set_acl(&server, &[LOCKS_RULE, PREFLIGHT_RULE, denied]);
        let finding = expect_finding(
            &connect_as_user(&server).await.preflight().await.unwrap(),
            Check::Permissions,
        );
        assert_eq!(finding.severity, Severity::Warn);
        assert!(finding.reason.contains(reason), "{finding}");

        apply_remedy(&server, &finding);
        assert_eq!(connect_as_user(&server).await.preflight().await.unwrap().findings(), []);
    }
}

#[tokio::test]
async fn check_that_lacks_a_permission_is_reported() {
    let server = RedisServer::start_with(&DURABLE);
    set_acl(&server, &[LOCKS_RULE]);

    let report = connect_as_user(&server).await.preflight().await.unwrap();
    let persistence = expect_finding(&report, Check::Persistence);
    assert!(persistence.reason.starts_with("could not read"), "{persistence}");
    assert!(persistence.remedy.contains("+config|get"), "{persistence}");

    let permissions = expect_finding(&report, Check::Permissions);
    assert!(permissions.remedy.contains("+multi"), "{permissions}");
    assert_eq!(report.findings().len(), 2, "{report}");
}

#[tokio::test]
async fn preflight_writes_nothing() {
    let server = RedisServer::start_with(&DURABLE);
    let backend = without_recovery(&server).connect().await.unwrap();
    expect_granted(&backend, &exclusive("k")).await;
    let names = server.names();
    let record = server.command(&["GET", "lh:{k}"]);

    assert!(backend.preflight().await.unwrap().is_fit());
    assert_eq!(server.names(), names);
    assert_eq!(server.command(&["GET", "lh:{k}"]), record);
}

#[tokio::test]
async fn health_reports_quarantine_and_fails_without_a_primary() {
    let mut server = RedisServer::start();
    let backend = without_recovery(&server).connect().await.unwrap();

    let health = backend.health().await.unwrap();
    assert_eq!(health.quarantine, Duration::ZERO);
    assert!(!health.round_trip.is_zero());

    let config = RedisBackend::builder(server.url()).full_quarantine();
    let quarantined = config.connect().await.unwrap();
    let remaining = quarantined.health().await.unwrap().quarantine;
    assert!(
        remaining > Duration::from_secs(60) && remaining <= Duration::from_secs(74),
        "{remaining:?}"
    );
    assert_eq!(server.names(), ["lh:life"], "`health` must create no record");

    server.command(&["REPLICAOF", "127.0.0.1", "1"]);
    let error = backend.health().await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (ErrorKind::Unavailable, Some("READONLY")));

    server.kill();
    while backend.health().await.is_ok() {}
    let error = backend.health().await.unwrap_err();
    assert_eq!((error.kind(), error.operation()), (ErrorKind::Unavailable, Some("health")));
}

#[tokio::test]
async fn health_fails_with_the_same_error_as_try_acquire() {
    let server = RedisServer::start();
    let set_config = |name: &str, value: &str| server.command(&["CONFIG", "SET", name, value]);
    let backend = without_recovery(&server).connect().await.unwrap();

    for (setting, failing, working, code) in
        [("maxmemory", "1", "0", "OOM"), ("min-replicas-to-write", "1", "0", "NOREPLICAS")]
    {
        set_config(setting, failing);
        let lock_error = backend.try_acquire(&exclusive("k")).await.unwrap_err();
        let health = backend.health().await.unwrap_err();
        assert_eq!((health.kind(), health.code()), (ErrorKind::Unavailable, Some(code)));
        assert_eq!(health.code(), lock_error.code());

        set_config(setting, working);
        backend.health().await.unwrap();
    }

    set_acl(&server, &[LOCKS_RULE]);
    let backend = connect_as_user(&server).await;
    backend.health().await.unwrap();

    for missing in ["set", "setrange", "get", "evalsha"] {
        set_acl(&server, &[&format!("-{missing}")]);
        let health = backend.health().await.unwrap_err();
        assert_eq!(
            (health.kind(), health.code()),
            (ErrorKind::Denied, Some("NOPERM")),
            "{missing}"
        );
        set_acl(&server, &[&format!("+{missing}")]);
    }

    assert_eq!(server.names(), Vec::<String>::new(), "`health` must store nothing");
}

/// RESP3 returns `INFO` as a verbatim string instead of a bulk string.
#[tokio::test]
async fn server_checks_work_over_resp3() {
    let server = RedisServer::start_with(&DURABLE);
    let connect = || RedisBackend::builder(format!("{}?protocol=resp3", server.url()));

    let report = connect().without_quarantine().connect().await.unwrap().preflight().await.unwrap();
    assert_eq!(report.findings(), [], "{report}");

    server.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    server.command(&["CONFIG", "SET", "maxmemory", "100mb"]);
    let error = connect().connect().await.map(drop).unwrap_err();
    assert!(error.to_string().contains("allkeys-lru"), "{error}");
}

#[tokio::test]
async fn long_round_trip_causes_a_warning_without_full_quarantine() {
    let server = RedisServer::start_with(&DURABLE);
    let relay = Relay::to(&server);
    relay.delay(Duration::from_millis(40));
    let config = RedisBackend::builder(relay.url());

    let report = config.clone().connect().await.unwrap().preflight().await.unwrap();
    let distance = expect_finding(&report, Check::Network);
    assert_eq!(distance.severity, Severity::Warn);
    assert!(distance.reason.contains("at most 50 ms"), "{distance}");
    assert!(distance.remedy.contains("`full_quarantine()`"), "{distance}");

    let report = config.full_quarantine().connect().await.unwrap().preflight().await.unwrap();
    assert!(report.findings().iter().all(|finding| finding.check != Check::Network), "{report}");
}
