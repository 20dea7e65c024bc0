//! A key or a label from a constant: it is taken as it is, and refused where it was meant as a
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
async fn put_together(locker: &Locker, id: (u64,)) -> Result<u64> {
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

/// What a caller gives is no template, whatever it looks like.
#[with_lock(locker = locker, key = name)]
async fn given(locker: &Locker, name: &str) -> Result<bool> {
    locker.is_locked(name).await
}

#[tokio::test]
async fn a_template_in_a_constant_is_refused_before_all_calls_share_a_key() {
    let locker = Locker::new(MemoryBackend::new());
    assert_eq!(plain(&locker, 7).await.unwrap(), 7);
    assert!(given(&locker, "{name}").await.unwrap());
    assert!(with_the_argument(&locker, 7).await.unwrap());
    let refused = [
        ("invalid key", template(&locker, 7).await),
        ("invalid key", put_together(&locker, (7,)).await),
        ("invalid key", formatted(&locker, 7).await),
        ("invalid label", label(&locker, 7).await),
    ];
    for (said, refused) in refused {
        let error = refused.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().starts_with(said), "{error}");
        assert!(error.to_string().contains("written in the attribute itself"), "{error}");
    }
}
