//! Captures the members' log lines and panic messages.

use std::cell::{Cell, RefCell};
use std::fmt::{Debug, Write};

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

thread_local! {
    static LINES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    static PANIC: Cell<Option<String>> = const { Cell::new(None) };
}

/// Installs the tracing subscriber and the panic hook. Call it once per process.
pub fn install() {
    // Fails if a test has installed another subscriber. The trace then lacks the log lines.
    let _ = tracing::subscriber::set_global_default(CaptureSubscriber);
    let previous_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANIC.set(Some(panic.to_string()));
        previous_hook(panic);
    }));
}

/// Returns the lines logged on this thread since the last call.
pub fn take_lines() -> Vec<String> {
    LINES.take()
}

/// Returns the message of the last panic on this thread, if there was one.
pub fn take_panic() -> Option<String> {
    PANIC.take()
}

struct CaptureSubscriber;

impl Subscriber for CaptureSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::INFO && metadata.target().starts_with("quorate")
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        let Line { message, fields } = line;
        LINES.with_borrow_mut(|lines| lines.push(message + &fields));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// A formatted log line: the message, followed by the other fields.
#[derive(Default)]
struct Line {
    message: String,
    fields: String,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // Writing to a string can't fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
