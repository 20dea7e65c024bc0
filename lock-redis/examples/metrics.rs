//! Exports the metrics of a few competing lockers to Prometheus.
//!
//! ```sh
//! cargo run -p leasehold-redis --example metrics -- --url redis://127.0.0.1:6379 --listen 127.0.0.1:9000
//! curl http://127.0.0.1:9000/metrics
//! ```
//!
//! Without `--url`, it uses the in-memory backend. `docs/dashboard.json` is a Grafana dashboard for
//! these metrics.
#![allow(clippy::print_stdout, reason = "it reports to the person who runs it")]

use std::{error::Error, net::SocketAddr, time::Duration};

use clap::Parser;
use leasehold::{Locker, Runtime, observe};
use leasehold_memory::MemoryBackend;
use leasehold_redis::RedisBackend;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder};

/// Serves the metrics of a small crowd of lockers to Prometheus.
#[derive(Debug, Parser)]
struct Args {
    /// The server to lock on; in memory if there is none.
    #[arg(long)]
    url: Option<String>,
    /// Where to serve the metrics.
    #[arg(long, default_value = "127.0.0.1:9000")]
    listen: SocketAddr,
    /// How many seconds to run; for ever if it is not said. At the end the metrics are printed.
    #[arg(long)]
    seconds: Option<u64>,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args = Args::parse();

    // Install the recorder first, since earlier metrics are lost.
    let (recorder, exporter) = PrometheusBuilder::new()
        .with_http_listener(args.listen)
        .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), observe::SECONDS_BUCKETS)?
        .set_buckets_for_metric(Matcher::Suffix("_ahead".into()), observe::COUNT_BUCKETS)?
        .build()?;
    let handle = recorder.handle();
    metrics::set_global_recorder(recorder)?;
    tokio::spawn(exporter);
    println!("serving http://{}/metrics", args.listen);

    let locker = match args.url {
        Some(url) => Locker::new(RedisBackend::connect(url).await?),
        None => Locker::new(MemoryBackend::new()),
    };
    let runtime = locker.runtime().clone();
    for _ in 0..8 {
        tokio::spawn(work(locker.clone(), runtime.clone()));
    }

    match args.seconds {
        Some(seconds) => runtime.sleep(Duration::from_secs(seconds)).await,
        None => std::future::pending().await,
    }

    let report = locker.shutdown(Duration::from_secs(1)).await;
    println!("{}", handle.render());
    println!("shut down {}", if report.is_clean() { "cleanly" } else { "with leases left" });
    Ok(())
}

/// Repeatedly locks one of four keys, so that some tasks always have to wait.
async fn work(locker: Locker, runtime: Runtime) {
    let millis_up_to =
        |max: u32| Duration::from_millis(1).mul_f64(runtime.entropy().unit() * f64::from(max));

    loop {
        let key = format!("demo:{}", millis_up_to(4).as_micros() / 1_000);
        let timeout = millis_up_to(200);
        let body = async |_lease| runtime.sleep(millis_up_to(50)).await;
        let result = locker.lock(key).wait(timeout).with(body).await;

        match result {
            Err(error) if error.kind() == leasehold::ErrorKind::Closed => return,
            // The library has counted the timeout.
            Ok(()) | Err(_) => runtime.sleep(millis_up_to(20)).await,
        }
    }
}
