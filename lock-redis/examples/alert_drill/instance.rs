//! One service instance, with two routes that take locks, a singleton job and an election. It
//! prints its log at `INFO` level and above, and a line whenever requests start or stop failing.

use std::{
    fmt::{Debug, Write as _},
    io::{self, Read as _},
    net::SocketAddr,
    ops::ControlFlow,
    process::ExitCode,
    time::Duration,
};

use leasehold::{Config, ErrorKind, Locker, Result, Runtime, observe};
use leasehold_redis::{RedisBackend, RedisConfig};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder};
use tokio::sync::oneshot;
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{Layer, layer::Context, prelude::*};

use crate::MINUTE;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    url: String,
    /// Where to serve the metrics.
    listen: SocketAddr,
}

/// The default settings, scaled to the drill's shortened minute.
pub(crate) fn settings(url: &str) -> RedisConfig {
    RedisBackend::builder(url).max_ttl(MINUTE).quarantine_margin(MINUTE / 60)
}

#[tokio::main]
pub(crate) async fn run(args: &Args) -> ExitCode {
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(Log)).unwrap();
    match serve(args).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            println!("client: can't start: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn serve(args: &Args) -> Result<()> {
    PrometheusBuilder::new()
        .with_http_listener(args.listen)
        .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), observe::SECONDS_BUCKETS)
        .and_then(PrometheusBuilder::install)
        .unwrap();

    let config = Config::builder().ttl(MINUTE / 2).max_ttl(MINUTE).wait(MINUTE / 6).build()?;
    let locker = Locker::with_config(settings(&args.url).connect().await?, config);

    for route in ["orders", "payments"] {
        tokio::spawn(serve_requests(locker.clone(), route));
    }
    tokio::spawn(run_jobs(locker.clone()));
    tokio::spawn(locker.election("scheduler").family("scheduler").lead(async |lease| {
        println!("client: leads, term {}", lease.token());
        std::future::pending::<()>().await;
    }));

    end_of_input().await;
    let report = locker.shutdown(Duration::from_secs(10)).await;
    if !report.is_clean() {
        println!("client: stopped with locks left: {report:?}");
    }
    Ok(())
}

/// Waits until standard input is closed. This works on every platform, even if the parent crashes.
async fn end_of_input() {
    let (open, closed) = oneshot::channel::<()>();
    std::thread::spawn(move || {
        let _end = io::stdin().read_to_end(&mut Vec::new());
        drop(open);
    });
    let _closed = closed.await;
}

/// Simulates requests that each lock one of a few orders.
async fn serve_requests(locker: Locker, route: &'static str) {
    let runtime = locker.runtime().clone();
    let mut client = Client::new(route);

    loop {
        let order = runtime.entropy().unit() * 20.0;
        let work = async |_lease| pause(&runtime, 5).await;
        let result = locker.lock(format!("{route}:{order:.0}")).with(work).await;
        if client.report(result).is_break() {
            return;
        }
        pause(&runtime, 60).await;
    }
}

/// A job that only one instance does at a time.
async fn run_jobs(locker: Locker) {
    let runtime = locker.runtime().clone();
    let mut client = Client::new("job");

    loop {
        let result = async {
            if let Some(guard) = locker.try_acquire("job:cleanup").await? {
                pause(&runtime, 20).await;
                guard.finish().await?;
            }
            Ok(())
        };
        if client.report(result.await).is_break() {
            return;
        }
        pause(&runtime, 300).await;
    }
}

async fn pause(runtime: &Runtime, millis: u64) {
    runtime.sleep(Duration::from_millis(millis)).await;
}

/// Tracks the errors that a client of the service sees.
struct Client {
    route: &'static str,
    /// The kind and the code of the current error, if there is one.
    failing: Option<(ErrorKind, Option<String>)>,
}

impl Client {
    const fn new(route: &'static str) -> Self {
        Self { route, failing: None }
    }

    /// Prints whether requests fail or succeed, if that has changed. Breaks if the locker is
    /// closed.
    fn report(&mut self, result: Result<()>) -> ControlFlow<()> {
        // Contention is normal, and does not count as a failure.
        let error = result.err().filter(|error| !error.is_contended());
        let kind = error.as_ref().map(|error| (error.kind(), error.code().map(str::to_owned)));
        if matches!(kind, Some((ErrorKind::Closed, _))) {
            return ControlFlow::Break(());
        }

        if kind != self.failing {
            let status = error.map_or_else(|| "served again".to_owned(), |error| error.to_string());
            println!("client: {}: {status}", self.route);
            self.failing = kind;
        }
        ControlFlow::Continue(())
    }
}

/// Prints each event at `INFO` level or above.
struct Log;

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let _written = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}

impl<S: Subscriber> Layer<S> for Log {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = event.metadata().level();
        if *level <= Level::INFO {
            let mut line = Line(format!("log: {level}"));
            event.record(&mut line);
            println!("{}", line.0);
        }
    }
}
