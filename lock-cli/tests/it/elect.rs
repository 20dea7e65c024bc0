//! Tests leader election with `elect`.

use crate::support::{TestEnv, until};

const SERVICE: &str = "echo $$ >> leaders; exec sleep 60";

#[test]
fn standby_takes_over_from_a_killed_leader() {
    let env = TestEnv::new();
    let first = env.spawn(&["elect", "--ttl", "3s", "--label", "one", "jobs", "-c", SERVICE]);
    env.wait_for_line("leaders");
    let second = env.spawn(&["elect", "--ttl", "3s", "--label", "two", "jobs", "-c", SERVICE]);
    until("the standby is queued", || env.holders_and_waiters("jobs") == (1, 1));

    let listener = env.spawn(&["elect", "--listen", "jobs"]);
    until("the first leader is printed", || listener.stdout().starts_with("one@"));

    first.signal("KILL");
    until("the standby is elected", || env.read("leaders").lines().count() == 2);
    until("the second leader is printed", || listener.stdout().contains("\ntwo@"));

    second.signal("TERM");
    assert_eq!(second.wait().status, 143);
    until("the vacancy is printed", || listener.stdout().ends_with("\nnobody\n"));
}

#[test]
fn elect_campaigns_again_after_revocation() {
    let env = TestEnv::new();
    let leader = env.spawn(&["elect", "jobs", "-c", SERVICE]);
    env.wait_for_line("leaders");

    assert_eq!(env.run(&["revoke", "jobs"]).status, 0);
    until("the leader is re-elected", || env.read("leaders").lines().count() == 2);

    leader.signal("TERM");
    let output = leader.wait();
    assert_eq!(output.status, 143);
    assert!(output.stderr.contains("leasehold: the lock on `jobs` was lost"), "{}", output.stderr);
}
