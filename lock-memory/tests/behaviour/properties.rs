//! Checks random sequences of operations against the oracle.

use std::time::Duration;

use proptest::prelude::*;

use crate::{
    oracle::{IDS, Step, Verb, assert_guarantees},
    support::secs,
};

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let delay = prop_oneof![
        Just(Duration::from_nanos(1)),
        Just(Duration::from_micros(1)),
        (1_u64..8).prop_map(secs),
    ];
    let timeout = prop_oneof![Just(Duration::ZERO), (1_u64..30).prop_map(secs)];

    let verb = prop_oneof![
        4 => Just(Verb::Try),
        6 => timeout.prop_map(Verb::Wait),
        2 => (1_u64..20).prop_map(Verb::Extend),
        2 => Just(Verb::Downgrade),
        4 => Just(Verb::Release),
        1 => Just(Verb::Leave),
        1 => Just(Verb::Revoke),
        2 => Just(Verb::RevokeLease),
        1 => Just(Verb::Tick),
    ];

    let step = prop_oneof![
        2 => delay.prop_map(Step::Pass),
        1 => Just(Step::ToNextWake),
        8 => (0..IDS, verb).prop_map(|(number, verb)| Step::Do(number, verb)),
    ];
    prop::collection::vec(step, 1..80)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn random_operations_preserve_all_guarantees(steps in steps()) {
        assert_guarantees(steps);
    }
}
