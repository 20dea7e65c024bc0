//! A shop that runs as several instances. This file has its settings, its routes and its shutdown.

mod books;
mod shop;
#[cfg(test)]
mod tests;

use std::{io, sync::Arc, time::Duration};

use anyhow::Context as _;
use axum::{
    Router,
    extract::{Path, State},
    http::StatusCode,
    routing::{get, post},
};
use leasehold::{Config, ErrorKind, Locker, setting};
use leasehold_postgres::PostgresBackend;
use leasehold_redis::RedisBackend;
use tokio::{net::TcpListener, task::JoinSet};

use crate::{books::Database, shop::Shop};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().init();

    let variable = |name| std::env::var(name).context(name);
    let locker = locker(&variable("LOCKS_URL")?).await?;
    let books = Database::open(&variable("DATABASE_URL")?, &locker).await?;
    let period = setting::read("report_every", &setting::environment("SHOP_"))?;
    let period = period.unwrap_or(Duration::from_secs(3_600));
    let shop = Shop::new(locker.clone(), Arc::new(books));

    let mut background = JoinSet::new();
    background.spawn(shop.clone().report_every(period));
    background.spawn(shop.clone().ship_while_leading());

    let routes = Router::new().route("/orders/{order}/pay", post(pay)).route("/ready", get(ready));
    let stop = stop_signal()?;
    let listener = TcpListener::bind(variable("SHOP_LISTEN")?).await?;
    tracing::info!("listening on {}", listener.local_addr()?);

    tokio::select! {
        // First the requests end, which may still need locks.
        served = axum::serve(listener, routes.with_state(shop.clone())).with_graceful_shutdown(stop) => served?,
        // The shop does not go on without its job or its candidate.
        Some(failed) = background.join_next() => failed??,
    }

    // Then the job and the leader have 10 s to finish what they have begun.
    shop.stop.cancel();
    tokio::select! {
        ended = background.join_all() => ended.into_iter().collect::<anyhow::Result<()>>()?,
        () = locker.runtime().sleep(Duration::from_secs(10)) => tracing::warn!("work was cut off"),
    }

    let report = locker.shutdown(Duration::from_secs(5)).await;
    if !report.is_clean() {
        tracing::warn!(?report, "not all locks were released");
    }
    Ok(())
}

/// A `Locker` has the same type on every backend. An address such as `host=db` is PostgreSQL's.
async fn locker(url: &str) -> leasehold::Result<Locker> {
    let config = Config::builder().env("LEASEHOLD_")?.build()?;
    Ok(if url.starts_with("postgres") || !url.contains("://") {
        Locker::with_config(PostgresBackend::connect(url).await?, config)
    } else {
        Locker::with_config(RedisBackend::connect(url).await?, config)
    })
}

async fn pay(State(shop): State<Shop>, Path(order): Path<i64>) -> (StatusCode, &'static str) {
    let error = match shop.pay(order).await {
        Ok(true) => return (StatusCode::OK, "paid"),
        Ok(false) => return (StatusCode::OK, "paid before"),
        Err(error) => error,
    };

    tracing::warn!(order, "payment failed: {error:#}");
    match error.downcast_ref().map(leasehold::Error::kind) {
        Some(ErrorKind::Contended) => (StatusCode::CONFLICT, "another payment is under way"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "try again"),
    }
}

/// The readiness probe. In an outage of the lock server, it fails on all instances at once. That
/// suits this shop only because every request needs a lock: a service that can work without locks
/// should leave `health` out of its probe. Never call it from a liveness probe.
async fn ready(State(shop): State<Shop>) -> (StatusCode, String) {
    match shop.locker.health().await {
        Ok(_) if shop.shipping.is_owner() => (StatusCode::OK, "leader".into()),
        Ok(_) => (StatusCode::OK, "follower".into()),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    }
}

/// Ready at SIGTERM, or on Windows at Ctrl-C.
fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    #[cfg(unix)]
    let mut signal = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut signal = tokio::signal::windows::ctrl_c()?;
    Ok(async move { signal.recv().await.unwrap_or_default() })
}
