//! Makes values of a proptest strategy from seeds, and shrinks them.

use proptest::{
    strategy::{Strategy, ValueTree},
    test_runner::{Config, RngAlgorithm, TestRng, TestRunner},
};

/// The value that `strategy` makes from `seed`, as a tree that can be simplified. `None` if a
/// filter of the strategy rejects too many values.
pub fn tree<S: Strategy>(strategy: &S, seed: u64) -> Option<S::Tree> {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);

    // These limits affect how a flat map shrinks, so use proptest's defaults instead of the
    // `PROPTEST_*` variables. Only a filter may need a higher limit to generate anything.
    let from_env = Config::default();
    let config = Config {
        cases: 256,
        max_flat_map_regens: 1_000_000,
        max_local_rejects: from_env.max_local_rejects.max(65_536),
        failure_persistence: None,
        ..from_env
    };
    strategy.new_tree(&mut TestRunner::new_with_rng(config, rng)).ok()
}

/// Shrinks the value of a tree: simplifies it while it `fails`, and complicates it when it no
/// longer does. Stops when `fails` returns `None`.
pub fn simplify<T: ValueTree>(mut tree: T, mut fails: impl FnMut(T::Value) -> Option<bool>) {
    let mut more = tree.simplify();
    while more && let Some(fails) = fails(tree.current()) {
        more = if fails { tree.simplify() } else { tree.complicate() };
    }
}
