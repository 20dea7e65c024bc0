//! Tests that `#[with_lock]` supports every return type. Each function here also compiles without
//! the attribute.

use std::{borrow::Cow, error::Error as StdError, fmt, io, sync::Mutex};

use leasehold::{Error, Locker, with_lock};
use leasehold_memory::MemoryBackend;

#[derive(Debug)]
struct SoldOut;

impl fmt::Display for SoldOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("sold out")
    }
}

impl StdError for SoldOut {}

type BoxError = Box<dyn StdError + Send + Sync>;

#[with_lock(locker = locker, key = "k")]
async fn early_boxed_error(locker: &Locker, left: u32) -> Result<u32, BoxError> {
    if left == 0 {
        return Err(Box::new(SoldOut));
    }
    if left == 1 {
        return Err("the last one".into());
    }
    Ok(left)
}

#[with_lock(locker = locker, key = "k")]
async fn early_boxed_value(locker: &Locker, left: u32) -> Result<Box<dyn fmt::Display>, Error> {
    if left == 0 {
        return Ok(Box::new("none"));
    }
    Ok(Box::new(left))
}

#[with_lock(locker = locker, key = "k")]
async fn early_function(locker: &Locker, up: bool) -> leasehold::Result<fn(u32) -> u32> {
    if up {
        return Ok(|number| number + 1);
    }
    Ok(|number| number - 1)
}

#[with_lock(locker = locker, key = "k")]
async fn early_slice<'a>(locker: &Locker, all: &'a [u32; 3]) -> leasehold::Result<&'a [u32]> {
    if all[0] == 0 {
        return Ok(&[]);
    }
    Ok(all)
}

#[with_lock(locker = locker, key = "k")]
async fn inferred_from_the_signature(locker: &Locker, text: &str) -> leasehold::Result<Vec<u32>> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    Ok(text.split(' ').filter_map(|word| word.parse().ok()).collect())
}

#[with_lock(locker = locker, key = "k")]
async fn io_result(locker: &Locker, name: &str) -> io::Result<String> {
    std::fs::read_to_string(name)
}

#[with_lock(locker = locker, key = "k")]
async fn generic_error<E: From<Error> + From<SoldOut>>(
    locker: &Locker,
    left: u32,
) -> Result<u32, E> {
    if left == 0 {
        Err(SoldOut)?;
    }
    Ok(left)
}

#[with_lock(locker = locker, key = "k")]
async fn opaque<'a>(
    locker: &Locker,
    text: &'a str,
) -> leasehold::Result<impl Iterator<Item = char> + use<'a>> {
    Ok(text.chars().rev())
}

#[with_lock(locker = locker, key = "k", on_error = |_| None)]
async fn option<'a>(locker: &Locker, text: &'a str) -> Option<&'a str> {
    let (first, _) = text.split_once(' ')?;
    Some(first)
}

#[with_lock(locker = locker, key = "k", on_error = |error| log.lock().unwrap().push(error.kind().name()))]
async fn unit(locker: &Locker, log: &Mutex<Vec<&str>>) {
    if locker.is_locked("k").await.is_ok_and(|locked| locked) {
        log.lock().unwrap().push("locked");
    }
}

#[with_lock(locker = locker, key = "k", on_error = kind_name)]
async fn text(locker: &Locker, name: &str) -> Cow<'static, str> {
    if name.is_empty() {
        return "nobody".into();
    }
    name.to_owned().into()
}

#[expect(clippy::needless_pass_by_value, reason = "a handler is given the error")]
fn kind_name(error: Error) -> Cow<'static, str> {
    error.kind().name().into()
}

#[with_lock(locker = locker, key = "k", on_error = |error| Err((503, error.to_string())))]
async fn tuple_error(locker: &Locker, left: u32) -> Result<u32, (u16, String)> {
    if left == 0 { Err((410, "sold out".to_owned())) } else { Ok(left) }
}

#[with_lock(locker = locker, key = "k", on_contention = skip, on_error = |_| None)]
async fn skipped_option(locker: &Locker) -> Option<u32> {
    Some(1)
}

#[tokio::test]
async fn every_return_converts_to_the_declared_type() {
    let locker = Locker::new(MemoryBackend::new());

    assert!(early_boxed_error(&locker, 0).await.unwrap_err().is::<SoldOut>());
    assert_eq!(early_boxed_error(&locker, 1).await.unwrap_err().to_string(), "the last one");
    assert_eq!(early_boxed_error(&locker, 2).await.unwrap(), 2);

    assert_eq!(early_boxed_value(&locker, 0).await.unwrap().to_string(), "none");
    assert_eq!(early_boxed_value(&locker, 7).await.unwrap().to_string(), "7");

    assert_eq!(early_function(&locker, true).await.unwrap()(1), 2);
    assert_eq!(early_function(&locker, false).await.unwrap()(1), 0);

    assert_eq!(early_slice(&locker, &[0, 1, 2]).await.unwrap(), [0; 0]);
    assert_eq!(early_slice(&locker, &[1, 2, 3]).await.unwrap(), [1, 2, 3]);

    assert_eq!(inferred_from_the_signature(&locker, "1 x 2").await.unwrap(), [1, 2]);
    assert_eq!(opaque(&locker, "abc").await.unwrap().collect::<String>(), "cba");

    assert_eq!(generic_error::<BoxError>(&locker, 3).await.unwrap(), 3);
    assert!(generic_error::<BoxError>(&locker, 0).await.unwrap_err().is::<SoldOut>());

    let error = io_result(&locker, "/no/such/file").await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::NotFound);
}

#[tokio::test]
async fn on_error_allows_any_return_type() {
    let locker = Locker::new(MemoryBackend::new());

    assert_eq!(option(&locker, "a b").await, Some("a"));
    assert_eq!(option(&locker, "a").await, None);

    let log = Mutex::default();
    unit(&locker, &log).await;
    assert_eq!(*log.lock().unwrap(), ["locked"]);

    assert_eq!(text(&locker, "").await, "nobody");
    assert_eq!(text(&locker, "ann").await, "ann");

    assert_eq!(tuple_error(&locker, 0).await, Err((410, "sold out".to_owned())));
    assert_eq!(tuple_error(&locker, 1).await, Ok(1));

    assert_eq!(skipped_option(&locker).await, Some(1));
}

#[tokio::test]
async fn lock_failure_returns_the_fallback_without_running_the_body() {
    let (backend, clock) = MemoryBackend::manual(1);
    let locker = Locker::new(backend);
    let _held = locker.lock("k").keep_alive().await.unwrap();

    assert_eq!(skipped_option(&locker).await, None);

    let log = Mutex::default();
    assert_eq!(super::drive(&clock, option(&locker, "a b")).await, None);
    super::drive(&clock, unit(&locker, &log)).await;
    assert_eq!(*log.lock().unwrap(), ["timeout"]);

    assert_eq!(super::drive(&clock, text(&locker, "ann")).await, "timeout");

    let (status, message) = super::drive(&clock, tuple_error(&locker, 1)).await.unwrap_err();
    assert_eq!((status, message.contains("key=`k`")), (503, true), "{message}");

    let error = super::drive(&clock, io_result(&locker, "x")).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    assert!(error.get_ref().unwrap().is::<Error>());

    let error = super::drive(&clock, early_boxed_error(&locker, 2)).await.unwrap_err();
    assert!(error.downcast::<Error>().unwrap().is_contended());
}
