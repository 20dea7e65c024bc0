//! Runs the conformance suite on quorums, including one with a minority of its nodes down.

use leasehold::wrap::QuorumBackend;
use leasehold_memory::MemoryBackend;
use leasehold_testkit::suite::{Fixture, Running};

use crate::{node::Outage, support::manual_nodes};

struct OfThree;

impl Fixture for OfThree {
    type Backend = QuorumBackend;

    async fn start(&self) -> Running<QuorumBackend> {
        let (first, clock) = MemoryBackend::manual(7);
        let other = || MemoryBackend::with_runtime(leasehold::LockBackend::runtime(&first).clone());
        let quorum = QuorumBackend::new([first.clone(), other(), other()]).unwrap();
        Running::on_virtual_time(quorum, clock)
    }
}

/// Five nodes, of which two are down.
struct ThreeOfFive;

impl Fixture for ThreeOfFive {
    type Backend = QuorumBackend;

    async fn start(&self) -> Running<QuorumBackend> {
        let (nodes, clock) = manual_nodes(5, 7);
        nodes[1].fail(Outage::Paused);
        nodes[4].fail(Outage::Refusing);
        Running::on_virtual_time(QuorumBackend::new(nodes).unwrap(), clock)
    }
}

/// Two nodes, which must both grant a lease.
struct AllOfTwo;

impl Fixture for AllOfTwo {
    type Backend = QuorumBackend;

    async fn start(&self) -> Running<QuorumBackend> {
        let (nodes, clock) = manual_nodes(2, 7);
        Running::on_virtual_time(QuorumBackend::all(nodes).unwrap(), clock)
    }
}

leasehold_testkit::conformance! {
    mod of_three: OfThree,
    mod while_two_of_five_are_away: ThreeOfFive,
    mod all_of_two: AllOfTwo,
    without = [
        queue: "a quorum has no queue",
        shared: "a quorum has exclusive leases only",
        several_keys: "a quorum takes one key at a time",
        min_hold: "a quorum has no minimum hold",
        admin: "leases are revoked at the nodes",
        batch: "each lease is extended by itself",
        downgrade: "a quorum has exclusive leases only",
    ],
}
