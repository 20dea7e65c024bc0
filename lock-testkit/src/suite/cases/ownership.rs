//! Ownership (G4): only a lease's own id can release it. The test vectors have further cases.

use leasehold::{LeaseId, Release};

use crate::suite::trial::Trial;

pub(crate) async fn g4_an_id_must_match_in_every_byte(trial: &Trial) {
    let lease = trial.expect_lock(&trial.key("a")).await;

    for index in 0..16 {
        let mut bytes = lease.id.expose_bytes();
        bytes[index] ^= 1;
        let similar_id = LeaseId::from_bytes(bytes);
        assert_eq!(trial.release_id(&lease.key, similar_id).await, Release::NotHeld);
    }

    // These ids could act as wildcards or break the backend's quoting.
    for bytes in [[0; 16], [0xff; 16], *b"\0\r\n {}[]*?\\\":;'%"] {
        let special_id = LeaseId::from_bytes(bytes);
        assert_eq!(trial.release_id(&lease.key, special_id).await, Release::NotHeld);
    }

    trial.assert_taken(&lease.key).await;
}
