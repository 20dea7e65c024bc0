//! Tests that a key or label from a constant is used literally, and rejected if it looks like a
//! template.

use leasehold::{ErrorKind, Locker, Result, with_lock};
use leasehold_memory::MemoryBackend;

const REPORT: &str = "{reports}:daily";
const ORDER: &str = "order:{id}";

#[with_lock(locker = locker, key = REPORT, label = String::from("cron"))]
async fn plain(locker: &Locker, id: u64) -> Result<u64> {
    assert!(locker.is_locked("{reports}:daily").await?);
    Ok(id)
}

#[with_lock(locker = locker, key = ORDER)]
async fn template(locker: &Locker, id: u64) -> Result<u64> {
    Ok(id)
}

#[with_lock(locker = locker, key = concat!("order:", "{id.0}").to_owned())]
async fn concatenated(locker: &Locker, id: (u64,)) -> Result<u64> {
    Ok(id.0)
}

#[with_lock(locker = locker, key = format!("{}:{}", "shop", ORDER))]
async fn formatted(locker: &Locker, id: u64) -> Result<u64> {
    Ok(id)
}

#[with_lock(locker = locker, key = format!("{{{id}}}:{}", ORDER))]
async fn with_the_argument(locker: &Locker, id: u64) -> Result<bool> {
    locker.is_locked(format!("{{{id}}}:{ORDER}")).await
}

#[with_lock(locker = locker, key = "k", label = ORDER)]
async fn label(locker: &Locker, id: u64) -> Result<u64> {
    Ok(id)
}

/// A key from the caller is never treated as a template.
#[with_lock(locker = locker, key = name)]
async fn from_caller(locker: &Locker, name: &str) -> Result<bool> {
    locker.is_locked(name).await
}

/// Otherwise all calls would silently share one key.
#[tokio::test]
async fn template_in_a_constant_is_rejected() {
    let locker = Locker::new(MemoryBackend::new());
    assert_eq!(plain(&locker, 7).await.unwrap(), 7);
    assert!(from_caller(&locker, "{name}").await.unwrap());
    assert!(with_the_argument(&locker, 7).await.unwrap());

    let cases = [
        ("invalid key", template(&locker, 7).await),
        ("invalid key", concatenated(&locker, (7,)).await),
        ("invalid key", formatted(&locker, 7).await),
        ("invalid label", label(&locker, 7).await),
    ];
    for (expected, result) in cases {
        let error = result.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().starts_with(expected), "{error}");
        assert!(error.to_string().contains("written in the attribute itself"), "{error}");
    }
}
