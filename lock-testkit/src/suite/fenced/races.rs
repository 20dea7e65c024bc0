//! Checks that a store's accesses are atomic, by running one access in the middle of another.

use std::{future::poll_fn, pin::pin, task::Poll, time::Duration};

use futures::future::{self, Either};
use leasehold::{
    Result, Runtime,
    fenced::{Fence, FencedAccess, FencedStore},
};

use super::{Value, reader, stale, writer};

/// A store that polls in a loop can suspend any number of times.
const MAX_SUSPENSIONS: u32 = 32;

/// How often two calls begin together. Their order on a real server differs from time to time.
const JOINT_STARTS: u32 = 4;

/// The time that an access gets to overtake a suspended one is this, plus a multiple of the time
/// that the store took for a write.
const MIN_PATIENCE: Duration = Duration::from_millis(20);
const WRITES_OF_PATIENCE: u32 = 4;

const RULE: &str = "the store must check the fence and access the value in one atomic step";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Read,
    SharedRead,
    Write,
    Remove,
}

#[derive(Clone, Copy, Debug)]
enum Holder {
    Old,
    New,
}

/// One call by a holder that has lost its lease, and one by its successor.
#[derive(Clone, Copy, Debug)]
struct Race {
    old: Call,
    new: Call,
    /// Whose call begins first.
    first: Holder,
    overlap: Overlap,
}

/// When the second call begins.
#[derive(Clone, Copy, Debug)]
enum Overlap {
    /// While the first is held at this suspension point, from 1.
    SuspendedAt(u32),
    /// Right after the first poll of the first. A call that runs in another task can't be held.
    Together,
}

pub(super) async fn accesses_are_atomic<'a, S: FencedStore + ?Sized>(
    value: impl Fn(&str) -> Value<'a, S> + Send,
) {
    for old in [Call::Write, Call::Remove, Call::Read] {
        for new in [Call::Read, Call::SharedRead, Call::Write, Call::Remove] {
            for first in [Holder::Old, Holder::New] {
                let name = format!("race:{old:?}:{new:?}:{first:?}");

                for at in 1..=MAX_SUSPENSIONS {
                    let race = Race { old, new, first, overlap: Overlap::SuspendedAt(at) };
                    if !race.run(value(&format!("{name}:{at}"))).await {
                        break;
                    }
                }

                for round in 1..=JOINT_STARTS {
                    let race = Race { old, new, first, overlap: Overlap::Together };
                    race.run(value(&format!("{name}:together:{round}"))).await;
                }
            }
        }
    }
}

impl Race {
    /// Returns whether the call reached the suspension point, and so may have a later one.
    async fn run(self, value: Value<'_, impl FencedStore + ?Sized>) -> bool {
        let old_fence = writer(1, 1);
        let new_fence = if self.new == Call::SharedRead { reader(2, 2) } else { writer(2, 2) };

        // The caller's runtime may have no timers, or a clock that does not move.
        let real_time = Runtime::background();
        let start = real_time.now();
        assert_eq!(value.write(old_fence, b"initial").await, Ok(()));
        let patience = MIN_PATIENCE + real_time.now().since(start) * WRITES_OF_PATIENCE;
        let timeout = async { real_time.sleep(patience).await };

        let old = self.old.make(&value, old_fence, b"old");
        let new = self.new.make(&value, new_fence, b"new");
        let outcomes = match self.first {
            Holder::Old => self.overlap.run(old, new, timeout).await,
            Holder::New => self.overlap.run(new, old, timeout).await.map(|(new, old)| (old, new)),
        };
        let Some((old_outcome, new_outcome)) = outcomes else { return false };

        // A store may fail a call that conflicts with another, as a serializable transaction does.
        // Whatever became of the old call, it must have no effect after the new one.
        if let Ok(access) = new_outcome {
            let FencedAccess::Done(known) = access else {
                panic!("the newest fence was rejected: {self:?}")
            };

            let late = value.write(old_fence, b"late").await;
            assert_eq!(late, Err(stale(old_fence, new_fence)), "{RULE}: {self:?}");
            assert_eq!(value.read(new_fence).await, Ok(known), "{RULE}: {self:?}");
        }

        // An old change that was accepted came before the new call, and a read must not undo it.
        if let Ok(FencedAccess::Done(changed)) = old_outcome
            && matches!(self.old, Call::Write | Call::Remove)
            && matches!(self.new, Call::Read | Call::SharedRead)
        {
            assert_eq!(value.read(new_fence).await, Ok(changed), "{RULE}: {self:?}");
        }
        true
    }
}

impl Overlap {
    /// Returns `None` if `first` completes before its suspension point.
    async fn run<A: Future, B: Future>(
        self,
        first: A,
        second: B,
        timeout: impl Future<Output = ()>,
    ) -> Option<(A::Output, B::Output)> {
        match self {
            Self::SuspendedAt(nth) => interleave(first, nth, second, timeout).await,
            Self::Together => Some(future::join(first, second).await),
        }
    }
}

impl Call {
    /// Returns the value that the store has after this call, as far as the caller knows.
    async fn make(
        self,
        Value { store, name }: &Value<'_, impl FencedStore + ?Sized>,
        fence: Fence,
        bytes: &[u8],
    ) -> Result<FencedAccess<Option<Vec<u8>>>> {
        let (access, known) = match self {
            Self::Read | Self::SharedRead => return store.read(name, fence).await,
            Self::Write => (store.write(name, fence, bytes).await?, Some(bytes.to_vec())),
            Self::Remove => (store.remove(name, fence).await?, None),
        };

        Ok(match access {
            FencedAccess::Done(()) => FencedAccess::Done(known),
            FencedAccess::Stale(stale) => FencedAccess::Stale(stale),
        })
    }
}

/// Runs `first` up to its `nth` suspension point, then `second`, and then the rest of `first`.
/// Returns `None` if `first` completes before that point.
///
/// `second` may be waiting for a lock that `first` holds, so both continue after `timeout`.
async fn interleave<A: Future, B: Future>(
    first: A,
    nth: u32,
    second: B,
    timeout: impl Future<Output = ()>,
) -> Option<(A::Output, B::Output)> {
    let mut first = pin!(first);

    // `first` stops only when it is woken, so a server has executed the request that it waited for.
    let mut polls = 0..nth;
    let is_suspended = poll_fn(|context| match polls.next() {
        Some(_) => first.as_mut().poll(context).map(|_| false),
        None => Poll::Ready(true),
    });
    if !is_suspended.await {
        return None;
    }

    Some(match future::select(pin!(second), pin!(timeout)).await {
        Either::Left((second, _)) => (first.await, second),
        Either::Right(((), second)) => future::join(first, second).await,
    })
}
