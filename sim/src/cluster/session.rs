//! A client's session with a simulated database. Each request and each answer is one line.
//!
//! | request | answer |
//! |---|---|
//! | `append V` | `done` once the sync rule is met, or the wait is cancelled |
//! | `list` | `list LENGTH LAST`, of what readers see |
//! | `write K V` | `done` |
//! | `read K` | `value V` |
//!
//! `refused WHY` means that the request was certainly not carried out. `perhaps …` before the answer to a
//! read means that a wait has ended without a trace, so the database may show what no standby has.
//! If a session ends without an answer, the result is unknown.

use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream};
use tokio::time::sleep;
use trine_engine_core::Role;

use super::entry::EntryKind;
use super::world::{Shared, World};

/// The result of one step of a request.
enum RequestState {
    Answer(String),
    /// The commit is at this place in the log and waits.
    Wait(usize),
    /// The request has to wait, because the database hangs.
    Hung,
    /// The session has ended.
    Closed,
}

/// Serves the session until the client or the database ends it.
pub(super) async fn serve(world: Shared, i: usize, run_id: u64, stream: DuplexStream) {
    let (read, mut write) = tokio::io::split(stream);
    let mut lines = BufReader::new(read).lines();
    loop {
        let line = tokio::select! {
            line = lines.next_line() => match line {
                Ok(Some(line)) => line,
                _ => return,
            },
            () = wait_for_end(&world, i, run_id) => return,
        };
        let Some(answer) = answer(&world, i, run_id, &line).await else { return };
        if write.write_all(answer.as_bytes()).await.is_err() || write.write_all(b"\n").await.is_err() {
            return;
        }
    }
}

async fn wait_for_end(world: &Shared, i: usize, run_id: u64) {
    let mut process = world.lock().machine(i).db.process.subscribe();
    while world.lock().machine(i).db.run_id == run_id {
        if process.changed().await.is_err() {
            return;
        }
    }
}

async fn answer(world: &Shared, i: usize, run_id: u64, line: &str) -> Option<String> {
    let place = loop {
        let step = step(&mut world.lock(), i, run_id, line);
        match step {
            RequestState::Answer(answer) => return Some(answer),
            RequestState::Wait(place) => break place,
            RequestState::Closed => return None,
            RequestState::Hung => sleep(Duration::from_millis(1)).await,
        }
    };
    loop {
        {
            let mut world = world.lock();
            let db = &world.machine(i).db;
            if db.run_id != run_id {
                return None;
            }
            if db.released.max(db.traced) >= place {
                return Some("done".to_owned());
            }
            if db.cancelled >= place {
                // Nothing is promised for a commit that a foreign receiver or a reset has released.
                return None;
            }
        }
        sleep(Duration::from_millis(1)).await;
    }
}

fn step(world: &mut World, i: usize, run_id: u64, line: &str) -> RequestState {
    let db = &world.machine(i).db;
    if db.run_id != run_id || !db.is_running() || db.stopping {
        return RequestState::Closed;
    }
    if db.faults.hung {
        return RequestState::Hung;
    }
    let perhaps = if db.shows_unreplicated() { "perhaps " } else { "" };
    let words: Vec<&str> = line.split(' ').collect();
    let number = |at: usize| words.get(at).and_then(|w| w.parse::<u64>().ok()).unwrap_or(0);
    let kind = match words.first() {
        Some(&"list") => {
            let (length, last) = db.list();
            return RequestState::Answer(format!("{perhaps}list {length} {}", last.unwrap_or(0)));
        }
        Some(&"read") => {
            return RequestState::Answer(format!("{perhaps}value {}", db.register(number(1)).unwrap_or(0)));
        }
        Some(&"append") => EntryKind::Append(number(1)),
        Some(&"write") => EntryKind::Write { key: number(1), value: number(2) },
        _ => return RequestState::Answer("refused what is that?".to_owned()),
    };
    if db.role != Role::Primary {
        return RequestState::Answer("refused it is a standby".to_owned());
    }
    let semisync = world.product.is_semisync();
    let db = &world.machine(i).db;
    if semisync && !db.semi.open {
        return RequestState::Answer("refused it takes no writes yet".to_owned());
    }
    if db.faults.full && !semisync {
        // PostgreSQL panics when its log can't be written.
        world.machine(i).db.kill();
        let text = format!("the database of {} dies: its disk is full", world.name(i));
        world.trace(text);
        return RequestState::Closed;
    }
    RequestState::Wait(world.append(i, kind))
}
