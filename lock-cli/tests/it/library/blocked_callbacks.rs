//! Tests a tracing subscriber, a metrics recorder, a job's work and an `address_map` that block.

use std::{
    error::Error,
    fmt::{self, Write as _},
    sync::{
        Arc, LazyLock, Mutex, RwLock,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, UNIX_EPOCH},
};

use futures::{FutureExt as _, executor::block_on, future};
use leasehold::{Effect, ErrorKind, Locker, Runtime, observe, runtime::wall_clock};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::{RedisServer, cluster::Cluster, until};
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use tracing::{
    Event, Instrument as _, Subscriber,
    field::{Field, Visit},
    span::Id,
};
use tracing_subscriber::{
    Layer,
    layer::{Context, SubscriberExt as _},
    registry::LookupSpan,
};

use super::{connect_blocking, in_subprocess, on_each_backend};

const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);

/// Simulates the lock of stdout. While a test holds it, Leasehold's threads block on output.
static OUTPUT_LOCK: RwLock<()> = RwLock::new(());
static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());
static COUNTERS: Mutex<Vec<(Key, Arc<AtomicU64>)>> = Mutex::new(Vec::new());
static JOB_WORKING: LazyLock<Arc<AtomicU64>> = LazyLock::new(Arc::default);

fn wait_for_output_lock() {
    if thread::current().name().is_some_and(|name| name.starts_with("leasehold")) {
        drop(OUTPUT_LOCK.read());
    }
}

struct Capture;

impl Capture {
    fn install() {
        tracing::subscriber::set_global_default(tracing_subscriber::registry().with(Self)).unwrap();
        metrics::set_global_recorder(Self).unwrap();
    }

    fn lines(pattern: &str) -> Vec<String> {
        assert!(observe::flush(FLUSH_TIMEOUT));
        LINES.lock().unwrap().iter().filter(|line| line.contains(pattern)).cloned().collect()
    }

    fn count(name: &str, label: &str) -> u64 {
        assert!(observe::flush(FLUSH_TIMEOUT));
        let counters = COUNTERS.lock().unwrap();
        let is_match =
            |key: &Key| key.name() == name && key.labels().any(|pair| pair.value() == label);
        counters
            .iter()
            .filter(|entry| is_match(&entry.0))
            .map(|entry| entry.1.load(Ordering::SeqCst))
            .sum()
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Capture {
    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        wait_for_output_lock();
        let span = context.event_span(event).map_or("", |span| span.name());
        let mut line = Line(format!("{} {span}:", event.metadata().level()));
        event.record(&mut line);
        LINES.lock().unwrap().push(line.0);
    }

    fn on_enter(&self, _: &Id, _: Context<'_, S>) {
        wait_for_output_lock();
    }

    fn on_close(&self, _: Id, _: Context<'_, S>) {
        wait_for_output_lock();
    }
}

struct Line(String);

impl Visit for Line {
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.record_debug(field, &format_args!("{value}u64"));
    }

    fn record_error(&mut self, field: &Field, value: &(dyn Error + 'static)) {
        self.record_debug(field, &format_args!("{value} from {}", value.source().unwrap_or(value)));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        write!(self.0, " {field}={value:?}").unwrap();
    }
}

impl Recorder for Capture {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        wait_for_output_lock();
        let counter = Arc::new(AtomicU64::new(0));
        COUNTERS.lock().unwrap().push((key.clone(), Arc::clone(&counter)));
        Counter::from_arc(counter)
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        wait_for_output_lock();
        match key.name() == observe::metric::JOB_WORKING.name {
            true => Gauge::from_arc(JOB_WORKING.clone()),
            false => Gauge::noop(),
        }
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        wait_for_output_lock();
        Histogram::noop()
    }
}

#[test]
fn blocked_subscriber_and_recorder_stop_no_renewal_or_timer() {
    in_subprocess(|| {
        Capture::install();
        on_each_backend(|url| {
            let holder = connect_blocking(url);
            let other = connect_blocking(url);
            let ttl = Duration::from_secs(3);
            let renewals = || Capture::count("leasehold_renewals_total", "renewed");
            let before = renewals();
            let logged_before = Capture::lines("=renewed").len();

            let blocked = OUTPUT_LOCK.write().unwrap();
            let guard = block_on(holder.lock("k").ttl(ttl).keep_alive()).unwrap();
            assert!(block_on(other.lock("k").wait(ttl * 3 / 2)).unwrap_err().is_contended());
            block_on(guard.finish()).unwrap();
            assert!(!observe::flush(Duration::ZERO));

            drop(blocked);
            assert!(renewals() > before && Capture::lines("=renewed").len() > logged_before);
        });
    });
}

const JOB_PERIOD: Duration = Duration::from_secs(3);

