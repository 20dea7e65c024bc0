//! What the code under test writes through `tracing`.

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

/// What one thread logs, until this is dropped. An event is a line `LEVEL message field=value …`,
/// a new span is `SPAN name field=value …`, and its later fields are `RECORD field=value …`.
#[derive(Debug)]
pub struct Log(Arc<Lines>);

impl Log {
    /// Begins to capture the log of this thread. The first call sets the global subscriber, and
    /// panics if there is one: with a subscriber for each thread, `tracing` would ask only the
    /// first thread that comes to an event whether it is wanted.
    pub fn start() -> Self {
        static SUBSCRIBED: Once = Once::new();
        SUBSCRIBED.call_once(|| tracing_subscriber::registry().with(Capture).init());
        let lines = Arc::default();
        LINES.set(Arc::downgrade(&lines));
        Self(lines)
    }

    /// All lines so far.
    pub fn lines(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    /// Removes the lines so far, and returns them.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    /// How many lines contain these words.
    pub fn count(&self, words: &str) -> usize {
        self.0.lock().unwrap().iter().filter(|line| line.contains(words)).count()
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
