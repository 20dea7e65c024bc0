//! A command that runs on one host of several.

use crate::support::{Place, until};

const WORK: &str = "echo $$ >> leaders; exec sleep 60";

#[test]
fn when_a_leader_is_gone_the_next_host_leads() {
    let place = Place::new();
    let first = place.start(&["elect", "--ttl", "3s", "--label", "one", "jobs", "-c", WORK]);
    place.line("leaders");
    let second = place.start(&["elect", "--ttl", "3s", "--label", "two", "jobs", "-c", WORK]);
    until("the second stands", || place.in_use("jobs") == (1, 1));
    let watching = place.start(&["elect", "--listen", "jobs"]);
    until("the first is seen", || watching.out().starts_with("one@"));
    first.signal("KILL");
    until("the second leads", || place.read("leaders").lines().count() == 2);
    until("the second is seen", || watching.out().contains("\ntwo@"));
    second.signal("TERM");
    assert_eq!(second.ended().status, 143);
    until("nobody is seen", || watching.out().ends_with("\nnobody\n"));
}

#[test]
fn a_leader_that_lost_stands_again() {
    let place = Place::new();
    let leader = place.start(&["elect", "jobs", "-c", WORK]);
    place.line("leaders");
    assert_eq!(place.run(&["revoke", "jobs"]).status, 0);
    until("it leads again", || place.read("leaders").lines().count() == 2);
    leader.signal("TERM");
    let ended = leader.ended();
    assert_eq!(ended.status, 143);
    assert!(ended.err.contains("leasehold: the lock on `jobs` was lost"), "{}", ended.err);
}
