//! A search through all orders in which two janitors and one writer can send their requests.
//!
//! The decisions are those of the real [`Janitor`] and [`Inventory`]. The model adds the order of the
//! requests. Each party may stop for ever after any request, and a boundary may become a day old at any time.

use std::collections::BTreeSet;
use std::time::Duration;

use stateright::{Checker, HasDiscoveries, Model, Property};
use trine_protocol::{Epoch, Position};

use super::RetentionPolicy;
use super::janitor::Janitor;
use super::policy::DAY_MS;
use crate::base::{IndexParts, Sources};
use crate::inventory::{Boundary, Inventory, Pin, Record, Verified};
use crate::log::PieceName;
use crate::{BackupId, BackupVerification, Hold, Manifest};

const NOW_MS: u64 = 10 * DAY_MS;
/// The backup that the writer makes. The backups before it exist from the beginning.
const NEW: usize = 4;
/// The rounds of both janitors together.
const ROUNDS: u8 = 3;

const PROMISE: &str = "what was acknowledged stays";
const CATALOG: &str = "what has not expired is complete";

/// What the writer wants to keep. The first four find full backups, of which a hold and a verification
/// concern the oldest. The others find one chain, in which backup 2 no longer refers to backup 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writer {
    Named,
    /// An increment by a version that names no sources.
    Incremental,
    Hold,
    Verification,
    /// A recent increment of backup 1.
    OldParent,
    /// A hold on backup 1.
    HoldInChain,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutant {
    /// The writer does not read the boundaries after it has created its object.
    NoBoundaryCheck,
    /// The janitor lists the boundaries last.
    BoundariesLast,
    /// The janitor forgets the sources of the backups that stay.
    NoSources,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Object {
    Manifest(usize),
    Blocks(usize),
    Piece(u64),
    Hold,
    Verified,
}

/// The content of the bucket, or what somebody has listed of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Content {
    objects: BTreeSet<Object>,
    boundaries: Vec<Record<Boundary>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Request {
    Delete(Object),
    DeleteBoundary(String),
    Create(Boundary),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Round {
    /// The number of listings so far, and their result.
    Listing(u8, Content),
    /// The remaining requests.
    Writing(Vec<Request>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    bucket: Content,
    janitors: [Round; 2],
    rounds: u8,
    boundaries_created: u8,
    writer_step: u8,
    is_acknowledged: bool,
    /// Whether the writer's backup was incomplete when it was acknowledged.
    was_incomplete: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum Step {
    Janitor(usize),
    Writer,
    Age(usize),
}

struct StoreModel {
    writer: Writer,
    mutant: Option<Mutant>,
    backups: Vec<Manifest>,
}

fn piece(from: u64) -> PieceName {
    PieceName { from, to: from + 1, epoch: Epoch(1), time_ms: 0 }
}

fn full_backup(started_ms: u64, start: u64) -> Manifest {
    let id = BackupId::parse(&format!("{started_ms:013}-000000")).unwrap();
    Manifest {
        chain: id.clone(),
        id,
        name: None,
        node: String::new(),
        started_ms,
        finished_ms: started_ms,
        start,
        end: Position { epoch: Epoch(1), offset: start + 1 },
        size: 0,
        stored_bytes: 0,
        damage: None,
        suspect_since_ms: None,
        reading: None,
        chain_bytes: 0,
        sources: None,
        index_parts: IndexParts::default(),
        seed: 0,
    }
}

impl StoreModel {
    fn new(writer: Writer, mutant: Option<Mutant>) -> Self {
        let mut backups: Vec<Manifest> =
            [0, 1, 2, 10].into_iter().zip(0..).map(|(day, start)| full_backup(day * DAY_MS, start)).collect();
        let new = Manifest { finished_ms: NOW_MS, ..full_backup(DAY_MS + 1, 1) };
        backups.push(match writer {
            Writer::Named => Manifest { name: Some("kept".to_owned()), ..new },
            _ => Manifest { chain: backups[1].id.clone(), ..new },
        });
        if matches!(writer, Writer::OldParent | Writer::HoldInChain) {
            backups[NEW] = full_backup(NOW_MS + 1, 3);
            let sources: [&[usize]; 5] = [&[0], &[0, 1], &[1, 2], &[1, 2, 3], &[0, 1, NEW]];
            for (n, numbers) in sources.into_iter().enumerate() {
                let mut sources = Sources::default();
                numbers.iter().for_each(|source| sources.add_stored(&backups[*source].id, 1));
                (backups[n].chain, backups[n].sources) = (backups[0].id.clone(), Some(sources));
            }
        }
        Self { writer, mutant, backups }
    }

    /// The backup that the writer cares about, and the objects that it creates.
    fn wish(&self) -> (usize, &'static [Object]) {
        match self.writer {
            Writer::Named | Writer::Incremental | Writer::OldParent => {
                (NEW, &[Object::Blocks(NEW), Object::Manifest(NEW)])
            }
            Writer::HoldInChain => (1, &[Object::Hold]),
            Writer::Hold => (0, &[Object::Hold]),
            Writer::Verification => (0, &[Object::Verified]),
        }
    }

    fn inventory(&self, content: &Content) -> Inventory {
        fn record<T>(created_ms: u64, value: T) -> Record<T> {
            Record { name: String::new(), created_ms, value }
        }
        let mut inventory = Inventory { boundaries: content.boundaries.clone(), ..Inventory::default() };
        let wanted = &self.backups[self.wish().0];
        let (backup, pins) = (wanted.id.clone(), vec![Pin::of(wanted)]);
        for object in &content.objects {
            match *object {
                Object::Manifest(n) => {
                    inventory.manifests.push(record(self.backups[n].finished_ms, self.backups[n].clone()));
                }
                Object::Hold => {
                    let (backup, pins) = (Some(backup.clone()), pins.clone());
                    let hold = Hold { name: String::new(), created_ms: 0, expires_ms: None, backup, pins };
                    inventory.holds.push(record(0, hold));
                }
                Object::Verified => {
                    let verification =
                        BackupVerification { time_ms: 0, version: String::new(), replay: None };
                    inventory.verified.push(record(0, Verified { pin: pins[0].clone(), verification }));
                }
                Object::Blocks(_) | Object::Piece(_) => {}
            }
        }
        inventory.manifests.sort_by_key(|record| record.value.end);
        inventory
    }

    fn is_complete(&self, bucket: &Content, n: usize) -> bool {
        let backup = &self.backups[n];
        let sources = backup.sources.as_ref().map_or_else(|| [backup.chain.clone()].into(), Sources::ids);
        let inherited = (0..NEW).filter(|source| sources.contains(&self.backups[*source].id));
        let own = [Object::Manifest(n), Object::Blocks(n), Object::Piece(backup.start)];
        inherited.map(Object::Blocks).chain(own).all(|object| bucket.objects.contains(&object))
    }

    /// The two janitors have different windows, so they set different boundaries.
    fn plan(&self, janitor: usize, listed: &Content, bucket: &Content) -> Vec<Request> {
        let policy = RetentionPolicy {
            window: Duration::from_millis([9, 8][janitor] * DAY_MS),
            ..RetentionPolicy::default()
        };
        let janitor = Janitor::new(self.inventory(listed), NOW_MS);
        let deletes = |object: &&Object| match **object {
            Object::Manifest(n) => {
                listed.objects.contains(*object) && janitor.deletes_manifest(&self.backups[n])
            }
            Object::Blocks(n) => janitor.deletes_blocks(&self.backups[n].chain, &self.backups[n].id),
            Object::Piece(from) => janitor.deletes_piece(&piece(from)),
            Object::Hold | Object::Verified => false,
        };
        let objects = bucket.objects.iter().filter(deletes).map(|object| Request::Delete(*object));
        let old = listed.boundaries.iter().filter(|boundary| janitor.deletes_boundary(boundary));
        let next = janitor.next_boundary(&policy, &|b| bucket.objects.contains(&Object::Piece(b.start)));
        let mut next = next.map(|next| next.boundary).filter(|next| janitor.is_new(next));
        if self.mutant == Some(Mutant::NoSources) {
            next.iter_mut().for_each(|next| next.sources.clear());
        }
        let old = old.map(|boundary| Request::DeleteBoundary(boundary.name.clone()));
        objects.chain(old).chain(next.map(Request::Create)).collect()
    }

    fn step_janitor(&self, state: &mut State, janitor: usize) -> Option<()> {
        let State { bucket, janitors, .. } = state;
        let round = &mut janitors[janitor];
        match round {
            Round::Listing(3, listed) => *round = Round::Writing(self.plan(janitor, listed, bucket)),
            Round::Listing(count, listed) => {
                if *count == 0 {
                    state.rounds = Some(state.rounds + 1).filter(|rounds| *rounds <= ROUNDS)?;
                }
                let is_manifest = |object: &&Object| matches!(object, Object::Manifest(_));
                let is_wish = |object: &&Object| matches!(object, Object::Hold | Object::Verified);
                match (*count + u8::from(self.mutant == Some(Mutant::BoundariesLast))) % 3 {
                    0 => listed.boundaries.clone_from(&bucket.boundaries),
                    1 => listed.objects.extend(bucket.objects.iter().filter(is_manifest)),
                    _ => listed.objects.extend(bucket.objects.iter().filter(is_wish)),
                }
                *count += 1;
            }
            Round::Writing(requests) if requests.is_empty() => {}
            Round::Writing(requests) => match requests.remove(0) {
                Request::Delete(object) => drop(bucket.objects.remove(&object)),
                Request::DeleteBoundary(name) => bucket.boundaries.retain(|boundary| boundary.name != name),
                Request::Create(value) => {
                    let name = state.boundaries_created.to_string();
                    bucket.boundaries.push(Record { name, created_ms: NOW_MS, value });
                    state.boundaries_created += 1;
                }
            },
        }
        if *round == Round::Writing(Vec::new()) {
            *round = Round::Listing(0, Content::default());
        }
        Some(())
    }

    fn step_writer(&self, state: &mut State) -> Option<()> {
        let ((n, creates), step) = (self.wish(), usize::from(state.writer_step));
        state.writer_step += 1;
        if let Some(object) = creates.get(step) {
            state.bucket.objects.insert(*object);
        } else if step == creates.len() {
            let (inventory, backup) = (self.inventory(&state.bucket), &self.backups[n]);
            let is_late = if n == NEW {
                inventory.is_too_late(backup)
            } else {
                inventory.has_expired(&Pin::of(backup))
            };
            state.is_acknowledged = !is_late || self.mutant == Some(Mutant::NoBoundaryCheck);
            state.was_incomplete = state.is_acknowledged && !self.is_complete(&state.bucket, n);
        } else if step == creates.len() + 1 && (!state.is_acknowledged || creates == [Object::Hold]) {
            // The writer takes its object back, or the restore has ended.
            state.bucket.objects.remove(creates.last()?);
            state.is_acknowledged = false;
        } else {
            return None;
        }
        Some(())
    }

    fn keeps_promise(&self, state: &State) -> bool {
        let n = self.wish().0;
        let is_listed = || self.inventory(&state.bucket).backups().contains(&self.backups[n]);
        // A backup without a name may expire at any time after it was acknowledged.
        let must_stay =
            state.is_acknowledged && !matches!(self.writer, Writer::Incremental | Writer::OldParent);
        !state.was_incomplete && (!must_stay || self.is_complete(&state.bucket, n) && is_listed())
    }

    fn is_catalog_true(&self, state: &State) -> bool {
        let boundaries = Inventory { boundaries: state.bucket.boundaries.clone(), ..Inventory::default() };
        let has_expired =
            |n: usize| !(2..NEW).contains(&n) && boundaries.has_expired(&Pin::of(&self.backups[n]));
        let has_increment = self.writer == Writer::OldParent && state.is_acknowledged;
        (0..NEW + usize::from(has_increment)).all(|n| self.is_complete(&state.bucket, n) || has_expired(n))
    }
}

impl Model for StoreModel {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let of_backup = |n| [Object::Manifest(n), Object::Blocks(n), Object::Piece(self.backups[n].start)];
        let idle = Round::Listing(0, Content::default());
        vec![State {
            bucket: Content { objects: (0..NEW).flat_map(of_backup).collect(), boundaries: Vec::new() },
            janitors: [idle.clone(), idle],
            rounds: 0,
            boundaries_created: 0,
            writer_step: 0,
            is_acknowledged: false,
            was_incomplete: false,
        }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        steps.extend([Step::Janitor(0), Step::Janitor(1), Step::Writer]);
        let young = state.bucket.boundaries.iter().enumerate().filter(|(_, b)| b.created_ms > 0);
        steps.extend(young.map(|(index, _)| Step::Age(index)));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut state = state.clone();
        match step {
            Step::Janitor(janitor) => self.step_janitor(&mut state, janitor)?,
            Step::Writer => self.step_writer(&mut state)?,
            Step::Age(index) => state.bucket.boundaries[index].created_ms = 0,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(PROMISE, Self::keeps_promise),
            Property::always(CATALOG, Self::is_catalog_true),
            Property::sometimes(
                "a janitor deletes beside what was acknowledged",
                |model: &Self, state: &State| {
                    let other = usize::from(model.wish().0 != 1);
                    state.is_acknowledged && !state.bucket.objects.contains(&Object::Manifest(other))
                },
            ),
            Property::sometimes("a boundary is deleted", |_, state: &State| {
                state.bucket.boundaries.len() < usize::from(state.boundaries_created)
            }),
        ]
    }
}

const WRITERS: [Writer; 6] = [
    Writer::Named,
    Writer::Incremental,
    Writer::Hold,
    Writer::Verification,
    Writer::OldParent,
    Writer::HoldInChain,
];

#[test]
fn no_order_of_requests_deletes_what_must_stay() {
    for writer in WRITERS {
        let checker = StoreModel::new(writer, None).checker().spawn_bfs().join();
        println!("{writer:?}: {} states", checker.unique_state_count());
        checker.assert_properties();
    }
}

#[test]
fn each_mutant_is_caught() {
    let unchecked = WRITERS.map(|writer| (writer, Mutant::NoBoundaryCheck));
    let others = [(Writer::Hold, Mutant::BoundariesLast), (Writer::OldParent, Mutant::NoSources)];
    for (writer, mutant) in unchecked.into_iter().chain(others) {
        let checker = StoreModel::new(writer, Some(mutant)).checker();
        let checker = checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        let broken = if mutant == Mutant::NoSources { CATALOG } else { PROMISE };
        assert!(checker.discovery(broken).is_some(), "{writer:?} with {mutant:?}");
    }
}
