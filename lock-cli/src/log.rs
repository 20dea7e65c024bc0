//! Prints the library's warnings to stderr.

use std::{
    cell::RefCell,
    fmt::{self, Write as _},
};

use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    level_filters::LevelFilter,
};
use tracing_subscriber::{
    Layer,
    layer::{Context, SubscriberExt as _},
    registry,
};

use crate::status::print_stderr;

/// From now on, prints these warnings as lines on stderr.
pub(crate) fn show(warnings: Warnings) {
    let _already_set = tracing::subscriber::set_global_default(registry().with(warnings));
}

/// Prints the warnings that `read` logs even without `--verbose`, since they point to a mistaken
/// setting.
pub(crate) fn with_warnings<T>(read: impl FnOnce() -> T) -> T {
    tracing::subscriber::with_default(registry().with(Warnings::All), read)
}

thread_local! {
    static BUFFER: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Buffers this thread's warnings until the returned guard is dropped. The thread that supervises a
/// command must not block on stderr.
pub(crate) fn buffer() -> BufferGuard {
    BUFFER.set(Some(Vec::new()));
    BufferGuard(())
}

/// Prints the buffered warnings when dropped.
pub(crate) struct BufferGuard(());

impl Drop for BufferGuard {
    fn drop(&mut self) {
        BUFFER.take().into_iter().flatten().for_each(print_stderr);
    }
}

/// Which of the library's warnings are printed.
#[derive(Clone, Copy)]
pub(crate) enum Warnings {
    /// For `--verbose` and for services.
    All,
    /// Only that the new schema can stop a replication, which no later run would repeat.
    Installation,
}

impl<S: Subscriber> Layer<S> for Warnings {
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        let target = match self {
            Self::All => "leasehold",
            Self::Installation => "leasehold_postgres::preflight::publications",
        };
        *metadata.level() <= Level::WARN && metadata.target().starts_with(target)
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut line = Line::default();
        event.record(&mut line);
        let line = line.message + &line.fields;

        BUFFER.with_borrow_mut(|buffer| match buffer {
            Some(lines) => lines.push(line),
            None => print_stderr(line),
        });
    }
}

/// An event in the form of the library's errors: the message, then the values.
#[derive(Default)]
struct Line {
    message: String,
    fields: String,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _never_fails = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, ", {name}=`{value:?}`"),
        };
    }
}
