//! Checks that the simulation is deterministic, by running each seed twice and comparing traces.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    ops::Range,
};

use crate::{case::Case, transcript};

/// Which seeds to run.
#[derive(clap::Args)]
pub(crate) struct Seeds {
    /// How many seeds.
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    first: u64,
}

impl Seeds {
    pub(crate) const fn range(&self) -> Range<u64> {
        self.first..self.first.saturating_add(self.seeds)
    }
}

/// Returns whether both runs of each seed were the same. All processes of one build print the same
/// digest for the same seeds.
pub(crate) fn run(seeds: Range<u64>) -> bool {
    let mut digest = DefaultHasher::new();
    let mut differing = 0;

    for case in seeds.clone().map(Case::generate) {
        let first = transcript::lines(&case, &case.attempt(), true);
        let second = transcript::lines(&case, &case.attempt(), true);
        first.hash(&mut digest);

        if first != second {
            differing += 1;
            let common = first.iter().zip(&second).take_while(|(one, other)| one == other).count();
            println!("seed {} ({:?}) has two traces:", case.seed, case.deployment.setup);
            for run in [&first, &second] {
                println!("  {}", run.get(common).map_or("the end of the run", |line| &line.text));
            }
        }
    }

    let count = seeds.end - seeds.start;
    let digest = digest.finish();
    println!("{differing} of {count} seeds have two traces; the digest is {digest:016x}");
    differing == 0
}
