//! Decides when a script is sent with `EVAL` instead of `EVALSHA`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The upload state of one script. It is normally called by its digest. After any number of
/// concurrent `NOSCRIPT` errors, only one call uploads it.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    /// A generation counter, which is odd while an upload is needed.
    number: AtomicU64,
    /// Whether the script has run, or a Cluster has rejected a call of it, since the last
    /// `NOSCRIPT` error for any script.
    pub(super) seems_cached: AtomicBool,
}

/// Whether one call uploads the script, and the generation in which it was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Upload {
    pub(super) sends_source: bool,
    number: u64,
}

impl Uploads {
    pub(super) fn next_call(&self) -> Upload {
        match self
            .number
            .try_update(Relaxed, Relaxed, |number| (number % 2 == 1).then_some(number + 1))
        {
            Ok(wanted) => Upload { sends_source: true, number: wanted + 1 },
            Err(number) => Upload { sends_source: false, number },
        }
    }

    /// Records a `NOSCRIPT` error. It is ignored if the script was uploaded after that call.
    pub(super) fn record_noscript(&self, Upload { number, .. }: Upload) {
        let _ignored_if_stale = self.number.compare_exchange(number, number + 1, Relaxed, Relaxed);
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
