//! Events that never block a background thread.
//!
//! On such a thread the macros copy the values of an event, and the outbox emits
//! it. Elsewhere they are those of `tracing`. A subscriber for that thread alone would need no
//! macros, but it changes the whole process: `tracing` then stops passing events to `log`, and
//! `Span::current` is empty within every subscriber.

use std::{cell::RefCell, error::Error, fmt, sync::Arc, time::Duration};

use tracing::{
    Level, Metadata, Span, Value,
    callsite::{DefaultCallsite, Identifier},
    field::{Field, FieldSet, Visit},
    level_filters::LevelFilter,
    metadata::Kind,
};

use super::{
    emit::{self, series},
    outbox::{Report, StaticOutbox},
};
use crate::this_thread::{Canary, is_on_background_thread};

pub(super) static EVENTS: StaticOutbox<Event> = StaticOutbox::new(Default::default);

thread_local! {
    /// On a background thread, the span of the caller whose operation is being polled.
    static CALLERS_SPAN: RefCell<Parent> = const { RefCell::new(Parent(None)) };
    /// First used with the thread's first event, as the thread-locals of a subscriber are.
    static WITH_SUBSCRIBER: Canary = Canary::new();
}

/// The span in which events are emitted. To enter, clone or close a span calls its subscriber, so a
/// background thread only passes this pointer on.
#[derive(Clone, Default)]
pub(crate) struct Parent(Option<Arc<Span>>);

impl Parent {
    pub(crate) fn current() -> Self {
        if is_on_background_thread() {
            return CALLERS_SPAN.try_with(|span| span.borrow().clone()).unwrap_or_default();
        }
        Self(Some(Span::current()).filter(|span| !span.is_none()).map(Arc::new))
    }

    /// Makes this the parent of the events in `poll`, which must not panic.
    pub(crate) fn in_scope<T>(&self, poll: impl FnOnce() -> T) -> T {
        if self.0.is_none() {
            return poll();
        }

        let outer = CALLERS_SPAN.replace(self.clone());
        let polled = poll();
        CALLERS_SPAN.set(outer);
        polled
    }
}

pub(super) struct Event {
    parent: Parent,
    emit: Box<dyn FnOnce() + Send>,
}

impl Report for Event {
    const THREAD: &str = "leasehold-log";
    const BATCH_DELAY: Duration = Duration::from_millis(5);

    fn deliver(self) {
        let _entered = self.parent.0.as_deref().map(Span::enter);
        (self.emit)();
    }

    fn report_dropped(count: u64) {
        tracing::warn!(count, "events were dropped: the log was blocked or too slow");
    }
}

/// Whether a subscriber, or a logger of the crate `log`, may want events of this level.
#[inline]
#[must_use]
pub fn is_wanted(level: Level, in_log: log::Level) -> bool {
    level <= LevelFilter::current() || in_log <= log::max_level()
}

/// Whether this thread must not call the subscriber, which could block a background thread, or
/// panic on a thread that is ending.
#[must_use]
pub fn must_post() -> bool {
    is_on_background_thread() || Canary::is_gone(&WITH_SUBSCRIBER)
}

/// Has `emit` called on the thread that delivers events.
pub fn post(emit: Box<dyn FnOnce() + Send>) {
    if !EVENTS.post(Event { parent: Parent::current(), emit }) {
        emit::count(series!(DROPPED, "kind" => "event"));
    }
}

/// A copy of a field's value, which a subscriber records as it would the original.
pub fn copy(value: &dyn Value) -> Option<Box<dyn Value + Send>> {
    // A value shows itself only to a visitor of some field.
    static SITE: DefaultCallsite = DefaultCallsite::new(&ONE_FIELD);
    static ONE_FIELD: Metadata<'static> = {
        let fields = FieldSet::new(&["value"], Identifier(&SITE));
        Metadata::new("", "", Level::TRACE, None, None, None, fields, Kind::HINT)
    };

    let mut copy = Copier(None);
    value.record(&ONE_FIELD.fields().iter().next()?, &mut copy);
    copy.0
}

struct Copier(Option<Box<dyn Value + Send>>);

impl Copier {
    fn keep(&mut self, value: impl Value + Send + 'static) {
        self.0 = Some(Box::new(value));
    }
}

impl Visit for Copier {
    fn record_f64(&mut self, _: &Field, value: f64) {
        self.keep(value);
    }

