//! An axum service that makes one reservation at a time for each item, across all its instances.

use std::{collections::HashMap, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Body,
    extract::{Path, State},
    http::{Request, StatusCode},
    routing::get,
};
use leasehold::{ErrorKind, Locker, with_lock};
use leasehold_memory::MemoryBackend;
use tokio::sync::Mutex;
use tower::ServiceExt as _;

#[derive(Clone)]
struct Shop {
    locker: Locker,
    /// Stands in for a database.
    stock: Arc<Mutex<HashMap<String, u32>>>,
}

type HttpError = (StatusCode, &'static str);

const UNKNOWN_OUTCOME: HttpError =
    (StatusCode::INTERNAL_SERVER_ERROR, "the request may have succeeded: check its result");

/// Suggests a retry only if the work has not started, and a retry can succeed.
fn http_error(error: &leasehold::Error) -> HttpError {
    match error.kind() {
        ErrorKind::Contended => (StatusCode::CONFLICT, "please try again"),
        ErrorKind::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "please try again"),
        ErrorKind::Invalid => (StatusCode::BAD_REQUEST, "invalid item name"),
        ErrorKind::LeaseLost => UNKNOWN_OUTCOME,
        _ => (StatusCode::INTERNAL_SERVER_ERROR, "internal error"),
    }
}

/// A handler that only reads is safe to cancel, so it can hold the lock itself.
#[with_lock(locker = shop.locker, key = "item:{item}", keep_alive, on_error = |error| Err(http_error(&error)))]
async fn count(State(shop): State<Shop>, Path(item): Path<String>) -> Result<String, HttpError> {
    Ok(shop.stock.lock().await.get(&item).unwrap_or(&0).to_string())
}

/// axum drops a handler when its client disconnects, which would release the lock in the middle of
/// a write. A handler that writes therefore spawns its work, with a time limit. Only fencing also
/// covers a write that outlasts the limit.
async fn reserve(State(shop): State<Shop>, Path(item): Path<String>) -> Result<String, HttpError> {
    let lock = shop.locker.lock(format!("item:{item}")).wait(Duration::from_secs(2));
    let lock = lock.keep_alive().max_lifetime(Duration::from_secs(60));

    let task = tokio::spawn(lock.with(async move |_lease| {
        let mut stock = shop.stock.lock().await;
        match stock.get_mut(&item) {
            Some(left) if *left > 0 => {
                *left -= 1;
                Ok(format!("{left} left"))
            }
            _ => Err((StatusCode::GONE, "sold out")),
        }
    }));
    task.await.map_err(|_panic| UNKNOWN_OUTCOME)?.map_err(|error| http_error(&error))?
}

fn service(shop: Shop) -> Router {
    Router::new().route("/items/{item}", get(count).post(reserve)).with_state(shop)
}

fn shop_with_one_apple() -> Shop {
    let stock = Arc::new(Mutex::new(HashMap::from([("apple".to_owned(), 1)])));
    Shop { locker: Locker::new(MemoryBackend::paused()), stock }
}

async fn send(shop: &Shop, method: &str, item: &str) -> StatusCode {
    let request = Request::builder().method(method).uri(format!("/items/{item}"));
    service(shop.clone()).oneshot(request.body(Body::empty()).unwrap()).await.unwrap().status()
}

#[tokio::test(start_paused = true)]
async fn a_handler_runs_under_a_lock() {
    let shop = shop_with_one_apple();

    assert_eq!(send(&shop, "GET", "apple").await, StatusCode::OK);
    assert_eq!(send(&shop, "POST", "apple").await, StatusCode::OK);
    assert_eq!(send(&shop, "POST", "apple").await, StatusCode::GONE);

    let _other_holder = shop.locker.acquire("item:pear").await.unwrap();
    assert_eq!(send(&shop, "GET", "pear").await, StatusCode::CONFLICT);
    assert_eq!(send(&shop, "POST", "pear").await, StatusCode::CONFLICT);
}

#[tokio::test(start_paused = true)]
async fn invalid_key_and_lost_lease_do_not_suggest_a_retry() {
    let shop = shop_with_one_apple();

    assert_eq!(send(&shop, "POST", &"x".repeat(600)).await, StatusCode::BAD_REQUEST);

    let _hung_database = shop.stock.lock().await;
    assert_eq!(send(&shop, "POST", "apple").await, StatusCode::INTERNAL_SERVER_ERROR);
}

#[tokio::test(start_paused = true)]
async fn slow_reservation_keeps_its_lock_after_a_disconnect() {
    let shop = shop_with_one_apple();
    let slow_database = shop.stock.lock().await;

    // The client disconnects after more than one TTL.
    tokio::select! {
        status = send(&shop, "POST", "apple") => panic!("unexpected response: {status}"),
        () = shop.locker.runtime().sleep(Duration::from_secs(40)) => {}
    }
    assert!(shop.locker.try_acquire("item:apple").await.unwrap().is_none());

    drop(slow_database);
    assert_eq!(send(&shop, "POST", "apple").await, StatusCode::GONE);
}
