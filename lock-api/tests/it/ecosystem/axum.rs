//! A web service: one reservation at a time for each item, over all instances of the service.

use std::{collections::HashMap, sync::Arc};

use axum::{
    Router,
    body::Body,
    extract::{Path, State},
    http::{Request, StatusCode},
    response::{IntoResponse, Response},
    routing::post,
};
use leasehold::{ErrorKind, Locker, with_lock};
use leasehold_memory::MemoryBackend;
use tokio::sync::Mutex;
use tower::ServiceExt as _;

#[derive(Clone)]
struct Shop {
    locker: Locker,
    stock: Arc<Mutex<HashMap<String, u32>>>,
}

/// The lock's errors as answers: somebody else is at it, or the lock server is away.
fn busy(error: &leasehold::Error) -> (StatusCode, String) {
    let status = match error.kind() {
        ErrorKind::Contended => StatusCode::CONFLICT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, "please try again".to_owned())
}

/// A handler can have the lock itself …
#[with_lock(locker = shop.locker, key = "item:{item}", wait = "2s", on_error = |error| Err(busy(&error)))]
async fn reserve(
    State(shop): State<Shop>,
    Path(item): Path<String>,
) -> Result<String, (StatusCode, String)> {
    let mut stock = shop.stock.lock().await;
    match stock.get_mut(&item) {
        Some(left) if *left > 0 => {
            *left -= 1;
            Ok(format!("{left} left"))
        }
        _ => Err((StatusCode::GONE, "sold out".to_owned())),
    }
}

/// … or take it for a part of its work.
async fn count(State(shop): State<Shop>) -> Response {
    let counted = shop.locker.with("inventory", async |_lease| {
        shop.stock.lock().await.values().sum::<u32>().to_string()
    });
    counted.await.map_err(|error| busy(&error)).into_response()
}

fn service(locker: Locker) -> Router {
    let stock = Arc::new(Mutex::new(HashMap::from([("apple".to_owned(), 1)])));
    Router::new()
        .route("/items/{item}", post(reserve))
        .route("/count", post(count))
        .with_state(Shop { locker, stock })
}

#[tokio::test]
async fn a_handler_runs_under_a_lock() {
    let locker = Locker::new(MemoryBackend::new());
    let service = service(locker.clone());
    let answer = async |path: &str| {
        let request = Request::post(path).body(Body::empty()).expect("a request");
        service.clone().oneshot(request).await.expect("an answer").status()
    };
    assert_eq!(answer("/count").await, StatusCode::OK);
    assert_eq!(answer("/items/apple").await, StatusCode::OK);
    assert_eq!(answer("/items/apple").await, StatusCode::GONE);
    let _elsewhere = locker.acquire("item:pear").await.expect("the lock");
    assert_eq!(answer("/items/pear").await, StatusCode::CONFLICT);
}
