//! Sources of randomness.

use std::fmt::Debug;

use rand::{Rng, SeedableRng, rngs::StdRng};

use crate::mutex::Mutex;

/// A source of random bytes.
pub trait Entropy: Debug + Send + Sync + 'static {
    /// Fills `bytes` with random data.
    fn fill(&self, bytes: &mut [u8]);
}

impl dyn Entropy {
    /// Returns a random number in the range `[0, 1)`.
    #[must_use]
    pub fn unit(&self) -> f64 {
        let mut bytes = [0; 4];
        self.fill(&mut bytes);
        f64::from(u32::from_le_bytes(bytes)) / (f64::from(u32::MAX) + 1.0)
    }
}

/// A deterministic entropy source. The same seed always produces the same sequence of bytes.
#[derive(Debug)]
pub struct SeededEntropy(Mutex<StdRng>);

impl SeededEntropy {
    /// Creates a source with the given seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Mutex::new(StdRng::seed_from_u64(seed)))
    }

    /// Creates a source seeded from `other`, which is equally random but faster.
    ///
    /// A fork or a memory snapshot copies its state, so the copies generate the same lease IDs.
    #[must_use]
    pub fn drawn_from(other: &dyn Entropy) -> Self {
        let mut seed = [0; 32];
        other.fill(&mut seed);
        Self(Mutex::new(StdRng::from_seed(seed)))
    }
}

impl Entropy for SeededEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.lock().fill_bytes(bytes);
    }
}
