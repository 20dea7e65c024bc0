//! A lease id identifies one acquisition. Once it is released, it must not be granted again.

use leasehold::ErrorKind;

use crate::suite::trial::Trial;

pub(crate) async fn g5_an_id_given_up_is_not_granted_by_waiting(trial: &Trial) {
    let request = trial.request(&trial.key("a"), trial.long_ttl());
    trial.release_id(request.key(), request.id()).await;

    let waiting = trial.spawn_acquire(&request);
    let error = match trial.expect_finished(waiting).await {
        Err(error) => error,
        Ok(outcome) => panic!("expected an error for a released id, got {outcome:?}"),
    };

    assert_eq!(error.kind(), ErrorKind::IdReused);
    trial.assert_free(request.key()).await;
}
