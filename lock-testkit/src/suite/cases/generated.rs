//! Property tests, which compare random sequences of calls with a model. See `suite::sequence`.

use crate::suite::{
    sequence::{Mix, search},
    trial::Trial,
};

pub(crate) async fn g8_generated_calls_do_what_is_specified_and_nothing_else(trial: &Trial) {
    assert_sequences_pass(trial, Mix::Calls, 40).await;
}

/// During a call, its lease expires, another client acquires the key, or a waiter is dropped.
pub(crate) async fn g1_generated_interruptions_split_no_call(trial: &Trial) {
    assert_sequences_pass(trial, Mix::Interruptions, 36).await;
}

pub(crate) async fn g1_generated_restarts_leave_the_keys_as_they_were(trial: &Trial) {
    if trial.require_restart() {
        assert_sequences_pass(trial, Mix::Restarts, 16).await;
    }
}

/// Runs `sequences` sequences, or more if time is simulated.
async fn assert_sequences_pass(trial: &Trial, mix: Mix, sequences: u64) {
    let sequences =
        if trial.has_simulated_time() { (sequences * 3 / 2).max(48) } else { sequences };
    if let Err(mismatch) = search(trial, mix, sequences).await {
        panic!("{mismatch}");
    }
}
