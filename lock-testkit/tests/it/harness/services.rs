//! Tests the three example services: each broken variant fails, and each correct one passes.

use leasehold_testkit::harness::Subject;

use super::simulate::{harness, inventory::Inventory, payment::Paying, store::Deposits};
use crate::searches::seeds;

/// Asserts that each of ten hunts finds the `expected` failure within `max_plans`.
fn assert_found<S: Subject>(subject: S, max_plans: u64, expected: &str) {
    let harness = harness(subject);
    for first in (0..10).map(|hunt| hunt * 1_000_000) {
        let result = harness.hunt(first, max_plans);
        let failure = result.failure.unwrap_or_else(|| panic!("not found from seed {first} on"));
        assert!(failure.sentence().contains(expected), "{failure}");
    }
}

#[test]
fn an_inventory_without_fences_oversells() {
    assert_found(Inventory { fenced: false }, 200, "oversold");
}

#[test]
fn an_inventory_with_fences_never_oversells() {
    harness(Inventory { fenced: true }).check(1_000);
}

#[test]
fn a_payment_without_an_idempotency_key_charges_twice() {
    assert_found(Paying { idempotent: false }, 200, "was charged twice");
}

#[test]
fn a_payment_with_an_idempotency_key_charges_once() {
    harness(Paying { idempotent: true }).check(seeds(200).end);
}

#[test]
fn a_store_that_fences_only_writes_loses_updates() {
    assert_found(Deposits { fence_reads: false }, 200, "no order explains");
}

#[test]
fn a_store_that_fences_reads_and_writes_loses_nothing() {
    harness(Deposits { fence_reads: true }).check(seeds(200).end);
}
