//! Callers that do not read the answer to their acquire.

use futures::{FutureExt as _, future::BoxFuture};
use leasehold_redis::PlainRedis;

use super::*;

pub(super) type Trying<'a> = BoxFuture<'a, leasehold::Result<TryAcquire>>;

pub(super) fn both_kinds(config: RedisConfig) -> [Box<dyn LockBackend>; 2] {
    let plain = block_on(PlainRedis::connect(config.clone())).unwrap();
    [Box::new(block_on(config.connect()).unwrap()), Box::new(plain)]
}

/// Returns when the server has granted it, with the answer still unread. An earlier grant with a
/// ttl that is 10 s shorter does not pass for this one.
pub(super) fn blocked<'a>(backend: &'a dyn LockBackend, request: &'a AcquireRequest) -> Trying<'a> {
    let (mut trying, most_of_it) = (backend.try_acquire(request), request.ttl().get() - SECOND * 9);
    until("the server has granted it", || {
        assert!((&mut trying).now_or_never().is_none());
        let state = block_on(backend.inspect(request.key())).unwrap();
        state.leases.iter().any(|it| it.remaining > most_of_it)
    });
    trying
}

/// The callers that are still blocked go on, and get no lease.
pub(super) fn none_is_granted(blocked: [Option<Trying<'_>>; 2]) {
    for trying in blocked.into_iter().flatten() {
        assert!(!matches!(block_on(trying), Ok(TryAcquire::Granted(_))));
    }
}

/// What a caller does that has not read its answer.
#[derive(Clone, Copy)]
pub(super) enum Caller {
    IsBlocked,
    GivesUp,
    /// It asks again under the same id, and is blocked then.
    Repeats,
}

impl Caller {
    /// `again`: the same request with a ttl that is 10 s longer.
    pub(super) fn asks<'a>(
        self,
        backend: &'a dyn LockBackend,
        request: &'a AcquireRequest,
        again: &'a AcquireRequest,
    ) -> Option<Trying<'a>> {
        let trying = blocked(backend, request);
        match self {
            Self::IsBlocked => Some(trying),
            Self::GivesUp => {
                drop(trying);
                block_on(backend.release(request.key(), request.id())).unwrap();
                None
            }
            Self::Repeats => {
                drop(trying);
                Some(blocked(backend, again))
            }
        }
    }
}
