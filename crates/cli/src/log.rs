//! The agent's log. A thread of its own writes it, so that logging never waits for a disk.
//!
//! The log can hang, because its disk has failed or because nothing reads its pipe. That must not stop the
//! threads that renew leases and fence the node. Lines that do not fit into the queue are counted, and the
//! log shows their number when it works again.

use std::io::{self, IsTerminal, Seek as _, SeekFrom, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::fmt::writer::{MakeWriterExt as _, OptionalWriter};
use trine_engine_core::common::safe_fs;

/// The environment variable with the log filter, for example `info`. The format is that of `RUST_LOG`.
pub(crate) const FILTER_VARIABLE: &str = "TRINE_LOG";

/// A filter may name an engine by its path in `trine_engine`, but a line has the path in the engine's crate.
const CRATES: [(&str, &str); 6] = [
    ("trine_engine_postgres", "trine_engine_postgres"),
    ("trine_engine_mysql", "trine_engine_mysql"),
    ("trine_description", "trine_engine_volume"),
    ("trine_description", "trine_description"),
    ("trine_engine::", "trine_engine_core::"),
    ("trine_engine=", "trine_description="),
];

/// The maximum number of lines that wait to be written.
const MAX_QUEUED_LINES: usize = 4096;

/// How long the process waits for its last lines to be written before it ends.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

static LOG: OnceLock<Log> = OnceLock::new();

/// The copy in a file. It has a thread of its own, so that the journal still hears of a hung disk.
static COPY: OnceLock<Log> = OnceLock::new();

enum Message {
    Line(Vec<u8>),
    /// The writer answers when all earlier lines are written.
    Flush(SyncSender<()>),
}

/// A handle to the thread that writes the log.
#[derive(Clone)]
struct Log {
    queue: SyncSender<Message>,
    lost: Arc<AtomicU64>,
}

impl Log {
    fn new(sink: impl Write + Send + 'static) -> io::Result<Self> {
        let (queue, messages) = sync_channel(MAX_QUEUED_LINES);
        let lost = Arc::new(AtomicU64::new(0));
        let counted = lost.clone();
        std::thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || write_lines(sink, &messages, &counted))?;
        Ok(Self { queue, lost })
    }

    /// Waits until all earlier lines are written, but not longer than `within`.
    fn flush(&self, within: Duration) -> Result<(), RecvTimeoutError> {
        let (done, answer) = sync_channel(1);
        match self.queue.try_send(Message::Flush(done)) {
            Ok(()) => answer.recv_timeout(within),
            Err(_) => Err(RecvTimeoutError::Timeout),
        }
    }
}

impl Write for Log {
    /// Queues a whole line, or drops it if the queue is full. Never waits.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.queue.try_send(Message::Line(line.to_vec())).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_lines(mut sink: impl Write, messages: &Receiver<Message>, lost: &AtomicU64) {
    while let Ok(message) = messages.recv() {
        let asked = match message {
            Message::Line(line) => {
                // An error of the log can't be reported anywhere.
                let _ = sink.write_all(&line);
                None
            }
            Message::Flush(done) => Some(done),
        };
        let count = lost.swap(0, Ordering::Relaxed);
        if count > 0 {
            let _ = writeln!(sink, "{count} lines are missing: the log could not be written for a while");
        }
        // Answer only now, because the note about missing lines belongs to the earlier lines.
        if let Some(done) = asked {
            let _ = done.send(());
        }
    }
}

/// Keeps each entry in one line of plain text, whatever it quotes.
struct InlineFields;

impl<'w> FormatFields<'w> for InlineFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&crate::print::inline(&text))
    }
}

/// Starts logging to stderr.
pub(crate) fn start() -> io::Result<()> {
    let log = Log::new(io::stderr())?;
    // The agent itself logs what openraft would log. fuser logs an error when the process that sent a request
    // was killed, which is normal.
    // object_store logs each repeated request: three lines a second while the store is down.
    let filter = std::env::var(FILTER_VARIABLE)
        .ok()
        .and_then(|filter| EnvFilter::try_new(with_crates(&filter)).ok())
        .unwrap_or_else(|| EnvFilter::new("info,openraft=off,fuser::reply=off,object_store=warn"));
    tracing_subscriber::fmt()
        .fmt_fields(InlineFields)
        .with_env_filter(filter)
        .with_ansi(io::stderr().is_terminal())
        .with_writer({
            let log = log.clone();
            (move || log.clone()).and(|| OptionalWriter::from(COPY.get().cloned()))
        })
        .init();
    let _ = LOG.set(log);
    Ok(())
}

