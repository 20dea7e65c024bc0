//! Tests the CLI on a Redis that is sharded behind one address.

use leasehold_test_servers::sharded::ShardedProxy;

use crate::support::TestEnv;

#[test]
fn check_rejects_a_sharded_server_and_only_warns_without_quarantine() {
    let env = TestEnv::new();
    let proxy = ShardedProxy::lenient(&env.server);
    let check = |quarantine| {
        let cli = env.spawn_with(&["check"], |command| {
            command.env("LEASEHOLD_REDIS_URL", proxy.url());
            command.env("LEASEHOLD_REDIS_QUARANTINE", quarantine);
        });
        cli.wait()
    };

    let rejected = check("true");
    assert_eq!(rejected.status, 78, "{rejected:?}");
    assert!(rejected.stderr.contains("`{lh}`"), "{rejected:?}");

    let warned = check("false");
    assert_eq!(warned.status, 0, "{warned:?}");
    assert!(warned.stdout.contains("renewals will fail"), "{warned:?}");
}

#[test]
fn commands_work_with_a_hash_tag_as_the_prefix() {
    let env = TestEnv::new();
    let proxy = ShardedProxy::strict(&env.server);
    let run = |args: &[&str]| {
        let cli = env.spawn_with(args, |command| {
            command.env("LEASEHOLD_REDIS_URL", proxy.url()).env("LEASEHOLD_REDIS_PREFIX", "{lh}");
        });
        let output = cli.wait();
        assert_eq!(output.status, 0, "{args:?}: {output:?}");
        output.stdout
    };

    assert!(!run(&["check"]).contains("sharded"));

    for key in ["job:{1}", "job:[2]"] {
        run(&["run", "--ttl", "60", "--min-hold", "60", key, "true"]);
        run(&["inspect", "-q", key]);
        assert!(run(&["list", "job:"]).contains(key));
    }

    assert_eq!(run(&["revoke", "job:{1}"]), "1\n");
    assert_eq!(ShardedProxy::rejected_keys(&env.server), [""; 0]);
}
