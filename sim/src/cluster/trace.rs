//! The trace of a run: lines with their times, and a hash. Two runs have the same hash only if all their
//! lines are the same.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Write as _};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber, span};

/// The number of lines that a trace keeps. Older lines are dropped.
const MAX_LINES: usize = 20_000;

/// The trace of a run. Clones share the same trace.
#[derive(Clone, Default)]
pub(super) struct Trace {
    inner: Arc<Mutex<TraceState>>,
    /// What the lines of this clone begin with.
    prefix: &'static str,
}

#[derive(Default)]
struct TraceState {
    lines: VecDeque<String>,
    digest: u64,
    now: u64,
}

thread_local! {
    /// The trace of this thread's run, and the lowest log level that it records.
    static CURRENT: RefCell<Option<(Trace, Level)>> = const { RefCell::new(None) };

    /// The names of the nodes by the ids of their runtimes.
    static NODES: RefCell<BTreeMap<String, String>> = const { RefCell::new(BTreeMap::new()) };
}

/// Returns the name of the node whose code is running.
fn current_node() -> String {
    let id = Handle::try_current().map(|h| h.id().to_string()).unwrap_or_default();
    NODES.with_borrow(|names| names.get(&id).cloned().unwrap_or_default())
}

/// Tells the trace that the present runtime runs the code of the node `name`.
pub(super) fn set_current_node(name: String) {
    let id = Handle::current().id().to_string();
    NODES.with_borrow_mut(|names| names.insert(id, name));
}

impl Trace {
    /// Returns a clone that says of which site its lines are.
    pub(super) fn of_site(&self, prefix: &'static str) -> Self {
        Self { prefix, ..self.clone() }
    }

    pub(super) fn prefix(&self) -> &'static str {
        self.prefix
    }

    /// Adds a line.
    pub(super) fn line(&self, now: u64, who: &str, text: &str) {
        let mut inner = self.inner.lock();
        inner.now = now;
        let line = format!("{:>7}.{:03} {}{who:<5} {text}", now / 1_000_000, now / 1000 % 1000, self.prefix);
        // FNV-1a. The hash need not be safe against attacks.
        for byte in line.bytes() {
            inner.digest = (inner.digest ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3);
        }
        if inner.lines.len() == MAX_LINES {
            inner.lines.pop_front();
        }
        inner.lines.push_back(line);
    }

    /// Returns the lines.
    pub(super) fn text(&self) -> String {
        let inner = self.inner.lock();
        inner.lines.iter().fold(String::new(), |text, line| text + line + "\n")
    }

    /// Returns the hash of all lines. Equal lines give an equal hash.
    pub(super) fn digest(&self) -> u64 {
        self.inner.lock().digest
    }

    /// Adds everything that this thread logs, down to `level`, to the trace, until the guard is dropped.
    pub(super) fn capture_logs(&self, level: Level) -> CaptureGuard {
        CURRENT.set(Some((self.clone(), level)));
        CaptureGuard(())
    }

    /// Sets the time of the messages that are logged from now on.
    pub(super) fn set_time(&self, now: u64) {
        self.inner.lock().now = now;
    }
}

impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trace")
    }
}

/// A guard. While it exists, the messages of this thread are added to the trace.
pub(super) struct CaptureGuard(());

impl Drop for CaptureGuard {
    fn drop(&mut self) {
        CURRENT.set(None);
    }
}

/// Installs the subscriber that adds log messages to traces. Has an effect only once in a process.
pub(super) fn install() {
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| {
        let _ = tracing::subscriber::set_global_default(TraceSubscriber);
    });
}

/// Adds each log message to the trace of its thread.
struct TraceSubscriber;

impl Subscriber for TraceSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
            && (metadata.target().starts_with("trine") || metadata.target().starts_with("openraft"))
            && *metadata.level() <= Level::DEBUG
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, event: &Event<'_>) {
        let here = CURRENT.with_borrow(Clone::clone);
        let Some((trace, _)) = here.filter(|(_, level)| event.metadata().level() <= level) else { return };
        let mut text = EventText(String::new());
        event.record(&mut text);
        let now = trace.inner.lock().now;
        let who = current_node();
        trace.line(now, &who, &format!("{} {}", event.metadata().level(), text.0));
    }

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

struct EventText(String);

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _ = match field.name() {
            "message" => write!(self.0, "{value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}
