//! Tests of what a fenced store promises.

use leasehold::{
    ErrorKind, FencingToken, LeaseId, Result,
    fenced::{Fence, FencedAccess, FencedStore, StaleFence},
    runtime::OsEntropy,
};

/// Puts a [`FencedStore`] to the test, and panics where it breaks a promise. It only uses names
/// that nobody else has, so other users of the store are not disturbed.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// use leasehold_memory::FencedMemory;
/// use leasehold_testkit::suite::check_fenced_store;
///
/// check_fenced_store(&FencedMemory::new()).await;
/// # }
/// ```
///
/// # Panics
/// If the store breaks a promise, or fails.
pub async fn check_fenced_store(store: &(impl FencedStore + ?Sized)) {
    let run = LeaseId::random(&OsEntropy).expose_hex();
    let value = |name: &str| Value { store, name: format!("{run}:{name}") };
    a_read_alone_raises_the_fence(value("read")).await;
    an_equal_token_passes_only_from_its_owner(value("equal")).await;
    a_removed_value_keeps_its_fence(value("removed")).await;
    readers_refuse_a_writer_and_not_each_other(value("readers")).await;
    names_do_not_share_a_fence(value("one"), value("other")).await;
    a_bad_name_is_refused(store).await;
}

/// A value of the store.
struct Value<'a, S: ?Sized> {
    store: &'a S,
    name: String,
}

/// The outcome of an access that did not fail.
type Access<T> = std::result::Result<T, StaleFence>;

#[track_caller]
fn expect_ok<T>(access: Result<FencedAccess<T>>) -> Access<T> {
    match access.unwrap_or_else(|error| panic!("the store failed: {error}")) {
        FencedAccess::Done(value) => Ok(value),
        FencedAccess::Stale(stale) => Err(stale),
    }
}

impl<S: FencedStore + ?Sized> Value<'_, S> {
    async fn read(&self, fence: Fence) -> Access<Option<Vec<u8>>> {
        expect_ok(self.store.read(&self.name, fence).await)
    }

    async fn write(&self, fence: Fence, value: &[u8]) -> Access<()> {
        expect_ok(self.store.write(&self.name, fence, value).await)
    }

    async fn remove(&self, fence: Fence) -> Access<()> {
        expect_ok(self.store.remove(&self.name, fence).await)
    }
}

fn writer(token: u64, owner: u8) -> Fence {
    let Some(token) = FencingToken::new(token) else { panic!("{token} is no token") };
    Fence { token, owner: LeaseId::from_bytes([owner; 16]), shared: false }
}

fn reader(token: u64, owner: u8) -> Fence {
    Fence { shared: true, ..writer(token, owner) }
}

fn stale(shown: Fence, newest: Fence) -> StaleFence {
    StaleFence { shown: shown.token, newest: newest.token }
}

/// Otherwise a paused holder could write between the read and the write of the next holder, and its
/// update would be lost.
async fn a_read_alone_raises_the_fence(value: Value<'_, impl FencedStore + ?Sized>) {
    let (first, next) = (writer(1, 1), writer(2, 2));
    assert_eq!(value.read(first).await, Ok(None));
    assert_eq!(value.write(first, b"old\0\xff").await, Ok(()));
    let seen = Ok(Some(b"old\0\xff".to_vec()));
    assert_eq!(value.read(next).await, seen);
    assert_eq!(value.write(first, b"late").await, Err(stale(first, next)));
    assert_eq!(value.remove(first).await, Err(stale(first, next)));
    assert_eq!(value.read(first).await, Err(stale(first, next)));
    assert_eq!(value.read(next).await, seen);
}

async fn an_equal_token_passes_only_from_its_owner(value: Value<'_, impl FencedStore + ?Sized>) {
    let (mine, twin) = (writer(5, 1), writer(5, 2));
    assert_eq!(value.read(mine).await, Ok(None));
    assert_eq!(value.write(twin, b"twin").await, Err(stale(twin, mine)));
    assert_eq!(value.write(mine, b"mine").await, Ok(()));
}

async fn a_removed_value_keeps_its_fence(value: Value<'_, impl FencedStore + ?Sized>) {
    let (last, late) = (writer(5, 1), writer(4, 1));
    assert_eq!(value.write(late, b"x").await, Ok(()));
    assert_eq!(value.remove(last).await, Ok(()));
    assert_eq!(value.write(late, b"late").await, Err(stale(late, last)));
    assert_eq!(value.read(last).await, Ok(None));
}

async fn readers_refuse_a_writer_and_not_each_other(value: Value<'_, impl FencedStore + ?Sized>) {
    let (before, first, second) = (writer(1, 1), reader(2, 2), reader(3, 3));
    assert_eq!(value.write(before, b"x").await, Ok(()));
    for reader in [second, first, second] {
        assert_eq!(value.read(reader).await, Ok(Some(b"x".to_vec())));
    }
    assert_eq!(value.write(before, b"late").await, Err(stale(before, second)));
    let written = value.store.write(&value.name, second, b"y").await.map_err(|error| error.kind());
    assert_eq!(written, Err(ErrorKind::Invalid), "others may hold the key beside a reader");
    let after = writer(4, 4);
    assert_eq!(value.write(after, b"y").await, Ok(()));
    assert_eq!(value.read(second).await, Err(stale(second, after)));
}

async fn names_do_not_share_a_fence<S: FencedStore + ?Sized>(
    one: Value<'_, S>,
    other: Value<'_, S>,
) {
    assert_eq!(one.write(writer(9, 1), b"x").await, Ok(()));
    assert_eq!(other.read(writer(1, 2)).await, Ok(None));
}

async fn a_bad_name_is_refused(store: &(impl FencedStore + ?Sized)) {
    for name in ["", &"x".repeat(513)] {
        let read = store.read(name, writer(1, 1)).await.map_err(|error| error.kind());
        assert_eq!(read, Err(ErrorKind::Invalid), "a name of {} bytes", name.len());
    }
}
