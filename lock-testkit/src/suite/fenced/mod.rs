//! Conformance checks for implementations of `FencedStore`.

mod races;

use leasehold::{
    ErrorKind, FencingToken, LeaseId, Result,
    fenced::{Fence, FencedAccess, FencedStore, StaleFence},
    runtime::OsEntropy,
};

/// A token as large as those of a real server, which derives them from the time in microseconds.
const REALISTIC_TOKEN: u64 = 1_700_000_000_000_001;

/// Checks that a [`FencedStore`] stores values, and rejects stale fences and writes by readers.
///
/// The check uses random names, so the store may contain other data. Its tokens have up to 16
/// digits, like those of a real server. A store may reject a large token with an error, but must
/// not return a wrong result for it.
///
/// To test atomicity, the check suspends a call at each of its first 32 suspension points in turn,
/// and meanwhile makes a call with another fence. It also starts both calls together, for a store
/// that runs them in other tasks. The store may make a call wait, or fail either one with an error.
/// Two steps with no suspension between them, such as two calls to a blocking driver, count as one.
///
/// The check waits for a blocked call in real time. On tokio's paused clock, a timeout around the
/// check can therefore expire at once.
///
/// # Examples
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
///
/// Panics if the store returns a wrong result or an unexpected error.
pub async fn check_fenced_store(store: &(impl FencedStore + ?Sized)) {
    let run = LeaseId::random(&OsEntropy).expose_hex();
    let value = |name: &str| Value { store, name: format!("{run}:{name}") };

    a_read_alone_raises_the_fence(value("read")).await;
    an_equal_token_passes_only_from_its_owner(value("equal")).await;
    a_removed_value_keeps_its_fence(value("removed")).await;
    readers_fence_out_a_writer_but_not_each_other(value("readers")).await;
    names_do_not_share_a_fence(value("one"), value("other")).await;
    an_invalid_name_is_rejected(store).await;
    a_write_replaces_the_value(value("replaced")).await;
    a_reader_cannot_remove(value("kept")).await;
    tokens_are_compared_as_64_bit_numbers(value).await;
    races::accesses_are_atomic(value).await;
}

/// One named value in the store. Its methods panic if the store returns an error.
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
    let first = writer(1, 1);
    let next = writer(2, 2);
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
    let mine = writer(5, 1);
    let twin = writer(5, 2);

    assert_eq!(value.read(mine).await, Ok(None));
    assert_eq!(value.write(twin, b"twin").await, Err(stale(twin, mine)));
    assert_eq!(value.write(mine, b"mine").await, Ok(()));
}

async fn a_removed_value_keeps_its_fence(value: Value<'_, impl FencedStore + ?Sized>) {
    let last = writer(5, 1);
    let late = writer(4, 1);
    assert_eq!(value.write(late, b"x").await, Ok(()));
    assert_eq!(value.remove(last).await, Ok(()));

    assert_eq!(value.write(late, b"late").await, Err(stale(late, last)));
    assert_eq!(value.read(last).await, Ok(None));
}

async fn readers_fence_out_a_writer_but_not_each_other(
    value: Value<'_, impl FencedStore + ?Sized>,
) {
    let old_writer = writer(1, 1);
    let first = reader(2, 2);
    let second = reader(3, 3);
    assert_eq!(value.write(old_writer, b"x").await, Ok(()));

    for reader in [second, first, second] {
        assert_eq!(value.read(reader).await, Ok(Some(b"x".to_vec())));
    }
    assert_eq!(value.write(old_writer, b"late").await, Err(stale(old_writer, second)));

    let written = value.store.write(&value.name, second, b"y").await.map_err(|error| error.kind());
    assert_eq!(written, Err(ErrorKind::Invalid), "others may hold the key beside a reader");

    let new_writer = writer(4, 4);
    assert_eq!(value.write(new_writer, b"y").await, Ok(()));
    assert_eq!(value.read(second).await, Err(stale(second, new_writer)));
}

