//! Decides when a script is sent with `EVAL` instead of `EVALSHA`.
//!
//! A generation counter makes exactly one call upload it. The first `NOSCRIPT` error of a
//! generation makes the counter odd, and the next call sends the source and makes it even again.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The upload state of one script. It is normally called by its digest. After any number of
/// concurrent `NOSCRIPT` errors, only one call uploads it.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    /// Odd while an upload is needed.
    generation: AtomicU64,
    /// Whether the script has run, or a Cluster has rejected a call of it, since the last
    /// `NOSCRIPT` error for any script.
    pub(super) seems_cached: AtomicBool,
}

/// Whether one call uploads the script, and the generation in which it was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Upload {
    pub(super) sends_source: bool,
    generation: u64,
}

impl Uploads {
    pub(super) fn next_call(&self) -> Upload {
        match self.generation.try_update(Relaxed, Relaxed, |generation| {
            (generation % 2 == 1).then_some(generation + 1)
        }) {
            Ok(wanted) => Upload { sends_source: true, generation: wanted + 1 },
            Err(generation) => Upload { sends_source: false, generation },
        }
    }

    /// Records a `NOSCRIPT` error. It is ignored if the script was uploaded after that call.
    pub(super) fn record_noscript(&self, Upload { generation, .. }: Upload) {
        let _ignored_if_stale =
            self.generation.compare_exchange(generation, generation + 1, Relaxed, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_noscript_errors_cause_one_upload() {
        let uploads = Uploads::default();
        let first = [(); 3].map(|()| uploads.next_call());
        assert_eq!(first.map(|call| call.sends_source), [false; 3]);

        let retries = first.map(|rejected| {
            uploads.record_noscript(rejected);
            uploads.next_call()
        });
        assert_eq!(retries.map(|call| call.sends_source), [true, false, false]);

        uploads.record_noscript(retries[2]);
        assert!(uploads.next_call().sends_source, "a later NOSCRIPT needs another upload");
    }
}
