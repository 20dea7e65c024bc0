//! Decides when a script is sent with `EVAL` instead of `EVALSHA`.
//!
//! A script is normally called by its digest. If the server lacks it, all calls in flight fail with
//! `NOSCRIPT`, but only one of their retries should upload the source. So each call notes how many
//! uploads have preceded it, and its error is ignored if there has been another one since.
//!
//! The send queue also asks whether a script [seems cached](Uploads::seems_cached). If not, it lets
//! nothing follow a release until the response, since a resent release would arrive out of order.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The upload state of one script on one connection.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    /// A [`State`], packed so that calls need no mutex.
    state: AtomicU64,
    seems_cached: AtomicBool,
}

#[derive(Clone, Copy)]
struct State {
    upload_count: u64,
    needs_upload: bool,
}

impl State {
    fn pack(self) -> u64 {
        (self.upload_count << 1) | u64::from(self.needs_upload)
    }

    const fn unpack(bits: u64) -> Self {
        Self { upload_count: bits >> 1, needs_upload: bits & 1 == 1 }
    }
}

/// The decision for one call of the script.
#[derive(Clone, Copy, Debug)]
pub(super) struct UploadDecision {
    pub(super) sends_source: bool,
    /// The number of uploads up to and including this call.
    upload_count: u64,
}

impl Uploads {
    /// A guess whether the server has the script. It does not affect the uploads.
    pub(super) fn seems_cached(&self) -> bool {
        self.seems_cached.load(Relaxed)
    }

    pub(super) fn assume_cached(&self) {
        self.seems_cached.store(true, Relaxed);
    }

    pub(super) fn assume_missing(&self) {
        self.seems_cached.store(false, Relaxed);
    }

    /// Decides whether the next call uploads the script, and counts that upload.
    pub(super) fn begin_call(&self) -> UploadDecision {
        let claim_upload = |bits| {
            let State { upload_count, needs_upload } = State::unpack(bits);
            needs_upload
                .then_some(State { upload_count: upload_count + 1, needs_upload: false }.pack())
        };
        let (Ok(bits_before) | Err(bits_before)) =
            self.state.try_update(Relaxed, Relaxed, claim_upload);

        let before = State::unpack(bits_before);
        let sends_source = before.needs_upload;
        UploadDecision { sends_source, upload_count: before.upload_count + u64::from(sends_source) }
    }

    /// Records a `NOSCRIPT` error. It is ignored if the script was uploaded after that call.
    pub(super) fn record_noscript(&self, call: UploadDecision) {
        let at_call = State { upload_count: call.upload_count, needs_upload: false };
        let missing = State { needs_upload: true, ..at_call };
        let _ignored_if_stale =
            self.state.compare_exchange(at_call.pack(), missing.pack(), Relaxed, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_noscript_errors_cause_one_upload() {
        let uploads = Uploads::default();
        let calls = [uploads.begin_call(), uploads.begin_call(), uploads.begin_call()];
        assert_eq!(calls.map(|call| call.sends_source), [false; 3]);

        let retries = calls.map(|rejected| {
            uploads.record_noscript(rejected);
            uploads.begin_call()
        });
        assert_eq!(retries.map(|call| call.sends_source), [true, false, false]);

        uploads.record_noscript(retries[2]);
        assert!(uploads.begin_call().sends_source, "a later NOSCRIPT needs another upload");
    }
}