async fn names_do_not_share_a_fence<S: FencedStore + ?Sized>(
    one: Value<'_, S>,
    other: Value<'_, S>,
) {
    assert_eq!(one.write(writer(9, 1), b"x").await, Ok(()));
    assert_eq!(other.read(writer(1, 2)).await, Ok(None));
}

async fn an_invalid_name_is_rejected(store: &(impl FencedStore + ?Sized)) {
    for name in ["", &"x".repeat(513)] {
        let read = store.read(name, writer(1, 1)).await.map_err(|error| error.kind());
        assert_eq!(read, Err(ErrorKind::Invalid), "a name of {} bytes", name.len());
    }
}

async fn a_write_replaces_the_value(value: Value<'_, impl FencedStore + ?Sized>) {
    let first = writer(1, 1);
    let second = writer(2, 2);

    for (fence, text) in [(first, "initial"), (first, "same holder"), (second, "next")] {
        assert_eq!(value.write(fence, text.as_bytes()).await, Ok(()));
        assert_eq!(value.read(fence).await, Ok(Some(text.into())), "a write was lost");
    }

    assert_eq!(value.remove(second).await, Ok(()));
    assert_eq!(value.write(second, b"again").await, Ok(()));
    assert_eq!(value.read(second).await, Ok(Some(b"again".to_vec())), "a write was lost");
}

async fn a_reader_cannot_remove(value: Value<'_, impl FencedStore + ?Sized>) {
    let shared = reader(2, 2);
    assert_eq!(value.write(writer(1, 1), b"x").await, Ok(()));

    let removed = value.store.remove(&value.name, shared).await.map_err(|error| error.kind());
    assert_eq!(removed, Err(ErrorKind::Invalid), "a reader must not remove a value");
    assert_eq!(value.read(shared).await, Ok(Some(b"x".to_vec())), "a reader removed a value");
}

async fn tokens_are_compared_as_64_bit_numbers<'a, S: FencedStore + ?Sized>(
    value: impl Fn(&str) -> Value<'a, S> + Send,
) {
    // As text, "10" sorts before "9".
    let result = assert_supersedes(value("digits"), 9, 10).await;
    result.unwrap_or_else(|error| panic!("the store failed: {error}"));

    // Truncation to 32 bits reverses the first pair, and rounding merges the second.
    for (old, new) in [((1 << 32) - 1, (1 << 32) + 1), (REALISTIC_TOKEN, REALISTIC_TOKEN + 1)] {
        // The trait lets a store reject a token as implausibly large.
        let _may_be_rejected = assert_supersedes(value(&old.to_string()), old, new).await;
    }
}

/// Asserts that the token `new` fences out `old`. Stops at the store's first error, and returns it.
async fn assert_supersedes(
    Value { store, name }: Value<'_, impl FencedStore + ?Sized>,
    old: u64,
    new: u64,
) -> Result<()> {
    use FencedAccess::{Done, Stale};

    let rule = format!("token {new} must supersede token {old}");
    let old_writer = writer(old, 1);
    let new_writer = writer(new, 2);
    assert_eq!(store.write(&name, old_writer, b"old").await?, Done(()), "{rule}");
    assert_eq!(store.write(&name, new_writer, b"new").await?, Done(()), "{rule}");

    let rejection = stale(old_writer, new_writer);
    assert_eq!(store.write(&name, old_writer, b"late").await?, Stale(rejection), "{rule}");
    assert_eq!(store.remove(&name, old_writer).await?, Stale(rejection), "{rule}");
    assert_eq!(store.read(&name, old_writer).await?, Stale(rejection), "{rule}");
    assert_eq!(store.read(&name, new_writer).await?, Done(Some(b"new".to_vec())), "{rule}");

    // A store may keep the tokens of readers in a separate column.
    let name = format!("{name}:shared");
    assert_eq!(store.read(&name, old_writer).await?, Done(None), "{rule}");
    assert_eq!(store.read(&name, reader(new, 2)).await?, Done(None), "{rule}");
    assert_eq!(store.write(&name, old_writer, b"late").await?, Stale(rejection), "{rule}");
    Ok(())
}
