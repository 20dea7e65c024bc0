//! A layer that answers one request a customer at a time, whatever service is below it.

use std::{
    convert::Infallible,
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

use leasehold::{Error, Locker};
use leasehold_memory::MemoryBackend;
use tower::{Service, ServiceBuilder, ServiceExt as _, layer::layer_fn, service_fn};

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
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.inner.poll_ready(context).map_err(|never| match never {})
    }

    fn call(&mut self, customer: String) -> Self::Future {
        let ready = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, ready);
        let key = format!("customer:{customer}");
        let answer = self.locker.with(key, async move |_lease| inner.call(customer).await);
        Box::pin(async move { answer.await?.map_err(|never| match never {}) })
    }
}

#[tokio::test]
async fn a_layer_can_lock() {
    let locker = Locker::new(MemoryBackend::new());
    let asked = locker.clone();
    let service = ServiceBuilder::new()
        .layer(layer_fn(|inner| OneAtATime { inner, locker: locker.clone() }))
        .service(service_fn(move |customer: String| {
            let locker = asked.clone();
            async move {
                let locked = locker.is_locked(format!("customer:{customer}")).await;
                Ok::<_, Infallible>(locked.is_ok_and(|locked| locked))
            }
        }));
    assert!(service.oneshot("ann".to_owned()).await.expect("an answer"));
}
