//! Captures the `tracing` output of the code under test.

use std::{
    cell::RefCell,
    fmt::{Debug, Write as _},
    sync::{Arc, Mutex, Once, Weak},
};

use tracing::{Event, Metadata, Subscriber, field::Field, span, subscriber::Interest};
use tracing_subscriber::{Layer, field::RecordFields, layer::Context, prelude::*};

type Lines = Mutex<Vec<String>>;

thread_local! {
    static LINES: RefCell<Weak<Lines>> = const { RefCell::new(Weak::new()) };
}

/// Captures one thread's `tracing` output as lines of text, until it is dropped.
///
/// An event becomes `LEVEL message field=value …`, a new span becomes `SPAN name field=value …`,
/// and fields that a span records later become `RECORD field=value …`.
#[derive(Debug)]
pub struct Log(Arc<Lines>);

impl Log {
    /// Starts to capture the current thread's output. The first call installs a global subscriber.
    ///
    /// # Panics
    ///
    /// Panics if another global subscriber is already installed.
    pub fn start() -> Self {
        // Per-thread subscribers would miss events, because `tracing` caches the interest of the
        // first thread that reaches a call site.
        static SUBSCRIBED: Once = Once::new();
        SUBSCRIBED.call_once(|| tracing_subscriber::registry().with(Capture).init());

        let lines = Arc::default();
        LINES.set(Arc::downgrade(&lines));
        Self(lines)
    }

    /// Returns a copy of the captured lines.
    pub fn lines(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    /// Removes and returns the captured lines.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    /// Returns how many captured lines contain `text`.
    pub fn count(&self, text: &str) -> usize {
        self.0.lock().unwrap().iter().filter(|line| line.contains(text)).count()
    }
}

struct Capture;

impl Capture {
    fn lines() -> Option<Arc<Lines>> {
        LINES.try_with(|lines| lines.borrow().upgrade()).ok().flatten()
    }

    fn push(mut line: String, fields: impl RecordFields) {
        let Some(lines) = Self::lines() else { return };
        fields.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => write!(line, " {value:?}").unwrap(),
            name => write!(line, " {name}={value:?}").unwrap(),
        });
        lines.lock().unwrap().push(line);
    }
}

impl<S: Subscriber> Layer<S> for Capture {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn enabled(&self, _: &Metadata<'_>, _: Context<'_, S>) -> bool {
        Self::lines().is_some()
    }

    fn on_new_span(&self, attributes: &span::Attributes<'_>, _: &span::Id, _: Context<'_, S>) {
        Self::push(format!("SPAN {}", attributes.metadata().name()), attributes);
    }

    fn on_record(&self, _: &span::Id, values: &span::Record<'_>, _: Context<'_, S>) {
        Self::push("RECORD".to_owned(), values);
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        Self::push(event.metadata().level().to_string(), event);
    }
}
