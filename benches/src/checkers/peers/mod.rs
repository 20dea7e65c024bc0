//! Other checkers on the same histories, each in its own process, which has three seconds.

#[cfg(feature = "peers")]
mod porcupine;
#[cfg(feature = "peers")]
pub(crate) mod run;

use leasehold_testkit::{
    check::linear::Recorded,
    model::{KvOp, KvRet},
};

use super::histories::{Corrupted, RegisterShape};
use crate::{Outcome, report::Report};

const PEERS: [&str; 2] = ["todc-utils", "stateright"];

/// A row for each of the others: how many times as long it takes.
#[cfg(feature = "peers")]
pub(super) fn compare(
    report: &mut Report,
    name: &str,
    shape: RegisterShape,
    corrupted: Corrupted,
    ours_ms: f64,
) -> Outcome<()> {
    for peer in PEERS {
        let theirs_ms = run::measure(peer, shape, corrupted)?;
        row(report, format!("{name}, {peer} / ours"), theirs_ms, ours_ms);
    }
    Ok(())
}

/// How many times as long one takes; nothing if it did not end in time.
#[cfg(feature = "peers")]
fn row(report: &mut Report, name: String, theirs_ms: Option<f64>, ours_ms: f64) {
    use crate::report::Target;

    match theirs_ms {
        Some(theirs_ms) => {
            report.judged(name, theirs_ms / ours_ms, "times", Target::AtLeast(1.0));
        }
        None => report.absent(name, &format!("over {} s", run::PATIENCE.as_secs())),
    }
}

/// A row for the other checker of maps: how many times as long it takes.
#[cfg(feature = "peers")]
pub(super) fn compare_map(
    report: &mut Report,
    name: &str,
    history: &[Recorded<KvOp, KvRet>],
    corrupted: Corrupted,
    ours_ms: f64,
) {
    let name = format!("{name}, Porcupine / ours");
    match porcupine::measure(history, corrupted) {
        Ok(theirs_ms) => row(report, name, theirs_ms, ours_ms),
        Err(error) => report.absent(name, &error.to_string()),
    }
}

/// A row for the other checker of maps, without a figure.
#[cfg(not(feature = "peers"))]
pub(super) fn compare_map(
    report: &mut Report,
    name: &str,
    _history: &[Recorded<KvOp, KvRet>],
    _corrupted: Corrupted,
    _ours_ms: f64,
) {
    report.absent(format!("{name}, Porcupine / ours"), "feature `peers`");
}

/// A row for each of the others, without a figure.
#[cfg(not(feature = "peers"))]
#[expect(clippy::unnecessary_wraps, reason = "with the others it can fail")]
pub(super) fn compare(
    report: &mut Report,
    name: &str,
    _shape: RegisterShape,
    _corrupted: Corrupted,
    _ours_ms: f64,
) -> Outcome<()> {
    for peer in PEERS {
        report.absent(format!("{name}, {peer} / ours"), "feature `peers`");
    }
    Ok(())
}