/// Also writes the log to a file, which `trine logs` reads, unless stderr is this file.
pub(crate) fn copy_to(path: PathBuf) -> io::Result<()> {
    let identity = |found: rustix::fs::Stat| (found.st_dev, found.st_ino);
    if rustix::fs::stat(&path).map(identity) != rustix::fs::fstat(io::stderr()).map(identity) {
        let _ = COPY.set(Log::new(LogFile(path))?);
    }
    Ok(())
}

/// Is opened for each line, because its directory may not exist yet, and its disk may have to be unmounted.
struct LogFile(PathBuf);

impl Write for LogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        safe_fs::create_missing(&self.0, 0o600, None)?;
        let mut file = safe_fs::open_for_update(&self.0)?;
        file.seek(SeekFrom::End(0))?;
        file.write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Repeats the directives of a filter for the [`CRATES`] that they mean.
fn with_crates(filter: &str) -> String {
    let added = CRATES.iter().rev().flat_map(|(path, name)| {
        filter
            .split(',')
            .filter_map(move |directive| Some(format!("{name}{}", directive.strip_prefix(path)?)))
    });
    // Of two directives for one target, the later one counts.
    added.chain([filter.to_owned()]).collect::<Vec<_>>().join(",")
}

/// Writes the last lines before the process ends, unless the log hangs.
pub(crate) fn finish() {
    for log in [&LOG, &COPY].into_iter().filter_map(OnceLock::get) {
        let _ = log.flush(FLUSH_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, MutexGuard};

    use super::*;

    /// A sink that blocks while the test holds its lock.
    #[derive(Clone, Default)]
    struct Sink(Arc<Mutex<Vec<u8>>>);

    impl Sink {
        fn hang(&self) -> MutexGuard<'_, Vec<u8>> {
            self.0.lock().unwrap()
        }
    }

    impl Write for Sink {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(line);
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_filter_finds_an_engine_by_its_public_path() {
        let filter = EnvFilter::new(with_crates("info,trine_engine_mysql::session=trace"));
        tracing::subscriber::with_default(tracing_subscriber::fmt().with_env_filter(filter).finish(), || {
            assert!(tracing::enabled!(target: "trine_engine_mysql::session", tracing::Level::TRACE));
            assert!(!tracing::enabled!(target: "trine_engine_mysql::state", tracing::Level::TRACE));
        });
    }

    #[test]
    fn an_entry_is_one_line_of_text() {
        let sink = Sink::default();
        let log = tracing_subscriber::fmt().fmt_fields(InlineFields).with_writer(Mutex::new(sink.clone()));
        tracing::subscriber::with_default(log.finish(), || tracing::info!(table = %"\x1b[2J", "a\nb"));
        let text = String::from_utf8(sink.hang().clone()).unwrap();
        assert!(text.ends_with("a\\nb table=\\u001b[2J\n"), "{text}");
    }

    #[test]
    fn who_logs_does_not_wait_for_a_log_that_hangs() {
        let sink = Sink::default();
        let mut log = Log::new(sink.clone()).unwrap();
        log.write_all(b"first\n").unwrap();
        log.flush(Duration::from_secs(10)).unwrap();
        let hung = sink.hang();
        for _ in 0..2 * MAX_QUEUED_LINES {
            log.write_all(b"more\n").unwrap();
        }
        assert!(log.flush(Duration::ZERO).is_err());
        assert!(log.lost.load(Ordering::Relaxed) >= MAX_QUEUED_LINES as u64 - 1);
        drop(hung);
        while log.flush(Duration::from_secs(10)).is_err() {
            std::thread::yield_now();
        }
        let text = String::from_utf8(sink.hang().clone()).unwrap();
        assert!(text.starts_with("first\nmore\n"), "{text}");
        let told: u64 = text
            .lines()
            .filter_map(|l| l.strip_suffix(" lines are missing: the log could not be written for a while"))
            .map(|n| n.parse::<u64>().unwrap())
            .sum();
        let written = text.lines().filter(|l| *l == "more").count();
        assert_eq!(told + written as u64, 2 * MAX_QUEUED_LINES as u64);
    }
}
