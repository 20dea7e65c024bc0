//! A shop that runs as several instances. This file has its settings, its routes and its shutdown.

mod books;
mod shop;
#[cfg(test)]
mod tests;

use std::{io, sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow};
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

/// The time limit of a payment, including the wait for its lock.
const PAYMENT_TIMEOUT: Duration = Duration::from_secs(20);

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
        // Requests finish first, because they may still need locks.
        served = axum::serve(listener, routes.with_state(shop.clone())).with_graceful_shutdown(stop) => served?,
        // The service exits if its job or its election fails.
        Some(failed) = background.join_next() => failed??,
    }

    // Then the job and the leader have 10 s to finish their current work.
    shop.stop.cancel();
    tokio::select! {
        ended = background.join_all() => ended.into_iter().collect::<anyhow::Result<()>>()?,
        () = locker.runtime().sleep(Duration::from_secs(10)) => tracing::warn!("work was cut off"),
    }

    // This also waits for the payments whose clients have disconnected.
    let report = locker.shutdown(PAYMENT_TIMEOUT).await;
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
    // axum drops a handler when its client disconnects. A task continues, and records the charge.
    let task = tokio::spawn(pay_with_timeout(shop, order));
    task.await.unwrap_or((StatusCode::INTERNAL_SERVER_ERROR, "internal error"))
}

async fn pay_with_timeout(shop: Shop, order: i64) -> (StatusCode, &'static str) {
    let result = tokio::select! {
        result = shop.pay(order) => result,
        // Releases the lock of a hung payment. The fence covers a write that is still running.
        () = shop.locker.runtime().sleep(PAYMENT_TIMEOUT) => Err(anyhow!("timed out")),
    };
    let error = match result {
        Ok(true) => return (StatusCode::OK, "paid"),
        Ok(false) => return (StatusCode::OK, "paid before"),
        Err(error) => error,
    };

    tracing::warn!(order, "payment failed: {error:#}");
    match error.downcast_ref().map(leasehold::Error::kind) {
        Some(ErrorKind::Contended) => (StatusCode::CONFLICT, "another payment is under way"),
        // After a lost lease, a timeout or a database error, the order may be paid. A retry is safe
        // only because `Shop::pay` is idempotent.
        Some(ErrorKind::Unavailable | ErrorKind::LeaseLost) | None => {
            (StatusCode::SERVICE_UNAVAILABLE, "try again")
        }
        Some(_) => (StatusCode::INTERNAL_SERVER_ERROR, "internal error"),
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

/// Completes on SIGTERM or Ctrl-C.
#[cfg(unix)]
fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// Completes on Ctrl-C.
#[cfg(windows)]
fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    let mut signal = tokio::signal::windows::ctrl_c()?;
    Ok(async move { signal.recv().await.unwrap_or_default() })
}
