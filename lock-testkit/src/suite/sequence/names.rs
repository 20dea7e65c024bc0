//! Key names that a backend could confuse with each other, or mistake for patterns.

use super::step::{KEY_COUNT, Rng};

/// Returns names that differ only in the character between `before` and `after`. It is any
/// printable ASCII character, one of several others, or absent.
pub(in crate::suite) fn similar_names(before: &str, after: &str) -> Vec<String> {
    let non_ascii =
        ['é', 'É', 'ß', 'ı', '\u{a0}', '\u{301}', '\u{200b}', '\u{fffd}', '日', '🔒', '🔑'];
    let variants =
        (' '..='~').chain(non_ascii).map(|character| format!("{before}{character}{after}"));
    variants.chain([format!("{before}{after}")]).collect()
}

/// Chooses the key names of the sequence with this seed.
pub(super) fn key_names(seed: u64) -> [String; KEY_COUNT] {
    let long = "x".repeat(300);
    let presets = [
        ["a", "b", "c"],
        ["job", "job:1", "job:1:q"],
        ["order 1", "order 10", "order 1 "],
        ["key", "KEY", "kéy"],
        ["a_", "ab", "a%"],
        ["a*", "a?", "a[*]"],
        ["1", "01", "1.0"],
        ["a/b", "a\\b", "a'b\",|"],
        ["{a}", "{a}b", "{}a"],
        [&format!("{long}é"), &format!("{long}e\u{301}"), &long],
    ];

    let mut rng = Rng::new(seed);
    let mut names = rng.choose(presets).map(str::to_owned);
    if rng.one_in(3) {
        let mut similar = similar_names("a", rng.choose(["", "b"]));
        names = names.map(|_| similar.swap_remove(rng.below(similar.len())));
    }

    names.rotate_left(rng.below(KEY_COUNT));
    names
}
