//! Runs futures concurrently, with little generated code.

use futures::future::{BoxFuture, MaybeDone};

/// Like [`futures::future::join_all`], which instantiates over a hundred functions for each type of
/// future, in every user's first build. This instantiates them once, but allocates for each future,
/// so it is not for acquiring, renewing or releasing a single lock.
pub fn join_all<'a, T: Send + 'a>(
    futures: impl IntoIterator<Item: Future<Output = T> + Send + 'a>,
) -> BoxFuture<'a, Vec<T>> {
    let mut slots = Vec::<MaybeDone<BoxFuture<'a, T>>>::new();
    for future in futures {
        slots.push(MaybeDone::Future(Box::pin(future)));
    }
    Box::pin(join_slots(slots))
}

async fn join_slots<T: Send>(mut slots: Vec<MaybeDone<BoxFuture<'_, T>>>) -> Vec<T> {
    let mut untyped = Vec::<&mut (dyn Future<Output = ()> + Send + Unpin)>::new();
    for slot in &mut slots {
        untyped.push(slot);
    }
    futures::future::join_all(untyped).await;

    let mut outputs = Vec::with_capacity(slots.len());
    for slot in slots {
        if let MaybeDone::Done(output) = slot {
            outputs.push(output);
        }
    }
    outputs
}