/// The start of the period for which the job is shown as working, as a time since 1970.
fn job_working() -> Duration {
    Duration::from_secs_f64(f64::from_bits(JOB_WORKING.load(Ordering::SeqCst)))
}

/// Runs a job on Redis until `work`, which gets the start of its period, returns `false`.
fn run_blocking_job(mut work: impl FnMut(&Runtime, Duration) -> bool) {
    Capture::install();
    let server = RedisServer::start();
    let locker = connect_blocking(&server.url());

    let job = locker.job("report", JOB_PERIOD).family("report");
    let running = job.run(|_lease, start| {
        if !work(locker.runtime(), start.duration_since(UNIX_EPOCH).unwrap()) {
            let _report = locker.shutdown(Duration::ZERO).now_or_never();
        }
        future::ready(Ok::<_, String>(()))
    });
    // `work` may call `futures`' `block_on`, which can't be nested.
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(running).unwrap();
}

/// `LeaseholdJobOverdue` is suppressed for as long as the run is shown as working.
#[test]
fn blocked_job_stops_showing_as_working_at_its_next_start() {
    in_subprocess(|| {
        run_blocking_job(|_, start| {
            until("the gauge is cleared", || job_working().is_zero());
            // The timer does not use the wall clock, and the two can differ slightly.
            assert!(wall_clock() + Duration::from_millis(50) >= start + JOB_PERIOD);
            false
        });
    });
}

#[test]
fn late_reset_of_working_gauge_spares_the_next_run() {
    in_subprocess(|| {
        let mut blocked = None;
        run_blocking_job(|runtime, start| {
            if blocked.take().is_some() {
                assert!(observe::flush(FLUSH_TIMEOUT));
                assert_eq!(job_working(), start);
                return false;
            }

            // This update blocks the outbox, so the first run's reset waits there.
            blocked = Some(OUTPUT_LOCK.write().unwrap());
            block_on(runtime.run(async { observe::backend::queued(0) }));
            let next_start = (start + JOB_PERIOD).saturating_sub(wall_clock());
            block_on(runtime.sleep(next_start + Duration::from_millis(100)));
            true
        });
    });
}

#[test]
fn background_event_keeps_its_span_and_fields() {
    let log = async || {
        let error = leasehold::Error::new(ErrorKind::Unavailable, Effect::None, "outer");
        let error: &(dyn Error + 'static) = &error.with_source(fmt::Error);
        let key = "a\"b";
        let left = Duration::from_secs(2);
        let none = None::<u64>;
        observe::warn!(key, shown = %key, ?left, count = 3_u64, none, error, "after {left:?}");
    };

    in_subprocess(|| {
        Capture::install();

        block_on(log().instrument(tracing::info_span!("pay")));
        block_on(Runtime::background().run(log()).instrument(tracing::info_span!("pay")));
        let lines = Capture::lines("after 2s");
        assert!(lines[0].starts_with("WARN pay:") && lines[0].contains("=3u64"), "{lines:?}");
        assert_eq!(lines[0], lines[1]);
    });
}

#[test]
fn events_dropped_while_output_is_blocked_are_counted() {
    const EVENTS: u64 = 70_000;
    in_subprocess(|| {
        Capture::install();

        let blocked = OUTPUT_LOCK.write().unwrap();
        block_on(Runtime::background().run(async {
            (0..EVENTS).for_each(|_| observe::info!("one of many"));
        }));
        drop(blocked);
        let dropped = EVENTS - Capture::lines("one of many").len() as u64;
        assert!(dropped > 0);

        // The delivery thread may start after the first drop. The count is then split between two
        // warnings.
        let count_in = |line: &String| {
            let (count, _) = line.split_once("too slow count=")?.1.split_once("u64")?;
            count.parse::<u64>().ok()
        };
        let warnings = Capture::lines("too slow");
        assert!(warnings.len() <= 2, "{warnings:?}");
        assert_eq!(warnings.iter().map(count_in).sum::<Option<u64>>(), Some(dropped));

        let counted = |kind| Capture::count("leasehold_dropped_total", kind);
        assert_eq!(counted("event") + counted("metric"), dropped);
    });
}

#[test]
fn blocked_address_map_stops_no_renewal() {
    in_subprocess(|| {
        let cluster = Cluster::start(2, false);
        let ttl = Duration::from_secs(3);
        let config = RedisBackend::builder(cluster.url()).address_map(|_, port| {
            wait_for_output_lock();
            ("localhost".to_owned(), port)
        });
        let holder = Locker::new(block_on(config.connect()).unwrap());
        let guard = block_on(holder.lock("k").ttl(ttl).keep_alive()).unwrap();

        let blocked = OUTPUT_LOCK.write().unwrap();
        let result = block_on(connect_blocking(&cluster.url()).lock("k").wait(ttl * 3));
        assert!(result.unwrap_err().is_contended());

        drop(blocked);
        block_on(guard.finish()).unwrap();
    });
}
