//! tower: a layer that serves one request at a time for each customer.

use std::{
    convert::Infallible,
    future::Future,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use leasehold::Locker;
use leasehold_memory::MemoryBackend;
use tower::{BoxError, Service, ServiceBuilder, ServiceExt as _, layer::layer_fn, service_fn};

#[derive(Clone)]
struct OneAtATime<S> {
    inner: S,
    locker: Locker,
}

impl<S> Service<String> for OneAtATime<S>
where
    S: Service<String, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
    S::Response: Send,
{
    type Response = S::Response;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner.poll_ready(context).map_err(|never| match never {})
    }

    fn call(&mut self, customer: String) -> Self::Future {
        let replacement = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, replacement);
        let lock = self.locker.lock(format!("customer:{customer}"));
        let lock = lock.keep_alive().max_lifetime(Duration::from_secs(60));

        // A task keeps the lock until the work ends, even if the caller drops this future.
        let work = lock.with(async move |_lease| inner.call(customer).await);
        Box::pin(async move { tokio::spawn(work).await??.map_err(|never| match never {}) })
    }
}

#[tokio::test]
async fn layer_holds_the_lock_during_the_inner_call() {
    let locker = Locker::new(MemoryBackend::new());
    let observer = locker.clone();
    let service = ServiceBuilder::new()
        .layer(layer_fn(|inner| OneAtATime { inner, locker: locker.clone() }))
        .service(service_fn(move |customer: String| {
            let locker = observer.clone();
            async move {
                let locked = locker.is_locked(format!("customer:{customer}")).await;
                Ok::<_, Infallible>(locked.is_ok_and(|locked| locked))
            }
        }));

    assert!(service.oneshot("ann".to_owned()).await.expect("a response"));
}
