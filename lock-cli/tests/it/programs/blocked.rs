//! A subscriber and a recorder that block.

use std::{
    error::Error,
    fmt::{self, Write as _},
    sync::{
        Arc, Mutex, RwLock,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use futures::executor::block_on;
use leasehold::{Effect, ErrorKind, Locker, Runtime, observe};
use leasehold_redis::RedisBackend;
use leasehold_test_servers::cluster::Cluster;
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

use super::{alone, locker, on_both};

const LONG: Duration = Duration::from_secs(30);

/// As the lock of stdout: while a test has it, the threads of Leasehold can't write.
static OUTPUT: RwLock<()> = RwLock::new(());
static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());
static COUNTERS: Mutex<Vec<(Key, Arc<AtomicU64>)>> = Mutex::new(Vec::new());

fn write() {
    if thread::current().name().is_some_and(|name| name.starts_with("leasehold")) {
        drop(OUTPUT.read());
    }
}

struct Output;

impl Output {
    fn install() {
        tracing::subscriber::set_global_default(tracing_subscriber::registry().with(Self)).unwrap();
        metrics::set_global_recorder(Self).unwrap();
    }

    fn lines(words: &str) -> Vec<String> {
        assert!(observe::flush(LONG));
        LINES.lock().unwrap().iter().filter(|line| line.contains(words)).cloned().collect()
    }

    fn count(name: &str, label: &str) -> u64 {
        assert!(observe::flush(LONG));
        let counters = COUNTERS.lock().unwrap();
        let is_it = |key: &Key| key.name() == name && key.labels().any(|it| it.value() == label);
        counters.iter().filter(|it| is_it(&it.0)).map(|it| it.1.load(Ordering::SeqCst)).sum()
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Output {
    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        write();
        let span = context.event_span(event).map_or("", |span| span.name());
        let mut line = Line(format!("{} {span}:", event.metadata().level()));
        event.record(&mut line);
        LINES.lock().unwrap().push(line.0);
    }

    fn on_enter(&self, _: &Id, _: Context<'_, S>) {
        write();
    }

    fn on_close(&self, _: Id, _: Context<'_, S>) {
        write();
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

impl Recorder for Output {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        write();
        let counter = Arc::new(AtomicU64::new(0));
        COUNTERS.lock().unwrap().push((key.clone(), Arc::clone(&counter)));
        Counter::from_arc(counter)
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        write();
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        write();
        Histogram::noop()
    }
}

#[test]
fn a_blocked_log_and_recorder_stop_neither_renewals_nor_timers() {
    alone(|| {
        Output::install();
        on_both(|url| {
            let (holder, other, ttl) = (locker(url), locker(url), Duration::from_secs(3));
            let renewals = || Output::count("leasehold_renewals_total", "renewed");
            let (before, logged_before) = (renewals(), Output::lines("=renewed").len());
            let blocked = OUTPUT.write().unwrap();
            let guard = block_on(holder.lock("k").ttl(ttl).keep_alive()).unwrap();
            assert!(block_on(other.lock("k").wait(ttl * 3 / 2)).unwrap_err().is_contended());
            block_on(guard.finish()).unwrap();
            assert!(!observe::flush(Duration::ZERO));
            drop(blocked);
            assert!(renewals() > before && Output::lines("=renewed").len() > logged_before);
        });
    });
}

#[test]
fn an_event_of_the_background_thread_keeps_its_span_and_its_values() {
    let log = async || {
        let error = leasehold::Error::new(ErrorKind::Unavailable, Effect::None, "outer");
        let error: &(dyn Error + 'static) = &error.with_source(fmt::Error);
        let (key, left, none) = ("a\"b", Duration::from_secs(2), None::<u64>);
        observe::warn!(key, shown = %key, ?left, count = 3_u64, none, error, "after {left:?}");
    };
    alone(|| {
        Output::install();
        block_on(log().instrument(tracing::info_span!("pay")));
        block_on(Runtime::background().run(log()).instrument(tracing::info_span!("pay")));
        let lines = Output::lines("after 2s");
        assert!(lines[0].starts_with("WARN pay:") && lines[0].contains("=3u64"), "{lines:?}");
        assert_eq!(lines[0], lines[1]);
    });
}

#[test]
fn what_a_blocked_log_and_recorder_miss_is_counted() {
    const EVENTS: u64 = 70_000;
    alone(|| {
        Output::install();
        let blocked = OUTPUT.write().unwrap();
        block_on(Runtime::background().run(async {
            (0..EVENTS).for_each(|_| observe::info!("one of many"));
        }));
        drop(blocked);
        let dropped = EVENTS - Output::lines("one of many").len() as u64;
        assert!(dropped > 0);
        // The thread that delivers may start after the first drop. Then two warnings share the sum.
        let count_in = |line: &String| {
            let (count, _) = line.split_once("too slow count=")?.1.split_once("u64")?;
            count.parse::<u64>().ok()
        };
        let warnings = Output::lines("too slow");
        assert!(warnings.len() <= 2, "{warnings:?}");
        assert_eq!(warnings.iter().map(count_in).sum::<Option<u64>>(), Some(dropped));
        let counted = |kind| Output::count("leasehold_dropped_total", kind);
        assert_eq!(counted("event") + counted("metric"), dropped);
    });
}

#[test]
fn a_blocked_address_map_stops_no_renewal() {
    alone(|| {
        let (cluster, ttl) = (Cluster::start(2, false), Duration::from_secs(3));
        let config = RedisBackend::builder(cluster.url()).address_map(|_, port| {
            write();
            ("localhost".to_owned(), port)
        });
        let holder = Locker::new(block_on(config.connect()).unwrap());
        let guard = block_on(holder.lock("k").ttl(ttl).keep_alive()).unwrap();
        let blocked = OUTPUT.write().unwrap();
        let refused = block_on(locker(&cluster.url()).lock("k").wait(ttl * 3));
        assert!(refused.unwrap_err().is_contended());
        drop(blocked);
        block_on(guard.finish()).unwrap();
    });
}