    fn record_i64(&mut self, _: &Field, value: i64) {
        self.keep(value);
    }

    fn record_u64(&mut self, _: &Field, value: u64) {
        self.keep(value);
    }

    fn record_bool(&mut self, _: &Field, value: bool) {
        self.keep(value);
    }

    fn record_str(&mut self, _: &Field, value: &str) {
        self.keep(value.to_owned());
    }

    fn record_error(&mut self, _: &Field, value: &(dyn Error + 'static)) {
        self.keep(CopiedError::of(value));
    }

    fn record_debug(&mut self, _: &Field, value: &dyn fmt::Debug) {
        self.keep(tracing::field::display(format!("{value:?}")));
    }
}

/// The text of an error, and that of its sources.
#[derive(Debug)]
struct CopiedError {
    text: String,
    source: Option<Box<dyn Error + Send>>,
}

impl CopiedError {
    fn of(error: &dyn Error) -> Box<dyn Error + Send> {
        Box::new(Self { text: error.to_string(), source: error.source().map(Self::of) })
    }
}

impl fmt::Display for CopiedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Error for CopiedError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.source.as_deref().map(|source| source as &dyn Error)
    }
}

/// Emits an event at once, or from a background thread through the outbox.
#[doc(hidden)]
#[macro_export]
macro_rules! __event {
    ($level:ident $in_log:ident $($event:tt)+) => {{
        use $crate::__internal::event as __event;
        if __event::is_wanted(__event::tracing::Level::$level, __event::LogLevel::$in_log) {
            if __event::must_post() {
                $crate::__post!($level [] $($event)+);
            } else {
                __event::tracing::event!(__event::tracing::Level::$level, $($event)+);
            }
        }
    }};
}

/// Copies one field after the other, and then posts the event. The fields so far are in brackets.
#[doc(hidden)]
#[macro_export]
macro_rules! __post {
    ($level:ident [$($fields:tt)*] $message:literal $($arguments:tt)*) => {{
        let message = ::std::fmt::format(::std::format_args!($message $($arguments)*));
        $crate::__internal::event::post(::std::boxed::Box::new(move || {
            use $crate::__internal::event::tracing as __tracing;
            __tracing::event!(__tracing::Level::$level, $($fields)* "{}", message);
        }));
    }};
    ($level:ident $fields:tt $name:ident = %$value:expr, $($rest:tt)+) => {
        $crate::__post!($level $fields $name = ::std::format_args!("{}", $value), $($rest)+)
    };
    ($level:ident $fields:tt $name:ident = ?$value:expr, $($rest:tt)+) => {
        $crate::__post!($level $fields $name = ::std::format_args!("{:?}", $value), $($rest)+)
    };
    ($level:ident [$($fields:tt)*] $name:ident = $value:expr, $($rest:tt)+) => {{
        let value = $crate::__internal::event::copy(&$value);
        $crate::__post!($level [$($fields)* $name = value,] $($rest)+)
    }};
    ($level:ident $fields:tt %$name:ident, $($rest:tt)+) => {
        $crate::__post!($level $fields $name = %$name, $($rest)+)
    };
    ($level:ident $fields:tt ?$name:ident, $($rest:tt)+) => {
        $crate::__post!($level $fields $name = ?$name, $($rest)+)
    };
    ($level:ident $fields:tt $name:ident, $($rest:tt)+) => {
        $crate::__post!($level $fields $name = $name, $($rest)+)
    };
}

/// Logs fields and a message like `tracing::warn!`, but never blocks a background thread.
#[doc(hidden)]
#[macro_export]
macro_rules! __warn {
    ($($event:tt)+) => { $crate::__event!(WARN Warn $($event)+) };
}

/// Logs fields and a message like `tracing::info!`, but never blocks a background thread.
#[doc(hidden)]
#[macro_export]
macro_rules! __info {
    ($($event:tt)+) => { $crate::__event!(INFO Info $($event)+) };
}

/// Logs fields and a message like `tracing::debug!`, but never blocks a background thread.
#[doc(hidden)]
#[macro_export]
macro_rules! __debug {
    ($($event:tt)+) => { $crate::__event!(DEBUG Debug $($event)+) };
}

/// Logs fields and a message like `tracing::trace!`, but never blocks a background thread.
#[doc(hidden)]
#[macro_export]
macro_rules! __trace {
    ($($event:tt)+) => { $crate::__event!(TRACE Trace $($event)+) };
}
