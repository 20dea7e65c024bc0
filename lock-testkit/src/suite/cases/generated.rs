//! Generated sequences of every call that the backend has.

use crate::suite::{sequence, trial::Trial};

pub(crate) async fn g8_generated_calls_do_what_is_specified_and_nothing_else(trial: &Trial) {
    let sequences = if trial.is_virtual() { 60 } else { 40 };
    if let Err(mismatch) = sequence::search(trial, sequences).await {
        panic!("{mismatch}");
    }
}
